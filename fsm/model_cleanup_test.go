package fsm

import (
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// modelRunLimit is what a run has for its timeout and its cleanup. A requeue resets it.
type modelRunLimit struct {
	deadline, renewUntil   int64
	timedOut, skipsCleanup bool
}

// isCleaningUp reports whether a stopped run may run cleanup steps.
func (e *modelExecution) isCleaningUp() bool {
	return e.state == "running" && e.isStopped() && e.needsCleanup && !e.limit.skipsCleanup && e.job.state != "deleted" &&
		slices.ContainsFunc(e.steps, func(s *storagev1.Step) bool { return s.When == whenCleanup })
}

// mustStop reports whether e is a step that its run no longer wants, or an orphan.
func (e *modelExecution) mustStop() bool {
	return e.run != nil && e.run.isStopped() && !(e.cleansUp && e.run.isCleaningUp()) || e.job.isOrphan()
}

// delaysCleanup reports whether the cleanup steps after s have to wait for it in a stopped run.
func (s *modelStep) delaysCleanup() bool {
	return s.active() > 0 || s.When == whenCleanup && s.isUnfinished()
}

func (s *modelStep) hasAncestor(matches func(*modelStep) bool) bool {
	return slices.ContainsFunc(ancestorsOf(s.run.steps, s.Step), func(a *storagev1.Step) bool { return matches(s.sibling(a.Name)) })
}

// mayBegin reports whether the ancestors of s have finished or stopped.
func (s *modelStep) mayBegin() bool {
	if s.run.isStopped() {
		return !s.hasAncestor((*modelStep).delaysCleanup)
	}
	return !s.hasAncestor((*modelStep).isUnfinished)
}

func (m *modelTest) cleanUp(run *modelExecution) {
	m.reached["cleanup"]++
	for _, s := range run.progress {
		if s.state == "running" && s.count("succeeded") == len(s.inputs) {
			s.state = "succeeded"
		}
	}
	for range run.progress {
		for _, s := range run.progress {
			if s.When == whenCleanup {
				m.settleStep(s)
			}
		}
	}
}

func (m *modelTest) cancelWithoutCleanup(run *modelExecution) {
	m.must(&storagev1.Command{CancelExecution: &storagev1.CancelExecution{ExecutionId: run.id.String(), Hint: m.hint(run), SkipCleanup: true}})
	run.stop()
	m.skipCleanup(run)
}

func (m *modelTest) skipCleanup(run *modelExecution) {
	if run.isCleaningUp() || run.limit.renewUntil == 0 {
		run.limit.renewUntil = m.now + bound.MinuteMS
	}
	run.limit.skipsCleanup = true
}

// fireRunDeadlines fires the deadlines that have passed ahead of the other timers, whose order would otherwise matter.
func (m *modelTest) fireRunDeadlines() {
	for _, run := range m.executionsIn("running") {
		l := &run.limit
		if l.deadline == 0 || l.deadline > m.now {
			continue
		}
		timer := keys.ExecutionTimer(l.deadline, keys.TimerWake, new(keys.RunIdentity(run.id)))
		m.must(&storagev1.Command{Advance: &storagev1.Advance{Timers: [][]byte{timer}}})
		if m.settleRun(run); run.state != "running" { // a wake that a quarantine has deferred comes first
			m.settle()
			continue
		}
		if m.reached["run timeout"]++; l.timedOut {
			m.skipCleanup(run)
		} else {
			l.timedOut, l.renewUntil = true, m.now+bound.MinuteMS
		}
		if l.deadline = 0; run.isCleaningUp() {
			l.deadline = m.now + 5*bound.MinuteMS
		}
		m.settle()
	}
}
