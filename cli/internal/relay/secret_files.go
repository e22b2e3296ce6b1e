package relay

import (
	"fmt"
	"log/slog"
	"os"
	"slices"
	"sync"
	"time"
)

// secretRefresh is how long the keys from files are reused.
const secretRefresh = time.Second

// secretFiles holds the last valid key of each file. It is safe for concurrent use.
type secretFiles struct {
	names []string
	log   *slog.Logger
	// renewable has the indexes of the regular files. A pipe can be read only once.
	renewable []int

	mu     sync.Mutex
	keys   [][]byte
	readAt time.Time
	err    error
}

func openSecretFiles(names []string, log *slog.Logger) (*secretFiles, error) {
	f := &secretFiles{names: names, log: log, readAt: time.Now()}
	for i, name := range names {
		key, err := ReadSecretFile(name, log)
		if err != nil {
			return nil, fmt.Errorf("secret-file: %w", err)
		}
		f.keys = append(f.keys, key)
		if info, err := os.Stat(name); err == nil && info.Mode().IsRegular() {
			f.renewable = append(f.renewable, i)
		}
	}
	return f, nil
}

// current returns a new slice with a key for each file, and why one of them may be out of date.
func (f *secretFiles) current() ([][]byte, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if time.Since(f.readAt) >= secretRefresh {
		err := f.refresh()
		if err != nil && f.err == nil {
			f.log.Warn("cannot renew a secret", "error", err)
		}
		f.readAt, f.err = time.Now(), err
	}
	return slices.Clone(f.keys), f.err
}

func (f *secretFiles) refresh() (problem error) {
	for _, i := range f.renewable {
		switch key, err := ReadSecretFile(f.names[i], slog.New(slog.DiscardHandler)); {
		case err != nil:
			problem = fmt.Errorf("secret-file: %w; the previous secret stays in use", err)
		case !slices.Equal(key, f.keys[i]):
			f.keys[i] = key
			f.log.Info("reloaded the secret", "file", f.names[i])
		}
	}
	return problem
}
