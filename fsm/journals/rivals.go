package journals

import (
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// A child's entry finishes when the child ends, but a sleep or a wait only when a worker asks for it. A timer that races a child would
// therefore lose whenever the child ends before the resumed parent gets a worker. So the end of the child finishes its rivals first.
//
// Any order is safe, because it is recorded. These limits keep the end of a child cheap, and beyond them the child wins.
const maxRivalRows, maxRivalValueBytes = 16, 4 << 10

// rivalsAmong returns the names of the sleeps and waits among the entries of a suspension, if these include a child.
func (j *Journal) rivalsAmong(pending []*storagev1.JournalEntry) (names []string) {
	if j.tx.Meta.Level < bound.StepOutcomeLevel || !slices.ContainsFunc(pending, rows.IsPendingChild) {
		return nil
	}
	var read uint32
	for _, entry := range pending {
		if rows.IsPendingWait(entry) {
			names, read = append(names, entry.Name), read+WaitRows(entry)
		}
	}
	if read > maxRivalRows {
		return nil // finishing only some would reorder them
	}
	return sortedSet(names)
}

// finishRivals finishes the rivals that have ended, if the child at position is awaited. The caller finishes the child, and saves j.
func (j *Journal) finishRivals(position uint32) {
	if len(j.Rivals) == 0 || !slices.Contains(j.Awaited, position) {
		return
	}
	var pending []*storagev1.JournalEntry
	for _, name := range j.Rivals {
		pending = append(pending, j.Entry(name))
	}
	j.Rivals = nil
	ended, _ := j.Ended(pending, j.tx.Stamp)
	for _, entry := range ended {
		if len(entry.Value) > maxRivalValueBytes || j.CheckBytes(entry.Name, uint64(len(entry.Value))) != nil {
			return
		}
		j.Finish(entry)
	}
}

// Contest records that the pending children at some positions take part in a race. One that is still pending when the handler ends has
// lost it. The caller saves j.
func (j *Journal) Contest(positions []uint32) {
	if len(positions) > 0 && j.tx.Meta.Level >= bound.SafeDefaultsLevel {
		j.Contested = sortedSet(slices.Concat(j.Contested, positions))
	}
}

// ContestChildren is Contest for the children that a wait names.
func (j *Journal) ContestChildren(wait *storagev1.JournalEntry) { j.Contest(j.childrenOf(wait)) }

// NoteLostChildren is Contest for the races that only the worker of e has seen.
func (t *Table) NoteLostChildren(e *storagev1.Execution, positions []uint32) {
	if len(positions) == 0 || t.Tx.Meta.Level < bound.SafeDefaultsLevel {
		return
	}
	if j := t.Of(e); j != nil && j.PendingChildren > 0 {
		j.Contest(positions[:min(len(positions), bound.MaxJournalEntries)])
		j.Save()
	}
}
