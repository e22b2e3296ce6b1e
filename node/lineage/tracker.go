package lineage

import (
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/carillon-scheduler/carillon/store"
)

// The tracker's rows belong to the store, not to a shard, so they are under shard number 0.
var (
	// historyKey holds the History. It is written once per start.
	historyKey = store.AppendKey(nil, 0, []byte{'H'})
	// progressKey holds the current Run, then for each peer the length of its name, the name and its latest Run. It is part of
	// every synced batch of the replicas.
	progressKey = store.AppendKey(nil, 0, []byte{'K'})
)

// RollbackError reports that a peer is running on a disk that lacks writes which it announced earlier.
type RollbackError struct {
	Store string
	// Seen is the peer's earlier announcement.
	Seen Run
}

func (e *RollbackError) Error() string {
	return fmt.Sprintf("store %s no longer has its %s", e.Store, e.Seen)
}

// Tracker keeps a store's own History and the latest Run of each of its peers.
type Tracker struct {
	// commitMu makes progress rows reach the engine in the order of their counts. It is taken before mu, which is never held
	// during I/O.
	commitMu sync.Mutex

	mu sync.Mutex
	// history counts only durable writes. issued also counts those whose sync has not finished.
	history History
	issued  uint64
	begun   bool
	seen    map[string]Run
	// retired stores have left the cluster, and their announcements are ignored.
	retired map[string]bool
	// unsaved is set while seen is newer than the last progress row.
	unsaved bool
	// issuedAtCheck is the value of issued at the last call of SaveIfIdle.
	issuedAtCheck uint64
}

// New returns the tracker of a store that has never run.
func New() *Tracker { return &Tracker{seen: map[string]Run{}, retired: map[string]bool{}} }

// Load reads the tracker of a store. It writes nothing.
func Load(source store.Source) (*Tracker, error) {
	t := New()
	if err := t.load(source); err != nil {
		return nil, fmt.Errorf("read the store's history: %w", err)
	}
	return t, nil
}

func (t *Tracker) load(source store.Source) error {
	row, _, err := source.Get(historyKey)
	if err != nil {
		return err
	}
	if t.history, err = Decode(row); err != nil || len(t.history) == 0 {
		return err
	}
	if row, _, err = source.Get(progressKey); err != nil {
		return err
	}
	if t.history[len(t.history)-1], row, err = cutRun(row); err != nil {
		return err
	}
	for len(row) > 0 {
		end := 1 + int(row[0])
		if len(row) < end {
			return errTruncated
		}
		name := string(row[1:end])
		if t.seen[name], row, err = cutRun(row[end:]); err != nil {
			return err
		}
	}
	return nil
}

// Begin durably records a new run. Boot must be higher than in every earlier run.
func (t *Tracker) Begin(engine store.Engine, boot, id uint64) error {
	t.commitMu.Lock()
	defer t.commitMu.Unlock()
	run := Run{Boot: boot, ID: id}
	history := append(t.History(), run)
	history = history[max(0, len(history)-maxRuns):]
	batch := engine.NewBatch()
	batch.Set(historyKey, history.Encode())
	t.mu.Lock()
	t.putProgress(batch, run)
	t.mu.Unlock()
	wait, err := engine.Commit(batch, true)
	if err == nil {
		err = wait()
	}
	if err != nil {
		return fmt.Errorf("record the start: %w", err)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.history, t.issued, t.begun = history, 0, true
	return nil
}

// Save makes what was heard from peers durable, unless a write of the replicas has carried it already.
func (t *Tracker) Save(engine store.Engine) error {
	t.mu.Lock()
	needed := t.begun && t.unsaved
	t.mu.Unlock()
	if !needed {
		return nil
	}
	// This write is not counted. Otherwise idle peers would keep each other saving.
	wait, _, err := t.commit(engine, engine.NewBatch(), 0)
	if err == nil {
		err = wait()
	}
	if err != nil {
		return fmt.Errorf("record the progress of peers: %w", err)
	}
	return nil
}

// SaveIfIdle is Save, unless the replicas have written since the previous call. Their next write is then likely to make it
// unnecessary. Whatever was heard is durable after two calls.
func (t *Tracker) SaveIfIdle(engine store.Engine) error {
	t.mu.Lock()
	isIdle := t.issued == t.issuedAtCheck
	t.issuedAtCheck = t.issued
	t.mu.Unlock()
	if !isIdle {
		return nil
	}
	return t.Save(engine)
}

// commit adds writes to the count, and commits batch and the progress row with a sync. It returns the new count.
func (t *Tracker) commit(engine store.Engine, batch store.Batch, writes uint64) (wait func() error, issued uint64, err error) {
	t.commitMu.Lock()
	defer t.commitMu.Unlock()
	t.mu.Lock()
	t.issued += writes
	run := t.history.Last()
	run.Writes = t.issued
	t.putProgress(batch, run)
	t.mu.Unlock()
	wait, err = engine.Commit(batch, true)
	return wait, run.Writes, err
}

// Count returns engine with its synced commits counted as writes of the current run. It must be called after Begin.
func (t *Tracker) Count(engine store.Engine) store.Engine { return countingEngine{engine, t} }

type countingEngine struct {
	store.Engine
	tracker *Tracker
}

func (e countingEngine) Commit(batch store.Batch, sync bool) (func() error, error) {
	if !sync {
		return e.Engine.Commit(batch, false)
	}
	t := e.tracker
	wait, issued, err := t.commit(e.Engine, batch, 1)
	if err != nil {
		return nil, err
	}
	return func() error {
		if err := wait(); err != nil {
			return err
		}
		t.mu.Lock()
		defer t.mu.Unlock()
		run := &t.history[len(t.history)-1]
		run.Writes = max(run.Writes, issued)
		return nil
	}, nil
}

// putProgress adds the progress row to a batch. The caller holds commitMu and mu.
func (t *Tracker) putProgress(batch store.Batch, own Run) {
	row := appendRun(make([]byte, 0, 256), own)
	for _, name := range slices.Sorted(maps.Keys(t.seen)) {
		row = appendRun(append(append(row, byte(len(name))), name...), t.seen[name])
	}
	batch.Set(progressKey, row)
	t.unsaved = false
}

// History returns a copy of the store's own history.
func (t *Tracker) History() History {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Clone(t.history)
}

// Announcement appends to b what a peer should pass to Decode and Hear: the whole history on first contact, and afterwards
// only the current run. It appends nothing before Begin.
func (t *Tracker) Announcement(b []byte, firstContact bool) []byte {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case !t.begun:
		return b
	case firstContact:
		return append(b, t.history.Encode()...)
	}
	return appendRun(b, t.history.Last())
}

// Seen returns the latest run that a peer has announced.
func (t *Tracker) Seen(peer string) Run {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.seen[peer]
}

// Hear records the announcement of a running peer, whose name has at most 255 bytes. If the announcement contradicts an
// earlier one, the earlier one is kept and the error is a *RollbackError.
func (t *Tracker) Hear(peer string, announced History) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	seen, run := t.seen[peer], announced.Last()
	sameRun := seen.Boot == run.Boot && seen.ID == run.ID
	switch {
	case len(announced) == 0, t.retired[peer], sameRun && run.Writes <= seen.Writes:
		return nil
	case !announced.Covers(seen):
		return &RollbackError{Store: peer, Seen: seen}
	}
	t.seen[peer], t.unsaved = run, true
	return nil
}

// Retire forgets a peer that has left the cluster permanently.
func (t *Tracker) Retire(peer string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.seen, peer)
	t.retired[peer] = true
}
