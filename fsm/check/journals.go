package check

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// journal is the result of reading all rows of one journal.
type journal struct {
	// stored is nil if the index is missing or cannot be decoded.
	stored *storagev1.JournalIndex
	// derived is the index that the entries call for. It keeps counting lost entries, so that no repair hides them.
	derived        *storagev1.JournalIndex
	hasLostEntries bool
	// hasDamagedEntries means that nothing can be derived until those have been discarded.
	hasDamagedEntries bool
}

func readJournalIndex(r rows.Reader, key []byte) *storagev1.JournalIndex {
	index := &storagev1.JournalIndex{}
	if value, ok := r.Get(key); !ok || index.UnmarshalVT(value) != nil {
		return nil
	}
	return index
}

// decodeEntry returns nil unless a row is an entry that matches its key. The result shares memory with value.
func decodeEntry(indexKey, key, value []byte) *storagev1.JournalEntry {
	entry := &storagev1.JournalEntry{}
	if entry.UnmarshalVTUnsafe(value) != nil || !bytes.Equal(key, keys.OfJournalEntry(indexKey, entry)) {
		return nil
	}
	return entry
}

func readJournal(r rows.Reader, indexKey []byte) journal {
	j := journal{stored: readJournalIndex(r, indexKey)}
	index := cmp.Or(j.stored.CloneVT(), &storagev1.JournalIndex{})
	index.Entries, index.Bytes, index.PendingChildren, index.CancelledAt = 0, 0, 0, 0
	awaited, numbers := 0, uint32(0)
	r.Scan(append(slices.Clip(indexKey), 0), keys.PrefixEnd(indexKey), func(key, value []byte) bool {
		entry := decodeEntry(indexKey, key, value)
		if j.hasDamagedEntries = entry == nil; j.hasDamagedEntries {
			return false
		}
		rows.CountEntry(index, entry)
		if numbers++; entry.FinishOrder > entry.Position {
			numbers++
		}
		if _, ok := slices.BinarySearch(index.Awaited, entry.Position); ok && rows.IsPendingChild(entry) {
			awaited++
		}
		return true
	})
	if awaited != len(index.Awaited) {
		index.Awaited = nil
	}
	want := j.stored.GetEntries()
	if j.stored == nil && (numbers == 0 || numbers < index.LastPosition) { // without the index, a forgotten entry looks lost too
		want = index.Entries + 1
	}
	j.derived, j.hasLostEntries = index, want > index.Entries
	index.Entries = max(index.Entries, want)
	return j
}

// needsIndex reports whether the derived index must replace the stored one.
func (j journal) needsIndex() bool {
	return !j.hasDamagedEntries && (j.stored == nil || !bytes.Equal(rows.MustEncode(j.stored.MarshalVT()), rows.MustEncode(j.derived.MarshalVT())))
}

// isKept reports whether a journal has an index without an expiry time, and therefore needs its execution and its pending children.
func isKept(index *storagev1.JournalIndex) bool { return index != nil && index.ExpiresMs == 0 }

// extendedRow returns the check of the rows of keys.KindExtended. Those of one journal are adjacent.
func (c *checker) extendedRow() func(key, value []byte) {
	var lastKey []byte
	var index *storagev1.JournalIndex
	return func(key, value []byte) {
		if keys.IsFigures(key) {
			c.figuresRow(key, value)
			return
		}
		if !keys.IsJournal(key) {
			c.recurringEntry(key, value)
			return
		}
		_, indexKey, ok := keys.ParseJournal(key)
		if ok && !bytes.Equal(indexKey, lastKey) {
			lastKey = bytes.Clone(indexKey)
			index = c.journalIndex(key, lastKey)
		}
		if len(key) == len(indexKey) {
			return
		}
		if entry := decodeEntry(indexKey, key, value); entry == nil {
			c.fail(RuleRow, key, "the row cannot be decoded")
		} else if isKept(index) && rows.IsPendingChild(entry) {
			c.references.add(xxhash.Sum64(key))
		}
	}
}

// journalIndex checks and returns the index of the journal whose first row is at key.
func (c *checker) journalIndex(key, indexKey []byte) *storagev1.JournalIndex {
	j := readJournal(c.r, indexKey)
	if j.needsIndex() {
		c.fail(RuleJournal, key, "the journal's index is missing or does not match its entries")
	}
	if isKept(j.stored) {
		c.references.add(xxhash.Sum64(indexKey))
	} else if at := j.stored.GetExpiresMs(); at != 0 && !c.has(keys.Expiry(at, keys.ExpireJournal, keys.JournalRef(indexKey))) {
		c.fail(RuleHousekeeping, key, "there is no expiry row to remove the journal at %d", at)
	}
	return j.stored
}

// inJournals checks an unfinished execution, a dead letter or an ended step against its own journal and its parent's. e may be nil.
func (c *checker) inJournals(key []byte, e *storagev1.Execution) {
	if entry := pendingEntryOf(c.r, e); entry != nil {
		c.references.match(xxhash.Sum64(entry))
	}
	if !e.GetHasJournal() && e.GetSuspension() == nil {
		return
	}
	indexKey := keys.Journal(e)
	j := readJournal(c.r, indexKey)
	if isKept(j.stored) {
		c.references.match(xxhash.Sum64(indexKey))
	}
	isStopped := j.derived.ExpiresMs != 0 || j.derived.Stopped && key[0] != keys.KindStep
	switch {
	case j.hasDamagedEntries:
	case e.Suspension != nil && e.State != storagev1.ExecutionState_EXECUTION_STATE_RETRYING:
		c.fail(RuleJournal, key, "the execution has a suspension, but its state is %s", e.State)
	case (j.hasLostEntries || isStopped) && c.mayRunAgain(e):
		c.fail(RuleJournal, key, "entries of the execution's journal are lost or being removed, so its recorded steps could run again")
	case hasMissedResume(c.r, e, j.stored, c.meta.ClockMs):
		c.fail(RuleJournal, key, "the execution is suspended although its wait has ended")
	}
}

// mayRunAgain reports whether a handler may yet read e's journal. The executions of a deleted tenant can outlive theirs.
func (c *checker) mayRunAgain(e *storagev1.Execution) bool {
	return e.State != storagev1.ExecutionState_EXECUTION_STATE_SUCCEEDED && !e.CancelRequested &&
		!deriver{r: c.r}.isGone(new(keys.IdentityOf(e)))
}

// hasMissedResume reports whether e waits for a signal that has arrived, or for children that will not resume it.
func hasMissedResume(r rows.Reader, e *storagev1.Execution, index *storagev1.JournalIndex, clockMS int64) bool {
	if e.Suspension == nil || index == nil || e.ReadyMs <= clockMS {
		return false
	}
	return e.Suspension.Children > 0 && len(index.Awaited) == 0 || slices.ContainsFunc(e.Suspension.Signals, func(name string) bool {
		_, ok := r.Get(keys.JournalSignal(keys.Journal(e), name))
		return ok
	})
}

// pendingEntryOf returns the key of the entry that waits for e's outcome, or nil. e may be nil.
func pendingEntryOf(r rows.Reader, e *storagev1.Execution) []byte {
	if e.GetParent() == nil || e.Parent.Reported {
		return nil
	}
	_, indexKey := rows.ParentJournal(e.Parent)
	key := keys.JournalEntry(indexKey, e.Parent.Name)
	value, _ := r.Get(key)
	if entry := decodeEntry(indexKey, key, value); !rows.IsPendingChild(entry) || entry.ChildJobId != e.JobId || !isKept(readJournalIndex(r, indexKey)) {
		return nil
	}
	return key
}

// danglingJournals reports the journals and the pending children that have no execution.
func (c *checker) danglingJournals(isDangling func(hash uint64) bool) {
	c.each(keys.KindExtended, func(key, value []byte) {
		_, indexKey, _ := keys.ParseJournal(key)
		switch entry := decodeEntry(indexKey, key, value); {
		case len(key) != len(indexKey) && !rows.IsPendingChild(entry), !isDangling(xxhash.Sum64(key)), !isKept(readJournalIndex(c.r, indexKey)):
		case entry == nil:
			c.fail(RuleJournal, key, "the journal never expires, but its execution is neither unfinished nor a dead letter")
		default:
			c.fail(RuleJournal, key, "the outcome of child job %q is lost; discarding this row records it as failed", entry.ChildJobId)
		}
	})
}
