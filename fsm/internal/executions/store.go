// Package executions stores executions, and takes them from due to leased. Its parts belong to one
// fsm.Machine and are not safe for concurrent use.
//
// An execution has one row, whose key depends on its state. The Put methods write
// the row under its new key and the Drop methods remove the old one. Both maintain
// the counters, so every state transition is one drop and one put.
//
// The end of an execution can start its job's next occurrence, or a backfill's, within the same
// command. That recursion is the only cycle among the parts of the state machine. Store makes
// the call through a function that it is given, and only for executions marked as tracked.
package executions

import (
	"bytes"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/internal/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/events"
	"github.com/carillon-scheduler/carillon/fsm/internal/keys"
	"github.com/carillon-scheduler/carillon/fsm/internal/permits"
	"github.com/carillon-scheduler/carillon/fsm/internal/result"
	"github.com/carillon-scheduler/carillon/fsm/internal/retry"
	"github.com/carillon-scheduler/carillon/fsm/internal/rows"
	"github.com/carillon-scheduler/carillon/fsm/internal/settings"
	"github.com/carillon-scheduler/carillon/fsm/internal/tasks"
	"github.com/carillon-scheduler/carillon/fsm/internal/timers"
	"github.com/carillon-scheduler/carillon/fsm/internal/txn"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Store moves executions from one state to another.
type Store struct {
	tx       *txn.Tx
	timers   *timers.Index
	expiry   *timers.Expiry
	settings *settings.Cache
	permits  *permits.Limiter
	events   *events.Log
	tasks    *tasks.Registry

	// onEnded is called after a tracked execution has ended. See the package comment.
	onEnded func(*storagev1.Execution)
}

func NewStore(
	tx *txn.Tx, timers *timers.Index, expiry *timers.Expiry, settings *settings.Cache, permits *permits.Limiter, events *events.Log,
	tasks *tasks.Registry, onEnded func(*storagev1.Execution),
) *Store {
	return &Store{
		tx: tx, timers: timers, expiry: expiry, settings: settings, permits: permits, events: events, tasks: tasks, onEnded: onEnded,
	}
}

// PutWaiting writes a one-shot's execution before its time.
func (s *Store) PutWaiting(e *storagev1.Execution) {
	e.State = storagev1.ExecutionState_EXECUTION_STATE_WAITING
	key := keys.JobTimer(e.NominalMs, keys.TimerOneShot, e.Tenant, e.JobId)
	s.timers.Put(e.NominalMs, key, rows.EncodeNamed(e), keys.TimerOneShot, e.Template.GetQueue())
	s.tx.Meta.Waiting++
	s.events.NoteLeftWaiting(false)
}

func (s *Store) DropWaiting(key []byte) {
	s.tx.Delete(key)
	s.tx.Meta.Waiting--
	s.events.NoteLeftWaiting(true)
}

func (s *Store) putReady(e *storagev1.Execution) {
	e.State = storagev1.ExecutionState_EXECUTION_STATE_READY
	e.ReadyMs = s.tx.Meta.ClockMs
	key, value := keys.Ready(e), rows.MustEncode(e.MarshalVT())
	s.tx.Set(key, value)
	s.tx.Meta.Ready++
	s.events.Emit(storagev1.EventType_EVENT_TYPE_READY, e)
	s.announceReady(e, key, value)
}

// moveReady rewrites the ready row at oldKey under e's current key.
//
// The dispatcher applies an entry's additions before its removals, so a key that the
// entry removes and then writes again must appear in neither. Its size estimate is then
// out of date, which the dispatcher tolerates by releasing leases that do not fit.
func (s *Store) moveReady(oldKey []byte, e *storagev1.Execution) {
	key, value := keys.Ready(e), rows.MustEncode(e.MarshalVT())
	s.tx.Set(key, value)
	if bytes.Equal(key, oldKey) {
		return
	}
	s.tx.Delete(oldKey)
	s.tx.Effects.Unready = append(s.tx.Effects.Unready, oldKey)
	if i := slices.IndexFunc(s.tx.Effects.Unready, func(k []byte) bool { return bytes.Equal(k, key) }); i >= 0 {
		s.tx.Effects.Unready = slices.Delete(s.tx.Effects.Unready, i, i+1)
		return
	}
	s.announceReady(e, key, value)
}

// announceReady notifies the dispatcher of a new ready row.
func (s *Store) announceReady(e *storagev1.Execution, key, value []byte) {
	t := e.Template
	s.tx.Effects.Ready = append(s.tx.Effects.Ready, result.ReadyRef{
		Key: key, Queue: t.GetQueue(), Priority: t.GetPriority(), Tenant: e.Tenant, FairnessKey: t.GetFairnessKey(),
		NominalMS: e.NominalMs, ReadyMS: e.ReadyMs, LeaseBytes: rows.LeaseBytes(key, value),
	})
}

// DropReady removes a ready row; picked says that the dispatcher knows, because it chose it.
func (s *Store) DropReady(key []byte, picked bool) {
	s.tx.Delete(key)
	s.tx.Meta.Ready--
	if !picked {
		s.tx.Effects.Unready = append(s.tx.Effects.Unready, key)
	}
}

// putHeld sets e aside until its job is resumed, and no rule pauses it any more.
func (s *Store) putHeld(e *storagev1.Execution) {
	e.State = storagev1.ExecutionState_EXECUTION_STATE_READY
	e.ReadyMs = s.tx.Meta.ClockMs
	id := keys.IdentityOf(e)
	s.tx.Set(keys.OfExecution(keys.KindHeld, &id), rows.EncodeNamed(e))
	s.tx.Meta.Held++
	s.events.Emit(storagev1.EventType_EVENT_TYPE_HELD, e)
}

func (s *Store) DropHeld(key []byte) {
	s.tx.Delete(key)
	s.tx.Meta.Held--
}

// PutRetrying lets e wait until an instant; event is RETRYING or SNOOZED.
func (s *Store) PutRetrying(e *storagev1.Execution, atMS int64, event storagev1.EventType) {
	e.State = storagev1.ExecutionState_EXECUTION_STATE_RETRYING
	e.ReadyMs = atMS
	id := keys.IdentityOf(e)
	s.timers.Put(atMS, keys.ExecutionTimer(atMS, keys.TimerRetry, &id), rows.EncodeNamed(e), keys.TimerRetry, e.Template.GetQueue())
	s.tx.Set(keys.OfExecution(keys.KindRetrying, &id), keys.AppendTime(make([]byte, 0, 8), atMS))
	s.tx.Meta.Retrying++
	s.events.Emit(event, e)
}

func (s *Store) DropRetrying(key []byte, id *keys.Identity) {
	s.tx.Delete(key)
	s.tx.Delete(keys.OfExecution(keys.KindRetrying, id))
	s.tx.Meta.Retrying--
}

func (s *Store) PutLease(e *storagev1.Execution) {
	s.tx.Put(keys.Leased(e.Fencing), e)
}

// DropLease ends e's lease; the attempt was recorded before.
func (s *Store) DropLease(e *storagev1.Execution) {
	s.tx.Delete(keys.Leased(e.Fencing))
	s.tx.Meta.Leased--
	s.permits.CountLease(e, -1)
	s.tx.Effects.Ended = append(s.tx.Effects.Ended, leaseRef(e))
	e.Fencing, e.Worker, e.ClaimId = 0, "", ""
	e.LeasedMs, e.LeaseLengthMs, e.DeadlineMs = 0, 0, 0
	e.CancelRequested = false
}

// PutDead sets e aside as a dead letter.
func (s *Store) PutDead(e *storagev1.Execution) {
	e.State = storagev1.ExecutionState_EXECUTION_STATE_DEAD
	e.FinishedMs = s.tx.Meta.ClockMs
	e.ExpiresMs = e.FinishedMs + s.settings.DeadRetention(e)
	id := keys.IdentityOf(e)
	key := keys.OfExecution(keys.KindDead, &id)
	s.tx.Set(key, rows.EncodeNamed(e))
	s.expiry.Put(e.ExpiresMs, keys.ExpireDead, key[1:])
	s.tx.Meta.Dead++
	s.tx.Meta.DeadTotal++
	s.Report(e, result.Activity{Kind: result.DeadLettered})
	event := storagev1.EventType_EVENT_TYPE_DEAD
	if retry.DeadReason(e) == storagev1.DeadReason_DEAD_REASON_POISONED {
		s.tx.Meta.PoisonedTotal++
		event = storagev1.EventType_EVENT_TYPE_POISONED
	}
	s.events.Emit(event, e)
	if e.Tracked {
		s.onEnded(e)
	}
}

func (s *Store) DropDead(key []byte, e *storagev1.Execution) {
	s.tx.Delete(key)
	s.tx.Delete(keys.Expiry(e.ExpiresMs, keys.ExpireDead, key[1:]))
	s.tx.Meta.Dead--
	e.ExpiresMs = 0
}

// PutEnded writes e's history row. state must be succeeded, cancelled, expired or
// skipped.
func (s *Store) PutEnded(e *storagev1.Execution, state storagev1.ExecutionState) {
	e.State = state
	e.FinishedMs = s.tx.Meta.ClockMs
	id := keys.IdentityOf(e)
	s.tx.Set(keys.Ended(s.HistoryBucket(e), &id, keys.KindChar(e.Kind)), rows.EncodeNamed(e))
	s.events.Emit(endedEvent(state), e)
	if e.Tracked {
		s.onEnded(e)
	}
}

// HistoryBucket returns the history bucket for e if it ends now.
func (s *Store) HistoryBucket(e *storagev1.Execution) uint32 {
	retentionMS := s.settings.Retention(e.Tenant, e.Template)
	if e.OneShot && s.tx.Meta.Level >= bound.ShortRetentionLevel {
		// The job is removed with its history, after which a retried create that has only an id would run it again.
		retentionMS = max(retentionMS, bound.HourMS)
	}
	return keys.HistoryBucket(s.tx.Meta, retentionMS)
}

func (s *Store) armStartDeadline(e *storagev1.Execution) {
	if at, ok := rows.StartDeadline(e); ok {
		id := keys.IdentityOf(e)
		s.timers.Put(at, keys.ExecutionTimer(at, keys.TimerStartDeadline, &id), keys.Ready(e), keys.TimerStartDeadline, "")
	}
}

// ReplaceTemplate gives the unstarted execution at key a new template. It stays ready or
// held, so no event is recorded for it. Its scheduled time decides its position in a new
// stream.
func (s *Store) ReplaceTemplate(key []byte, e *storagev1.Execution, t *storagev1.Template) {
	if at, ok := rows.StartDeadline(e); ok {
		id := keys.IdentityOf(e)
		s.timers.Drop(keys.ExecutionTimer(at, keys.TimerStartDeadline, &id))
	}
	if t.Queue != e.Template.GetQueue() {
		// Time spent in another queue must not make this one shed load.
		e.ReadyMs = s.tx.Meta.ClockMs
	}
	e.Template = t
	s.armStartDeadline(e)
	if key[0] == keys.KindHeld {
		s.tx.Set(key, rows.EncodeNamed(e))
		return
	}
	s.moveReady(key, e)
}

// Report adds an activity of e to the entry's effects.
func (s *Store) Report(e *storagev1.Execution, activity result.Activity) {
	activity.Tenant, activity.Queue = e.Tenant, e.Template.GetQueue()
	s.tx.Effects.Activities = append(s.tx.Effects.Activities, activity)
}

func leaseRef(e *storagev1.Execution) result.LeaseRef {
	return result.LeaseRef{Fencing: e.Fencing, ExecutionID: keys.ExecutionID(e), ClaimID: e.ClaimId, Queue: e.Template.GetQueue(),
		Tenant: e.Tenant, FairnessKey: e.Template.GetFairnessKey(), Worker: e.Worker}
}

func endedEvent(state storagev1.ExecutionState) storagev1.EventType {
	switch state {
	case storagev1.ExecutionState_EXECUTION_STATE_SUCCEEDED:
		return storagev1.EventType_EVENT_TYPE_SUCCEEDED
	case storagev1.ExecutionState_EXECUTION_STATE_EXPIRED:
		return storagev1.EventType_EVENT_TYPE_EXPIRED
	case storagev1.ExecutionState_EXECUTION_STATE_SKIPPED:
		return storagev1.EventType_EVENT_TYPE_SKIPPED
	default:
		return storagev1.EventType_EVENT_TYPE_CANCELLED
	}
}
