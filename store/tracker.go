package store

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// ledgerInterval is how often the synced length of the current log is recorded. Recording it for every commit would double
// the number of syncs.
const ledgerInterval = time.Second

// tracker keeps the ledger up to date: at once when Pebble starts a log or changes its manifest, and periodically while a log
// grows. It is safe for concurrent use.
type tracker struct {
	// fatal is called when the ledger cannot be written.
	fatal func(error)
	// stopped ends the goroutine that periodic waits for.
	stopped  chan struct{}
	periodic sync.WaitGroup

	mu sync.Mutex
	// files are the logs and manifests that this run has created and not yet removed, by number.
	files map[uint64]*trackedFile
	// manifest and newestLog are the newest files whose directory entries are durable. Later ones must not be listed yet.
	manifest, newestLog uint64
	// ledger is nil before start and after stop.
	ledger *ledger
}

func newTracker(fatal func(error)) *tracker {
	return &tracker{fatal: fatal, stopped: make(chan struct{}), files: map[uint64]*trackedFile{}}
}

// start creates the ledger of a database that has just been opened. If it succeeds, stop must be called.
func (t *tracker) start(fsys vfs.FS, dir string) (err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	written, err := createLedger(fsys, dir, t.entry())
	if err != nil {
		return err
	}
	t.ledger = written
	t.periodic.Go(func() {
		ticker := time.NewTicker(ledgerInterval)
		defer ticker.Stop()
		for {
			select {
			case <-ticker.C:
				t.record()
			case <-t.stopped:
				return
			}
		}
	})
	return nil
}

// stop closes the ledger of a database that has been closed. closedRun is ledgerEntry.ClosedRun, or 0 if the close was not clean.
func (t *tracker) stop(closedRun uint64) error {
	close(t.stopped)
	t.periodic.Wait()
	t.mu.Lock()
	defer t.mu.Unlock()
	written := t.ledger
	t.ledger = nil
	defer written.file.Close() // every write has been synced
	if closedRun == 0 {
		return nil
	}
	return written.write(ledgerEntry{Manifest: t.entry().Manifest, ClosedRun: closedRun})
}

func (t *tracker) add(number uint64, file *trackedFile) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.files[number] = file
}

func (t *tracker) remove(number uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.files, number)
}

// logCreated lists a log before its first write.
func (t *tracker) logCreated(number uint64) {
	t.mu.Lock()
	t.newestLog = number
	t.mu.Unlock()
	t.record()
}

// manifestCreated lists a manifest that has become the current one.
func (t *tracker) manifestCreated(number uint64) {
	t.mu.Lock()
	t.manifest = number
	t.mu.Unlock()
	t.record()
}

// record writes the current entry to the ledger.
func (t *tracker) record() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.ledger == nil {
		return
	}
	if err := t.ledger.write(t.entry()); err != nil {
		t.fatal(err)
	}
}

// entry describes what is durable now. The caller holds mu.
func (t *tracker) entry() (entry ledgerEntry) {
	for _, number := range slices.Sorted(maps.Keys(t.files)) {
		file := t.files[number]
		synced := syncedFile{number, file.synced.Load()}
		if number == t.manifest {
			entry.Manifest = synced
		} else if file.kind == logFile && number <= t.newestLog {
			entry.Logs = append(entry.Logs, synced)
		}
	}
	entry.Logs = entry.Logs[max(0, len(entry.Logs)-ledgerLogs):]
	return entry
}
