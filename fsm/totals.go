package fsm

import (
	"github.com/carillon-scheduler/carillon/fsm/series"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Totals counts the events of a shard. Every replica of a shard has the same totals after the same log entry.
type Totals struct {
	// Accepted counts jobs, and AutoPaused those that were paused after consecutive failures.
	Accepted, AutoPaused uint64
	// Fired counts occurrences that became executions, and Late those among them that the catch-up policy made.
	Fired, Late uint64
	// Skipped counts occurrences without an execution, by reason in the order of Whys.
	Skipped [len(series.Whys)]uint64
	// Claimed counts leases, and Lost those that expired.
	Claimed, Lost uint64
	// Succeeded, Failed and Retried count attempts.
	Succeeded, Failed, Retried uint64
	// DeadFailed and DeadPoisoned count dead letters by reason.
	DeadFailed, DeadPoisoned uint64
	// Stale, Conflicts and Duplicates count requests with an expired lease, with a reused identity, and repeated ones.
	Stale, Conflicts, Duplicates uint64
	// TimedOut counts attempts that reached their attempt timeout. They count as neither Failed nor Lost.
	TimedOut uint64
	// DeadRestored and SkippedRestored count the dead letters and the skipped occurrences of releases from quarantine.
	DeadRestored, SkippedRestored uint64
	// JournalEntries counts the entries that handlers have recorded, and Signals the accepted signals.
	JournalEntries, Signals uint64
	// StepFailures counts the failed calls of functions that were recorded in journals.
	StepFailures uint64
}

// TotalsOf returns the totals in a shard's meta row.
func TotalsOf(m *storagev1.Meta) Totals {
	t := Totals{
		Accepted: m.GetAcceptedTotal(), AutoPaused: m.GetAutoPausedTotal(), Fired: m.GetFiredTotal(), Late: m.GetLateTotal(),
		Claimed: m.GetFencing() - m.GetForkFencing(), Lost: m.GetLostTotal(),
		Succeeded: m.GetSucceededTotal(), Failed: m.GetFailedTotal(), Retried: m.GetRetriedTotal(),
		DeadFailed: m.GetDeadTotal() - m.GetPoisonedTotal() - m.GetRestoredDeadTotal(), DeadPoisoned: m.GetPoisonedTotal(),
		Stale: m.GetStaleTotal(), Conflicts: m.GetConflictsTotal(), Duplicates: m.GetDuplicatesTotal(),
		TimedOut: m.GetTimedOutTotal(), DeadRestored: m.GetRestoredDeadTotal(), SkippedRestored: m.GetRestoredSkippedTotal(),
		JournalEntries: m.GetJournalEntriesTotal(), Signals: m.GetSignalsTotal(), StepFailures: m.GetStepFailuresTotal(),
	}
	copy(t.Skipped[:], m.GetSkippedBy())
	return t
}

// Totals returns the shard's totals after the last applied entry.
func (m *Machine) Totals() Totals { return TotalsOf(m.tx.Meta) }

// AddGrowth adds to t the events that happened between two readings of one shard's totals.
func (t *Totals) AddGrowth(before, after Totals) {
	t.Accepted += after.Accepted - before.Accepted
	t.AutoPaused += after.AutoPaused - before.AutoPaused
	t.Fired += after.Fired - before.Fired
	t.Late += after.Late - before.Late
	for i := range t.Skipped {
		t.Skipped[i] += after.Skipped[i] - before.Skipped[i]
	}
	t.Claimed += after.Claimed - before.Claimed
	t.Lost += after.Lost - before.Lost
	t.Succeeded += after.Succeeded - before.Succeeded
	t.Failed += after.Failed - before.Failed
	t.Retried += after.Retried - before.Retried
	t.DeadFailed += after.DeadFailed - before.DeadFailed
	t.DeadPoisoned += after.DeadPoisoned - before.DeadPoisoned
	t.Stale += after.Stale - before.Stale
	t.Conflicts += after.Conflicts - before.Conflicts
	t.Duplicates += after.Duplicates - before.Duplicates
	t.TimedOut += after.TimedOut - before.TimedOut
	t.DeadRestored += after.DeadRestored - before.DeadRestored
	t.SkippedRestored += after.SkippedRestored - before.SkippedRestored
	t.JournalEntries += after.JournalEntries - before.JournalEntries
	t.Signals += after.Signals - before.Signals
	t.StepFailures += after.StepFailures - before.StepFailures
}
