package events

import (
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

type endedAttempt struct {
	execution *storagev1.Execution
	attempt   *storagev1.Attempt
	dueMS     int64
}

// NoteAttemptEnded lets the next event of e carry what the figures per task need to know of an attempt. The type of that event then says
// what became of the execution.
func (l *Log) NoteAttemptEnded(e *storagev1.Execution, at *storagev1.Attempt, dueMS int64) {
	if l.Tx.Meta.Level >= bound.FiguresLevel && at.Outcome != storagev1.Outcome_OUTCOME_RELEASED {
		l.ended = endedAttempt{e, at, dueMS}
	}
}

func (l *Log) reportEnded(ev *storagev1.Event) {
	at, task := l.ended.attempt, rows.TaskNameOf(l.ended.execution)
	ev.Ended, ev.RunMs, ev.WaitMs = at.Outcome, max(at.EndedMs-at.StartedMs, 0), max(at.StartedMs-l.ended.dueMS, 0)
	ev.TaskKind = uint32(task.Kind)
	if task.Kind.IsProtected() { // the other names follow from the event
		ev.Task = task.Name
	}
	l.ended = endedAttempt{}
}

// skipUncounted moves the position of the figures to an offset below which the log is about to be trimmed, and records what they miss.
func (l *Log) skipUncounted(offset uint64) {
	m := l.Tx.Meta
	if m.Level < bound.FiguresLevel || offset <= m.FiguresOffset {
		return
	}
	rows.NoteFiguresMissing(m, l.eventTime(max(m.FiguresOffset, m.EventTrimmed)), m.EventTrimmedMs)
	m.FiguresOffset = offset
	if offset >= m.FiguresBatchEnd {
		m.FiguresBatchEnd, m.FiguresCursor = 0, nil
	}
}
