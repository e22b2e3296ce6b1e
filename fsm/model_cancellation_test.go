package fsm

import (
	"fmt"

	"github.com/carillon-scheduler/carillon/fsm/result"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// This part of the model has the handlers that clean up after a cancellation. Children have no cleanup timeout here, because the order in
// which they and their parents end within one advance is unspecified; TestDurableStepsInRandomLogs has those.

const entryCancellation = storagev1.JournalKind_JOURNAL_KIND_CANCELLATION

type modelCleanup struct {
	deadline int64
	// lease is the one during which it began, or nil. The children from before order are cancelled.
	lease *modelLease
	order uint64
	// interrupted has the names of the first interruption.
	interrupted []string
}

func (m *modelTest) isOverdue(e *modelExecution) bool {
	return e.cleanup != nil && m.now >= e.cleanup.deadline
}

// cancelGently is stop for a cancellation that allows a cleanup.
func (m *modelTest) cancelGently(e *modelExecution) {
	j := m.journalOf(e)
	switch {
	case !e.isLive(), e.cancel, m.isOverdue(e), e.cleanupTimeout == 0, !e.hasStarted, !j.exists && e.state != "leased":
		e.stop()
	case e.cleanup == nil:
		m.reached["cleanup of "+e.state]++
		e.cleanup, e.base, e.lost = &modelCleanup{deadline: m.now + e.cleanupTimeout, order: m.next()}, e.attempt, 0
		v := entryView{kind: entryCancellation, state: "done", deadline: e.cleanup.deadline}
		j.entries = append(j.entries, &modelEntry{entryView: v})
		if e.state == "leased" {
			e.cleanup.lease, e.base = e.lease, e.attempt-1
		} else if e.state == "retrying" && e.readyAt > m.now {
			e.readyAt, e.awaited = m.now, nil
		}
	}
}

// interrupt records which calls a cancellation interrupts. Only the first such write counts.
func (m *modelTest) interrupt(e *modelExecution) {
	names := []string{fmt.Sprint("call ", e.attempt)}
	w := &storagev1.JournalWrite{ExecutionId: e.id.String(), Fencing: e.lease.fencing, Interrupted: names}
	cmd := &storagev1.Command{JournalWrites: &storagev1.JournalWrites{Items: []*storagev1.JournalWrite{w}}}
	if m.journalOf(e).isLost {
		m.expect(result.FailedPrecondition, cmd)
		return
	}
	stored := m.must(cmd).Items[0].Entry.Interrupted
	if e.cleanup.interrupted == nil {
		e.cleanup.interrupted, e.cleanup.order = names, m.next()
		m.noteProgress(e)
		m.reached["interruption"]++
		m.settle() // the children that were started meanwhile are cancelled
	}
	expectEqual(m, "interrupted call", stored[0], e.cleanup.interrupted[0])
}

func (m *modelTest) forceCancel(e *modelExecution) {
	m.must(&storagev1.Command{CancelExecution: &storagev1.CancelExecution{ExecutionId: e.id.String(), Hint: m.hint(e), SkipCleanup: true}})
	e.stop()
	if e.cleanup != nil {
		m.reached["cleanup skipped"]++
	}
}

// retryCleanup is retry for an execution that is cleaning up.
func (m *modelTest) retryCleanup(e *modelExecution, delay int64) {
	isSpent := e.attempt-e.base >= e.lease.maxAttempts
	if isSpent && len(m.journalOf(e).entries) == 1 && e.cleanup.interrupted == nil || e.maxLost > 0 && e.lost >= e.maxLost {
		e.state = "cancelled"
		return
	}
	if isSpent {
		delay = max(delay, 1000)
	}
	m.reached["cleanup retried"]++
	e.state, e.readyAt = "retrying", m.now+delay
	m.limitCleanup(e)
}

// limitCleanup corrects the state of an execution whose attempt has just ended, if it is cleaning up.
func (m *modelTest) limitCleanup(e *modelExecution) {
	switch c := e.cleanup; {
	case c == nil:
	case !e.isLive(), m.isOverdue(e):
		e.state, e.result, e.reason = "cancelled", "", 0
	case e.state != "retrying":
	case c.lease == e.lease, e.readyAt <= m.now:
		e.state = "ready"
	default:
		e.readyAt = min(e.readyAt, c.deadline)
	}
}

// followOverdueCleanups ends the cleanups that were admitted after their deadline and before its timer. The model does not track which
// of its ready executions have been.
func (m *modelTest) followOverdueCleanups() {
	for _, e := range m.executionsIn("ready") {
		if m.isOverdue(e) && state(m.find(e).State) == "cancelled" {
			e.state = "cancelled"
		}
	}
}

// hasCancelledChild reports whether the cleanup of e began after it had started a child.
func (e *modelExecution) hasCancelledChild(child *modelJob) bool {
	return e.cleanup != nil && child.startOrder < e.cleanup.order
}
