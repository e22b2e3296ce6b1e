package notify

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/url"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/carillon-scheduler/carillon/internal/base/atomicfile"
	"github.com/carillon-scheduler/carillon/internal/base/panics"
)

// store keeps a Notifier's incidents. It is for one goroutine at a time.
type store interface {
	// load brings the incidents up to date with other processes' changes, unless it has done so within maxAge.
	load(ctx context.Context, into *incidents, maxAge time.Duration) error
	// save stores the incidents if they have changed, or fails with errConflict. With isSending, it keeps other processes
	// from changing them until the next save.
	save(ctx context.Context, from *incidents, isSending bool) error
}

// fileStore is the store of a Notifier that runs alone.
type fileStore struct{ file stateFile }

func (fileStore) load(context.Context, *incidents, time.Duration) error { return nil }

func (s fileStore) save(_ context.Context, from *incidents, _ bool) error {
	if !from.changed {
		return nil
	}
	err := s.file.save(from)
	from.changed = err != nil
	return err
}

// stateFile is the name of a JSON file with what a consumer has read but not finished with.
type stateFile string

// openState reads a consumer's file into state, if there is one, and checks that it can be written.
func openState(dir, consumer string, state any) (stateFile, error) {
	if dir == "" {
		return "", errors.New("state-dir: a directory is required")
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return "", fmt.Errorf("state-dir: %w", err)
	}
	file := stateFile(filepath.Join(dir, url.QueryEscape(consumer)+".json"))
	switch content, err := os.ReadFile(string(file)); {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		return "", fmt.Errorf("state-dir: %w", err)
	default:
		if err := json.Unmarshal(content, state); err != nil {
			return "", fmt.Errorf("state-dir: %s is damaged; delete it to start without the repeats and recoveries that it held: %w", file, err)
		}
	}
	if err := file.save(state); err != nil {
		return "", fmt.Errorf("state-dir: %w", err)
	}
	return file, nil
}

// save replaces the file atomically and durably.
func (f stateFile) save(state any) error {
	content, err := json.Marshal(state)
	if err == nil {
		err = atomicfile.Write(string(f), append(content, '\n'), 0o600)
	}
	if err != nil {
		return fmt.Errorf("save state: %w", err)
	}
	return nil
}

// Messages that are due by time rather than by an event are looked for at checkInterval,
// or at outageInterval after a failure.
const (
	checkInterval  = time.Second
	outageInterval = 10 * time.Second
)

// runPeriodically calls deliver in a goroutine until ctx ends or stop is called, which waits for it.
func runPeriodically(ctx context.Context, log *slog.Logger, deliver func(context.Context) error) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() {
		for wait := checkInterval; ; {
			select {
			case <-ctx.Done():
				return
			case <-time.After(wait):
			}
			wait = checkInterval
			err := panics.Catch(log, func() error { return deliver(ctx) }) // the process may be a node
			if err != nil && ctx.Err() == nil {
				wait = outageInterval
				log.Warn("not delivered, and will be sent again", "error", err)
			}
		}
	})
	return func() {
		cancel()
		running.Wait()
	}
}
