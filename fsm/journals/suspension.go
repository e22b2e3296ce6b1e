package journals

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Suspend returns what e has to wait for before one of the named entries can finish, or nil if one can now. With all, it waits for
// every pending entry, provided that these are children. The texts of its errors are stored, so changing one needs a new level.
func (t *Table) Suspend(e *storagev1.Execution, names []string, all bool) (*storagev1.Suspension, error) {
	j := t.Open(e)
	pending, err := j.pendingAmong(names)
	if err != nil {
		return nil, err
	}
	if len(j.Rejoining) > 0 { // what it waits for may depend on a failure that is about to be undone
		return nil, nil
	}
	all = all && !slices.ContainsFunc(pending, func(entry *storagev1.JournalEntry) bool { return !rows.IsPendingChild(entry) })
	if len(pending) == 0 || !all && len(pending) < len(names) || slices.ContainsFunc(pending, j.canContinue) {
		return nil, nil
	}
	s := &storagev1.Suspension{Name: pending[0].Name, All: all}
	var awaited []uint32
	for _, entry := range pending {
		if entry.DeadlineMs != 0 && (s.DeadlineMs == 0 || entry.DeadlineMs < s.DeadlineMs) {
			s.DeadlineMs = entry.DeadlineMs
		}
		s.Signals = append(s.Signals, entry.Signals...)
		awaited = append(awaited, j.childrenOf(entry)...)
	}
	if s.Signals = sortedSet(s.Signals); len(s.Signals) > bound.MaxWaitSources {
		s.Signals, s.MoreSignals = s.Signals[:bound.MaxWaitSources], true
	}
	if len(awaited)+len(j.Awaited) > 0 {
		j.Awaited, j.AwaitsAll, j.Rivals = sortedSet(awaited), all, j.rivalsAmong(pending)
		if !all {
			j.Contest(j.Awaited)
		}
		j.Save()
	}
	s.Children = uint32(len(j.Awaited))
	return s, nil
}

// canContinue reports whether a pending sleep or wait has ended, or the retry of a function is due.
func (j *Journal) canContinue(entry *storagev1.JournalEntry) bool {
	return j.Resolve(entry) || rows.IsPendingRun(entry) && entry.DeadlineMs <= j.tx.Stamp
}

func (j *Journal) pendingAmong(names []string) (pending []*storagev1.JournalEntry, err error) {
	sources := 0
	for _, name := range names {
		entry := j.Entry(name)
		if entry == nil {
			return nil, fmt.Errorf("the handler waits for \"%s\", which is not in its journal", name)
		}
		if rows.IsPendingEntry(entry) {
			pending, sources = append(pending, entry), sources+len(entry.Signals)+len(entry.Children)
		}
	}
	if sources > bound.MaxBatch {
		return nil, fmt.Errorf("the handler's concurrent waits name %d signals and children; the limit is %d", sources, bound.MaxBatch)
	}
	return pending, nil
}

// childrenOf returns the positions of the pending children whose end would finish a pending entry.
func (j *Journal) childrenOf(entry *storagev1.JournalEntry) (positions []uint32) {
	if rows.IsPendingChild(entry) {
		return []uint32{entry.Position}
	}
	for _, name := range entry.Children {
		if child := j.Entry(name); rows.IsPendingChild(child) {
			positions = append(positions, child.Position)
		}
	}
	return positions
}

func sortedSet[T cmp.Ordered](values []T) []T {
	slices.Sort(values)
	return slices.Compact(values)
}
