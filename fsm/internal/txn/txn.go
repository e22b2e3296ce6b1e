// Package txn holds what all parts of one fsm.Machine share: the log entry being applied, and the
// timer and expiry indexes, whose callers decide what a due row means. Every write goes through
// Tx.State, so a wrapper of that State sees all of them in order, as those of packages permits and tasks
// do. Nothing here is safe for concurrent use.
package txn

import (
	"bytes"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Tx is the log entry that is being applied. A machine has one, which it reuses for every entry.
type Tx struct {
	// State receives every write. It is nil between entries.
	rows.State
	Shard uint32
	// Meta is the meta row. It is changed in place and written at the end of the entry.
	Meta *storagev1.Meta

	// Stamp is the entry's time, which decides what is due and is the base for new
	// deadlines. Recorded times use meta.clock_ms, which never goes back.
	Stamp int64
	// ResumedMS is when the leader last resumed after a stall.
	ResumedMS int64
	Effects   result.Effects

	// Work counts the executions that the current command has dealt with.
	Work int
	// PickedWork is the Work of the timers that all claims of the entry have fired.
	PickedWork int
	// Searched counts the rows that the whole entry has read to find live executions.
	Searched int
}

// Begin starts to apply e to s.
func (tx *Tx) Begin(s rows.State, e *storagev1.Entry) {
	tx.State, tx.Stamp, tx.ResumedMS = s, e.StampMs, e.ResumedMs
}

// End returns the entry's effects and forgets the entry.
func (tx *Tx) End() result.Effects {
	effects := tx.Effects
	*tx = Tx{Shard: tx.Shard, Meta: tx.Meta}
	return effects
}

// ExpectEndedAttempts allocates the effects of n attempts at once.
func (tx *Tx) ExpectEndedAttempts(n int) {
	tx.Effects.Ended, tx.Effects.Activities = slices.Grow(tx.Effects.Ended, n), slices.Grow(tx.Effects.Activities, n)
}

// HasJobFeatures reports whether the shard has reached JobFeaturesLevel.
func (tx *Tx) HasJobFeatures() bool { return tx.Meta.Level >= bound.JobFeaturesLevel }

// HasSplits reports whether the shard has reached SplitLevel.
func (tx *Tx) HasSplits() bool { return tx.Meta.Level >= bound.SplitLevel }

// Put encodes a message and stores it at key.
func (tx *Tx) Put(key []byte, m interface{ MarshalVT() ([]byte, error) }) {
	tx.Set(key, rows.MustEncode(m.MarshalVT()))
}

// Delete removes a row, and reports that to the leader if it is a timer.
func (tx *Tx) Delete(key []byte) {
	if key[0] == keys.KindTimer {
		tx.reportTimerRemoved(key)
	}
	tx.State.Delete(key)
}

func (tx *Tx) reportTimerRemoved(key []byte) {
	tx.Effects.TimerChanges = append(tx.Effects.TimerChanges, rows.TimerChange{Key: bytes.Clone(key), IsRemoved: true})
}

// ExpectTimerChanges allocates the effects of n timers at once.
func (tx *Tx) ExpectTimerChanges(n int) {
	tx.Effects.TimerChanges = slices.Grow(tx.Effects.TimerChanges, n)
}

// ParseExecutionID is keys.ParseExecutionID for commands. Below WorkflowLevel it rejects the id of a step, as older binaries do.
func (tx *Tx) ParseExecutionID(s string) (keys.Identity, error) {
	id, err := keys.ParseExecutionID(s)
	if id.IsStep() && tx.Meta.Level < bound.WorkflowLevel {
		return keys.Identity{}, keys.ErrExecutionID
	}
	return id, err
}
