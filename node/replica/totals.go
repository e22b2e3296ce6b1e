package replica

import (
	"slices"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/fsm/result"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/store"
)

// totaler is a Machine that counts events.
type totaler interface{ Totals() fsm.Totals }

// tally moves what one replica counts into the store's Counters, where it outlives the replica.
//
// Every replica applies every entry, but its events must be counted on one node only. That is the node whose process led the
// entry's term. A term has one leader, so no entry counts twice, whichever replica leads when it is applied. A restarted process
// has led no term yet, so it does not count the log that it replays.
type tally struct {
	// ledTerms are the terms, in ascending order, that this process led and whose entries may still be applied.
	ledTerms []uint64
	// rows is the part of the replica's row counters that is in Counters already.
	rows store.Counters
}

// led reports whether this process led the term of the entry that is being applied, and forgets earlier terms.
func (t *tally) led(term uint64) bool {
	at, found := slices.BinarySearch(t.ledTerms, term)
	t.ledTerms = t.ledTerms[at:]
	return found
}

// applyCounting applies an entry of the given term, and counts its events if this process proposed it.
func (a *Apply) applyCounting(index, term uint64, entry *storagev1.Entry) ([]result.Result, result.Effects) {
	machine := a.replica.machine
	counter, counts := machine.(totaler)
	if !a.tally.led(term) || !counts {
		return machine.Apply(a.state, index, entry)
	}
	before := counter.Totals()
	results, effects := machine.Apply(a.state, index, entry)
	a.events.AddGrowth(before, counter.Totals())
	return results, effects
}

// countApply adds what a finished Apply has counted.
func (o *outbox) countApply(a *Apply) {
	o.counters.EntriesApplied += a.commandEntries
	o.counters.Events.AddGrowth(fsm.Totals{}, a.events)
	a.replica.tally.led(a.applied.term) // forgets earlier terms
}

// rowCounters returns the replica's reads and writes, without those of a running Apply.
func (r *replica) rowCounters() store.Counters {
	if r.applying != nil {
		return r.applying.rows
	}
	return r.rows.Counters()
}

// countRows adds the replica's reads and writes since the last call.
func (o *outbox) countRows(r *replica) {
	sum, before, after := &o.counters.Rows, r.tally.rows, r.rowCounters()
	sum.Gets += after.Gets - before.Gets
	sum.OverlayHits += after.OverlayHits - before.OverlayHits
	sum.CacheHits += after.CacheHits - before.CacheHits
	sum.Scans += after.Scans - before.Scans
	sum.ScannedRows += after.ScannedRows - before.ScannedRows
	sum.KeyWrites += after.KeyWrites - before.KeyWrites
	sum.RangeDeletes += after.RangeDeletes - before.RangeDeletes
	r.tally.rows = after
}
