package archiver

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
)

// activity is something that can fail by itself. The first ones matter most.
type activity int

const (
	writingLog activity = iota
	readingShards
	readingControl
	writingBases
	checking
	pruning
	activities
)

var activityNames = [activities]string{"upload the log", "read the log", "read the control records", "upload a base", "check the files", "prune"}

// failures holds the last error of each activity, and logs only the beginning and the end of an outage. It is safe for concurrent use.
type failures struct {
	logger *slog.Logger
	count  atomic.Uint64

	mu   sync.Mutex
	errs [activities]error
}

// note is set, unless the node is stopping.
func (f *failures) note(ctx context.Context, a activity, err error) {
	if ctx.Err() == nil {
		f.set(a, err)
	}
}

// set records the outcome of an attempt.
func (f *failures) set(a activity, err error) {
	if err != nil {
		f.count.Add(1)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case err != nil && f.errs[a] == nil:
		f.logger.Warn("archiving has failed and will be retried; jobs are not affected", "step", activityNames[a], "error", err)
	case err == nil && f.errs[a] != nil:
		f.logger.Info("archiving no longer fails", "step", activityNames[a])
	}
	f.errs[a] = err
}

// of returns the current error of an activity, or nil.
func (f *failures) of(a activity) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.errs[a]
}

// first returns the most important current error, or nil.
func (f *failures) first() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return cmp.Or(f.errs[:]...)
}
