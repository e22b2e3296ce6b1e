package executions

import (
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// PutDead sets e aside as a dead letter. A step is stored with its run instead.
func (s *Store) PutDead(e *storagev1.Execution) {
	if rows.IsStep(e) {
		s.PutEnded(e, storagev1.ExecutionState_EXECUTION_STATE_DEAD)
		return
	}
	e.State = storagev1.ExecutionState_EXECUTION_STATE_DEAD
	e.FinishedMs = s.Tx.Meta.ClockMs
	e.ExpiresMs = s.deadExpiry(e)
	s.Sequences.Fail(e)
	s.releaseSuccessor(e)
	s.Runs.Stop(e)
	if !e.Restored { // it has not failed, so its parent waits for the operator to requeue or purge it
		s.Journals.ReportToParent(e)
	}
	s.WriteDead(e)
	s.Tx.Meta.DeadTotal++
	s.Report(e, result.Activity{Kind: result.DeadLettered})
	event := storagev1.EventType_EVENT_TYPE_DEAD
	if spec.DeadReason(e) == storagev1.DeadReason_DEAD_REASON_POISONED {
		s.Tx.Meta.PoisonedTotal++
		event = storagev1.EventType_EVENT_TYPE_POISONED
	}
	s.Events.Emit(event, e)
	if e.Tracked {
		s.OnEnded(e)
	}
}

// deadExpiry returns when e is removed if its time as a dead letter begins now.
func (s *Store) deadExpiry(e *storagev1.Execution) int64 {
	if s.keepsUntilPurged(e) {
		return rows.KeptUntilPurged
	}
	return s.Tx.Meta.ClockMs + s.Settings.DeadRetention(e)
}

func (s *Store) keepsUntilPurged(e *storagev1.Execution) bool {
	return s.Tx.Meta.Level >= bound.SafeDefaultsLevel && s.Settings.Queues[e.Template.GetQueue()].GetDeadRetentionMs() <= 0
}

// KeepDead reports whether the dead letter at key stays although its time has come, and stores it so. That is the case if it only has the
// default retention of earlier levels.
func (s *Store) KeepDead(key []byte, e *storagev1.Execution) bool {
	if !s.keepsUntilPurged(e) || e.ExpiresMs-e.FinishedMs < bound.DefaultDeadRetentionMS {
		return false
	}
	s.DropDead(key, e)
	e.ExpiresMs = rows.KeptUntilPurged
	s.WriteDead(e)
	return true
}

// WriteDead stores a dead letter as it is, without an event.
func (s *Store) WriteDead(e *storagev1.Execution) {
	id := keys.IdentityOf(e)
	key := keys.OfExecution(keys.KindDead, &id)
	s.Tx.Set(key, rows.EncodeNamed(e))
	s.Expiry.Put(e.ExpiresMs, keys.ExpireDead, key[1:])
	s.Tx.Meta.Dead++
}

func (s *Store) DropDead(key []byte, e *storagev1.Execution) {
	s.Tx.Delete(key)
	s.Tx.Delete(keys.Expiry(e.ExpiresMs, keys.ExpireDead, key[1:]))
	s.Tx.Meta.Dead--
	e.ExpiresMs = 0
}

// Purge removes a dead letter permanently, with its logs, its journal, its steps and its place in a sequence.
func (s *Store) Purge(key []byte, e *storagev1.Execution) {
	if rows.HoldsPosition(e) {
		s.Sequences.Leave(e)
	}
	s.DropDead(key, e)
	s.Journals.ReportToParent(e)
	s.ExpireRecords(e, s.Tx.Stamp)
	s.Runs.ExpireAt(e, s.Tx.Stamp)
}

// ReleasePosition takes the dead letter of a deleted job out of its sequence, if there is one. It then expires like any other.
func (s *Store) ReleasePosition(id keys.Identity) {
	key := keys.OfExecution(keys.KindDead, &id)
	if e := rows.ExecutionAt(s.Tx, key); rows.HoldsPosition(e) {
		s.Sequences.Leave(e)
		s.DropDead(key, e)
		e.ExpiresMs = s.deadExpiry(e)
		s.WriteDead(e)
	}
}

// PutEnded writes e's history row, or stores a step with its run. state must be succeeded, cancelled, expired or skipped, or
// dead for a step.
func (s *Store) PutEnded(e *storagev1.Execution, state storagev1.ExecutionState) {
	e.State = state
	e.FinishedMs = s.Tx.Meta.ClockMs
	if e.Cleanup != nil {
		e.Error = cleanupError(e)
	}
	s.Journals.ReportToParent(e)
	if !rows.IsStep(e) {
		s.WriteEnded(e, s.HistoryBucket(e))
		s.Sequences.Leave(e)
		s.releaseSuccessor(e)
		s.Journals.PassOnSignals(e)
	} else if !s.Runs.PutStep(e) {
		s.ExpireRecords(e, s.Tx.Stamp)
	} else if state != storagev1.ExecutionState_EXECUTION_STATE_DEAD {
		s.Journals.Stop(e)
	}
	s.Events.Emit(endedEvent(state), e)
	if e.Tracked {
		s.OnEnded(e)
	}
}

// WriteEnded stores a history row as it is, without an event. The logs, journal and steps of e expire with it.
func (s *Store) WriteEnded(e *storagev1.Execution, bucket uint32) {
	id := keys.IdentityOf(e)
	s.Tx.Set(keys.Ended(bucket, &id, keys.KindChar(e.Kind)), rows.EncodeNamed(e))
	s.ExpireRecords(e, keys.BucketEnd(bucket))
	s.Runs.ExpireAt(e, keys.BucketEnd(bucket))
}

// ExpireRecords schedules the removal of e's logs and journal.
func (s *Store) ExpireRecords(e *storagev1.Execution, atMS int64) {
	s.Logs.ExpireAt(e, atMS)
	s.Journals.ExpireAt(e, atMS)
}

func endedEvent(state storagev1.ExecutionState) storagev1.EventType {
	switch state {
	case storagev1.ExecutionState_EXECUTION_STATE_SUCCEEDED:
		return storagev1.EventType_EVENT_TYPE_SUCCEEDED
	case storagev1.ExecutionState_EXECUTION_STATE_EXPIRED:
		return storagev1.EventType_EVENT_TYPE_EXPIRED
	case storagev1.ExecutionState_EXECUTION_STATE_SKIPPED:
		return storagev1.EventType_EVENT_TYPE_SKIPPED
	case storagev1.ExecutionState_EXECUTION_STATE_DEAD:
		return storagev1.EventType_EVENT_TYPE_STEP_FAILED
	default:
		return storagev1.EventType_EVENT_TYPE_CANCELLED
	}
}
