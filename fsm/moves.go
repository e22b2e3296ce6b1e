package fsm

import (
	"bytes"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// moveLog is a State that records the writes and removals of rows that can hold an
// unfinished execution. It is in use only while a task cancels executions.
type moveLog struct {
	State
	written, removed []row
	// forDryRun is set if a dry run may need removed, which costs a read for each write.
	forDryRun bool
}

// newMoveLog returns nil unless a task that cancels executions may run during an entry.
func (m *Machine) newMoveLog(s State, e *storagev1.Entry) (l *moveLog) {
	need := func(isDryRun bool) {
		if l == nil {
			l = &moveLog{State: s}
		}
		l.forDryRun = l.forDryRun || isDryRun
	}
	for _, t := range m.cancels {
		need(t.DryRun)
	}
	for _, c := range e.Commands {
		if c.GetStartTask().GetKind() == storagev1.TaskKind_TASK_KIND_CANCEL_EXECUTIONS {
			need(c.StartTask.DryRun)
		}
	}
	return l
}

func mayHoldUnfinished(key []byte) bool {
	return key[0] == KindJob || key[0] == KindTimer || key[0] == KindReady || key[0] == KindLeased || key[0] == KindHeld
}

func (l *moveLog) Set(key, value []byte) {
	if mayHoldUnfinished(key) {
		l.recordOld(key)
		l.written = append(l.written, row{bytes.Clone(key), bytes.Clone(value)})
	}
	l.State.Set(key, value)
}

func (l *moveLog) Delete(key []byte) {
	if mayHoldUnfinished(key) {
		l.recordOld(key)
	}
	l.State.Delete(key)
}

func (l *moveLog) recordOld(key []byte) {
	if !l.forDryRun {
		return
	}
	if value, ok := l.Get(key); ok {
		l.removed = append(l.removed, row{bytes.Clone(key), bytes.Clone(value)})
	}
}

// followMoves updates the tasks that cancel executions with what a command has changed.
func (a *apply) followMoves(l *moveLog) {
	// Cancelling changes rows too. The loop ends because a cancelled execution no longer
	// matches, and neither does one that is created in its place.
	for len(l.written)+len(l.removed) > 0 {
		written, removed := l.written, l.removed
		l.written, l.removed = nil, nil
		for _, t := range a.m.cancels {
			if t.DryRun {
				a.recount(t, written, removed)
			}
		}
		for _, r := range written {
			a.cancelIfMatched(r.key)
		}
	}
	for _, t := range a.m.cancels {
		if t.changed {
			t.changed = false
			a.putTask(t.Task)
		}
	}
}

// cancelIfMatched cancels the execution that is now stored at key, if a task matches it.
func (a *apply) cancelIfMatched(key []byte) {
	value, ok := a.s.Get(key)
	if !ok {
		return
	}
	if e, _ := unfinishedIn(row{key, value}); e != nil {
		if t := a.countForTask(e); t != nil {
			a.cancelUnfinished(key, e, t.Reason)
		}
	}
}

// recount keeps a dry run's count equal to the number of matching executions behind its
// cursor, so that one which crosses the cursor is neither missed nor counted twice.
func (a *apply) recount(t *cancelTask, written, removed []row) {
	behindCursor := func(rows []row) (n uint64) {
		for _, r := range rows {
			if e, position := unfinishedIn(r); e != nil && hasScanned(t.Task, position) && a.matchesTask(t.Task, e) {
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

// hasScanned reports whether a key is behind the cursor of a task that cancels
// executions.
func hasScanned(t *storagev1.Task, key []byte) bool {
	if key[0] == t.Cursor[0] {
		return bytes.Compare(key, t.Cursor) < 0
	}
	return bytes.IndexByte(cancelOrder, key[0]) < bytes.IndexByte(cancelOrder, t.Cursor[0])
}

// unfinishedIn returns the unfinished execution that a row holds, or nil. position is
// the key at which a task's scan finds that execution.
func unfinishedIn(r row) (e *storagev1.Execution, position []byte) {
	switch r.key[0] {
	case KindJob:
		return pausedOneShot(decodeJobRow(r.key, r.value)), r.key
	case KindTimer:
		switch t, _ := parseTimerKey(r.key); t.kind {
		case TimerOneShot:
			return decodeNamed(r.key, r.value, &t.id), JobKey(t.id.Tenant, t.id.JobID)
		case TimerRetry:
			return decodeNamed(r.key, r.value, &t.id), identKey(KindRetrying, &t.id)
		default:
			return nil, nil
		}
	default:
		return peekLive(r.key, r.value), r.key
	}
}
