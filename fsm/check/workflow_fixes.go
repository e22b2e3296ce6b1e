package check

import (
	"math"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// The rows of a sequence are derived from its executions. A row without an execution is a loss, because only a person can decide
// that the later jobs may run without that one.
//
// The progress of a run cannot be derived in a bounded entry. If it disagrees with the run's steps, the operator discards it and
// cancels the run, and the next repair has the remaining steps removed.

// actionSchedule restores the rows that decide when a job runs. Wake timers and the rows of sequences are among them.
const actionSchedule = storagev1.RowAction_ROW_ACTION_JOB_TIMER

// sequenceFix restores an execution's row in its sequence, the sequence's head, or the timer that wakes that. A new head gets its
// timer only from the next diagnosis, so that it cannot overtake a job whose row this one has yet to restore.
func (d deriver) sequenceFix(key, value []byte) Fix {
	if ref, ok := keys.ParseSequence(key); ok {
		return headFix(d.r, ref)
	}
	e := executionOf(key, value)
	if !needsMember(key, e) || rows.Position(e) == 0 {
		return Fix{}
	}
	switch ref, m, readable := findMember(d.r, e); {
	case !readable, m != nil && !isMemberOf(m, e):
	case m == nil || !hasStateOf(m, e):
		m = &storagev1.SequenceMember{JobId: e.JobId, Incarnation: e.Incarnation, Position: rows.Position(e), Dead: rows.HoldsPosition(e)}
		if isBlocked(e) {
			m.BlockedNominalMs = e.NominalMs
		}
		return Fix{actionSchedule, func(w FixTarget) {
			w.Set(ref.Key(), rows.MustEncode(m.MarshalVT()))
			restoreHead(w, ref)
		}}
	case !ref.IsHead():
		return headFix(d.r, ref)
	case isBlocked(e) && !d.has(wakeTimer(m.WakeMs, keys.IdentityOf(e))):
		return Fix{actionSchedule, func(w FixTarget) {
			m.WakeMs = w.StampMS()
			w.Set(ref.Key(), rows.MustEncode(m.MarshalVT()))
			w.RestoreTimer(wakeTimer(m.WakeMs, keys.IdentityOf(e)), []byte{})
		}}
	}
	return Fix{}
}

// headFix makes the member with the lowest position the head of its sequence.
func headFix(r rows.Reader, ref keys.SequenceRef) Fix {
	head, readable := readMember(r, ref.At(0))
	key, value := rows.First(r, ref.At(1).Key(), ref.At(math.MaxUint64).Key())
	if first := decodeMember(key, value); !readable || first == nil || head != nil && head.Position <= first.Position {
		return Fix{}
	}
	return Fix{actionSchedule, func(w FixTarget) {
		if head != nil {
			w.Set(ref.At(head.Position).Key(), rows.MustEncode(head.MarshalVT()))
		}
		w.Delete(key)
		w.Set(ref.At(0).Key(), value)
	}}
}

func restoreHead(w FixTarget, ref keys.SequenceRef) {
	if f := headFix(w, ref); f.Needed() {
		f.Apply(w)
	}
}

// discard removes a row at an operator's request. A sequence gets its next head at once, because any job could start without one.
func discard(key []byte) Fix {
	return Fix{storagev1.RowAction_ROW_ACTION_DISCARD, func(w FixTarget) {
		w.Remove(key)
		if ref, ok := keys.ParseSequence(key); ok {
			restoreHead(w, ref)
		}
	}}
}

// idleRunFix wakes a run that nothing else will, given its execution.
func (d deriver) idleRunFix(key, value []byte) Fix {
	e := rows.ExecutionIn(key, value)
	if !rows.IsRun(e) || !isRunning(e) {
		return Fix{}
	}
	id := keys.RunIdentity(keys.IdentityOf(e))
	run := readRun(d.r, id)
	if !isProgressOf(run, e) || !isIdle(run) {
		return Fix{}
	}
	return Fix{actionSchedule, func(w FixTarget) {
		run.WakeMs = w.StampMS()
		w.Set(keys.Run(id), rows.MustEncode(run.MarshalVT()))
		w.RestoreTimer(wakeTimer(run.WakeMs, id), []byte{})
	}}
}

// abandonedStepFix schedules the removal of a run's steps, by giving it a row that has already expired.
func (d deriver) abandonedStepFix(key, value []byte) Fix {
	e := rows.ExecutionIn(key, value)
	if !rows.IsStep(e) || !isAbandoned(d.r, e) || keys.RunIdentity(ownerOfStep(e)) != keys.RunIdentity(keys.IdentityOf(e)) {
		return Fix{}
	}
	return Fix{storagev1.RowAction_ROW_ACTION_EXPIRY, func(w FixTarget) {
		runKey := keys.Run(keys.RunIdentity(keys.IdentityOf(e)))
		run := &storagev1.Run{Kind: e.RunKind, Discriminator: e.RunDiscriminator, Stopped: true, ExpiresMs: d.meta.ClockMs}
		w.Set(runKey, rows.MustEncode(run.MarshalVT()))
		w.PutExpiry(run.ExpiresMs, keys.ExpireRun, runKey[1:])
	}}
}
