package crontab

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"os"
	"time"

	"github.com/carillon-scheduler/carillon/cli/internal/convert"
	"github.com/carillon-scheduler/carillon/cli/internal/input"
	"github.com/carillon-scheduler/carillon/cli/internal/jobfiles"
)

// pollInterval is how often the file is read. Unlike notifications, polling works with every editor, mount and link.
const pollInterval = time.Second

// file reads the crontab. It is for one goroutine at a time.
type file struct {
	name  string
	stdin io.Reader
	check func(*os.File) error
	// piped is the content of standard input or a pipe, which can be read only once.
	piped *string
}

func (f *file) read(ctx context.Context) (string, error) {
	if f.piped != nil {
		return *f.piped, nil
	}
	info, err := os.Stat(f.name)
	isPipe := f.name == input.Stdin || err == nil && info.Mode()&os.ModeNamedPipe != 0
	body, err := input.Opener{Stdin: f.stdin, Idle: time.Minute, Check: f.check}.ReadAll(ctx, f.name, convert.MaxFileBytes)
	content := string(body)
	if isPipe && err == nil {
		f.piped = &content
	}
	return content, err
}

// watcher loads and publishes the file whenever it changes.
type watcher struct {
	files     files
	loader    *loader
	publisher *publisher
	refusals  *refusals
	reload    <-chan os.Signal
	log       *slog.Logger

	// seen is the last version that was read, and loaded the last that was acted on.
	seen, loaded snapshot
	// pending is a table that is not published yet, and failure the last reason for that.
	pending *table
	failure string
	// refusedAtStart is why some files of a directory were not loaded, before there were notifiers to announce that.
	refusedAtStart error
}

// first loads the files at the start. It fails if all of them are refused.
func (w *watcher) first(ctx context.Context) (*table, error) {
	w.seen = w.files.read(ctx)
	w.loaded = w.seen
	t, err := w.files.load(w.seen, true)
	if invalid := (*jobfiles.FilesError)(nil); t != nil && errors.As(err, &invalid) {
		for _, problem := range invalid.Faults.Lines() {
			w.log.Error(problem)
		}
		w.log.Error("some crontabs do not run until they are corrected", "files", t.refused)
		w.refusedAtStart = err
		return t, nil
	}
	return t, err
}

func (w *watcher) run(ctx context.Context) {
	if w.refusedAtStart != nil {
		w.refusals.announce(w.loader.name, w.refusedAtStart)
	}
	tick := time.NewTicker(pollInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-w.reload:
			w.check(ctx, true)
		case <-tick.C:
			w.check(ctx, false)
		}
		if w.pending == nil {
			w.pending = w.publisher.takePostponed(ctx)
		}
		if w.pending != nil {
			w.publish(ctx)
		} else {
			w.publisher.deleteRetired(ctx)
		}
	}
}

// check loads the file if it has changed, or if forced. A change counts once two reads agree, so that a file is not loaded while
// it is being written.
func (w *watcher) check(ctx context.Context, forced bool) {
	read := w.files.read(ctx)
	isSettled := read.equal(w.seen)
	if w.seen = read; ctx.Err() != nil || !forced && (!isSettled || read.equal(w.loaded)) {
		return
	}
	w.loaded = read
	t, err := w.files.load(read, forced)
	if err != nil {
		w.reject(err)
	} else {
		w.refusals.corrected()
	}
	if t != nil {
		w.pending, w.failure = t, ""
	}
}

// publish tries to publish the pending table.
func (w *watcher) publish(ctx context.Context) {
	switch err := w.publisher.publish(ctx, w.pending); {
	case err == nil:
		w.pending = nil
	case errors.As(err, new(*jobfiles.FilesError)):
		w.pending = nil
		w.reject(err)
	case ctx.Err() == nil && err.Error() != w.failure:
		w.failure = err.Error()
		w.log.Warn("could not store the edited crontab yet; retrying", "error", err)
	}
}

// reject logs and announces why a version of the file is not used.
func (w *watcher) reject(err error) {
	w.refusals.announce(w.loader.name, err)
	problems := []string{err.Error()}
	if invalid := (*jobfiles.FilesError)(nil); errors.As(err, &invalid) {
		problems = invalid.Faults.Lines()
	}
	for _, problem := range problems {
		w.log.Error(problem)
	}
	w.log.Error("the crontab was not reloaded; the last good schedule keeps running", "file", w.loader.name)
}
