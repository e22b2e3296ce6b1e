package tasks

import (
	"bytes"
	"cmp"
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/filters"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/search"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// A scan alone would miss executions, because a change of state moves an execution to
// another key, which may be behind the cursor. So while a task that cancels executions
// is unfinished, it also sees every move:
//
//   - mayStart asks CancelByTask, so a matching execution is never leased or made ready.
//   - After each command, FollowMoves goes through the rows that it wrote and removed.

// MaxCancelTasks is how many unfinished tasks that cancel executions, dry runs included,
// a tenant can have. Each adds work to every change of an execution.
const MaxCancelTasks = 16

// Cancellation returns the cached copy of an unfinished task that cancels executions. A step
// must update that copy.
func (reg *Registry) Cancellation(id string) *storagev1.Task {
	return reg.cancels[reg.cancels.index(id)].Task
}

// CountCancellations returns the number of a tenant's unfinished tasks that cancel executions.
func (reg *Registry) CountCancellations(tenant string) (n int) {
	for _, t := range reg.cancels {
		if t.Filter.Tenant == tenant {
			n++
		}
	}
	return n
}

// Matches reports whether t cancels an unfinished execution. One whose worker has
// already been asked to stop or to clean up does not match, so that it is counted only once. Nor does a
// cleanup step, which is meant to outlast the cancellation of its run.
func (reg *Registry) Matches(t *storagev1.Task, e *storagev1.Execution) bool {
	if !filters.CoversExecution(t, e) || e.CancelRequested || e.Cleanup != nil || e.CleansUp {
		return false
	}
	return filters.Selects(reg.Tx, cmp.Or(t.Filter.Selection, filters.JobsOf(t.Filter)), e)
}

// MarkIfNew protects an execution that has just been created or requeued from the
// running tasks. Its scheduled time cannot do that: caught-up, queued and backfilled
// occurrences get their executions long after it.
func (reg *Registry) MarkIfNew(e *storagev1.Execution) {
	if len(reg.cancels) > 0 &&
		(e.State == storagev1.ExecutionState_EXECUTION_STATE_UNSPECIFIED || e.State == storagev1.ExecutionState_EXECUTION_STATE_DEAD) {
		e.CreatedAfter = reg.Tx.Meta.Incarnation
	}
}

// CountCancelled counts e as done in the first task that cancels it, and returns that task
// or nil. The caller must then cancel e. It is for an execution between two states, so tasks that select by state leave e alone until
// it has been stored: one that has just woken from a sleep would pass for a retry.
func (reg *Registry) CountCancelled(e *storagev1.Execution) *storagev1.Task {
	return reg.countCancelled(e, false)
}

// CountStored is CountCancelled for an execution that was read from its row.
func (reg *Registry) CountStored(e *storagev1.Execution) *storagev1.Task {
	return reg.countCancelled(e, true)
}

func (reg *Registry) countCancelled(e *storagev1.Execution, isStored bool) *storagev1.Task {
	for _, t := range reg.cancels {
		if !t.DryRun && (isStored || !filters.DependsOnState(t.Filter.Selection)) && reg.Matches(t.Task, e) {
			t.SeenCount++
			t.DoneCount++
			t.changed = true
			return t.Task
		}
	}
	return nil
}

// NewMoveLog returns nil unless a task that cancels executions may run during an entry.
func (reg *Registry) NewMoveLog(s rows.State, e *storagev1.Entry) (l *MoveLog) {
	need := func(isDryRun bool) {
		if l == nil {
			l = &MoveLog{State: s}
		}
		l.forDryRun = l.forDryRun || isDryRun
	}
	for _, t := range reg.cancels {
		need(t.DryRun)
	}
	for _, c := range e.Commands {
		if c.GetStartTask().GetKind() == storagev1.TaskKind_TASK_KIND_CANCEL_EXECUTIONS {
			need(c.StartTask.DryRun)
		}
	}
	return l
}

// FollowMoves updates the tasks that cancel executions with what a command has changed. It
// calls CancelIfMatched with the key of each row that was written.
func (reg *Registry) FollowMoves(l *MoveLog, cancelIfMatched func(key []byte)) {
	// Cancelling changes rows too. The loop ends because a cancelled execution no longer
	// matches, and neither does one that is created in its place.
	for len(l.written)+len(l.removed) > 0 {
		written, removed := l.written, l.removed
		l.written, l.removed = nil, nil
		for _, t := range reg.cancels {
			if t.DryRun {
				reg.recount(t, written, removed)
			}
		}
		for _, r := range written {
			cancelIfMatched(r.Key)
		}
	}
	for _, t := range reg.cancels {
		if t.changed {
			t.changed = false
			reg.Put(t.Task)
		}
	}
}

// recount keeps a dry run's count equal to the number of matching executions behind its
// cursor, so that one which crosses the cursor is neither missed nor counted twice.
func (reg *Registry) recount(t *cancelTask, written, removed []rows.Row) {
	behindCursor := func(rows []rows.Row) (n uint64) {
		for _, r := range rows {
			if e, position := UnfinishedIn(r); e != nil && filters.HasScanned(t.Task, position) && reg.Matches(t.Task, e) {
				n++
			}
		}
		return n
	}
	if added, gone := behindCursor(written), behindCursor(removed); added != gone {
		// An execution may not have been counted if its job's labels have changed since.
		t.DoneCount = max(t.DoneCount+added, gone) - gone
		t.SeenCount, t.changed = max(t.SeenCount, t.DoneCount), true
	}
}

// cancelTasks caches the unfinished tasks that cancel executions. They are in id order,
// so that it does not depend on restarts which of two tasks counts an execution.
type cancelTasks []*cancelTask

type cancelTask struct {
	*storagev1.Task
	// changed means that the counts differ from those in the task's row.
	changed bool
}

func (ts cancelTasks) index(id string) int {
	i, _ := slices.BinarySearchFunc(ts, id, func(t *cancelTask, id string) int { return strings.Compare(t.Id, id) })
	return i
}

func (ts *cancelTasks) add(t *storagev1.Task) {
	*ts = slices.Insert(*ts, ts.index(t.Id), &cancelTask{Task: t})
}

// MoveLog is a State that records the writes and removals of rows that can hold an
// unfinished execution. It is in use only while a task cancels executions.
type MoveLog struct {
	rows.State
	written, removed []rows.Row
	// forDryRun is set if a dry run may need removed, which costs a read for each write.
	forDryRun bool
}

func mayHoldUnfinished(key []byte) bool {
	return key[0] == keys.KindJob || key[0] == keys.KindTimer || key[0] == keys.KindReady || key[0] == keys.KindLeased || key[0] == keys.KindHeld
}

func (l *MoveLog) Set(key, value []byte) {
	if mayHoldUnfinished(key) {
		l.recordOld(key)
		l.written = append(l.written, rows.Row{Key: bytes.Clone(key), Value: bytes.Clone(value)})
	}
	l.State.Set(key, value)
}

func (l *MoveLog) Delete(key []byte) {
	if mayHoldUnfinished(key) {
		l.recordOld(key)
	}
	l.State.Delete(key)
}

func (l *MoveLog) recordOld(key []byte) {
	if !l.forDryRun {
		return
	}
	if value, ok := l.Get(key); ok && isReadable(rows.Row{Key: key, Value: value}) {
		l.removed = append(l.removed, rows.Row{Key: bytes.Clone(key), Value: bytes.Clone(value)})
	}
}

// isReadable reports whether UnfinishedIn can decode r. A repair removes rows that it cannot, and no scan has counted those.
func isReadable(r rows.Row) (ok bool) {
	defer func() {
		p := recover()
		if _, isCorrupt := p.(keys.CorruptRow); p != nil && !isCorrupt {
			panic(p)
		}
	}()
	UnfinishedIn(r)
	return true
}

// UnfinishedIn returns the unfinished execution that a row holds, or nil. position is
// the key at which a task's scan finds that execution.
func UnfinishedIn(r rows.Row) (e *storagev1.Execution, position []byte) {
	switch r.Key[0] {
	case keys.KindJob:
		return search.PausedOneShot(rows.PeekJob(r.Key, r.Value)), r.Key
	case keys.KindTimer:
		switch t, _ := keys.ParseTimer(r.Key); t.Kind {
		case keys.TimerOneShot:
			return rows.DecodeNamed(r.Key, r.Value, &t.ID), keys.Job(t.ID.Tenant, t.ID.JobID)
		case keys.TimerRetry:
			return rows.DecodeNamed(r.Key, r.Value, &t.ID), keys.OfExecution(keys.KindRetrying, &t.ID)
		default:
			return nil, nil
		}
	default:
		return rows.PeekLive(r.Key, r.Value), r.Key
	}
}
