package fsm

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// moveAndReturn takes a recurring job to another queue and back. Exactly its unstarted executions must follow, with their steps.
func (m *modelTest) moveAndReturn(j *modelJob) {
	live := slices.DeleteFunc(slices.Clone(m.executions), func(e *modelExecution) bool { return e.job != j || !e.isLive() })
	if j.oneShot || len(live) == 0 {
		return
	}
	for _, queue := range []string{"other", "q"} {
		if m.oneIn(2) {
			m.m.tx.Searched = bound.MaxFindRows // as if earlier commands had filled the entry, so that a task is needed
		}
		change := changeOfQueue(queue)
		change.UpdateJob.JobId = j.id
		m.must(change)
		for _, task := range unfinishedMoves(m.s) {
			m.finishTask(task)
		}
		for _, e := range live {
			want := "q"
			if cmp.Or(e.run, e).isUnstarted() {
				want = queue
			}
			expectEqual(m, "queue of "+showIdent(e.id), m.find(e).Template.Queue, want)
		}
	}
}

// isUnclaimedRun reports whether e is a run that counts as unstarted although it has begun.
func (e *modelExecution) isUnclaimedRun() bool {
	return !e.isStopped() && !e.hasStarted && !e.wasResumed &&
		!slices.ContainsFunc(e.items(), func(item *modelExecution) bool { return !item.isLive() })
}

// correctWorkflow redefines a new workflow soon after it is due, which random actions seldom do.
func (m *modelTest) correctWorkflow() {
	j := m.drawJob(fmt.Sprint("w", m.next()), true)
	j.at, j.steps = m.now, m.drawSteps()
	if m.createJob(j); m.jobs[j.id] == nil {
		return // the create has missed its deadline
	}
	m.advance()
	for range 2 {
		m.check(m.t)
		m.redefine(j)
	}
}

// updateUnclaimedRun fits an unclaimed run to its new settings. Only the steps that still come first keep their executions.
func (m *modelTest) updateUnclaimedRun(run *modelExecution) {
	m.reached["unclaimed run changed"]++
	if run.runTimeout == 0 { // the model's updates keep or remove a timeout
		run.limit.deadline = 0
	}
	kept := map[string]*modelStep{}
	for _, s := range run.progress {
		staysFirst := slices.ContainsFunc(run.steps, func(step *storagev1.Step) bool { return step.Name == s.Name && len(step.After) == 0 })
		if staysFirst || len(s.items) == 0 {
			kept[s.Name] = s
		} else {
			run.firstGeneration = max(run.firstGeneration, s.generation+1)
			delete(m.journals, s.items[0].id)
		}
	}
	m.executions = slices.DeleteFunc(m.executions, func(e *modelExecution) bool { return e.run == run })
	if run.progress = nil; len(run.steps) == 0 {
		run.state, run.firstGeneration = "ready", 0
	}
	for _, step := range run.steps {
		s := &modelStep{Step: step, run: run, state: "pending", generation: run.firstGeneration}
		if was := kept[step.Name]; was != nil {
			s.generation = was.generation
		}
		run.progress = append(run.progress, s)
	}
}
