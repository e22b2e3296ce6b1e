package fsm

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// settle draws the consequences of a command for children, sequences and runs. The model has no wakes: it examines them all, until none ends.
func (m *modelTest) settle() {
	for again := true; again; {
		again = m.hasChildren && m.settleChildren()
		for i := range m.sequences {
			m.settleSequence(&m.sequences[i])
		}
		for _, e := range m.executions {
			if len(e.steps) > 0 && !m.quarantined {
				wasLive := e.isLive()
				m.settleRun(e)
				again = again || wasLive && !e.isLive()
			}
		}
	}
}

func (m *modelTest) settleRun(run *modelExecution) {
	if run.state == "ready" && !run.isHeld() {
		m.resumeRun(run)
		run.state = "running"
		if run.limit, run.needsCleanup = (modelRunLimit{}), run.progress != nil; run.runTimeout > 0 {
			run.limit.deadline = m.now + run.runTimeout
		}
		for _, s := range run.steps[len(run.progress):] {
			run.progress = append(run.progress, &modelStep{Step: s, run: run, state: "pending"})
		}
	}
	if run.isStopped() {
		m.stopSteps(run)
		return
	}
	for range run.progress { // no chain of steps is longer
		for _, s := range run.progress {
			m.settleStep(s)
		}
	}
	if slices.ContainsFunc(run.progress, (*modelStep).isUnfinished) {
		return
	}
	if slices.ContainsFunc(run.progress, func(s *modelStep) bool { return s.state == "failed" }) {
		run.die(storagev1.DeadReason_DEAD_REASON_FAILED)
		return
	}
	for _, s := range run.progress {
		if s.state == "succeeded" {
			run.state, run.result = "succeeded", s.result()
		}
	}
}

// isStopped reports whether a run may start no steps.
func (e *modelExecution) isStopped() bool {
	return e.state != "running" || e.cancel || e.limit.timedOut
}

// items returns the executions of a run's steps.
func (e *modelExecution) items() (all []*modelExecution) {
	for _, s := range e.progress {
		all = append(all, s.items...)
	}
	return all
}

// stopSteps cancels the steps of a stopped run that are not leased. A cancelled run ends with its last lease.
func (m *modelTest) stopSteps(run *modelExecution) {
	for _, e := range run.items() {
		switch {
		case e.state == "leased":
			m.reached["lease in a cancelled run"]++
		case run.state == "purged":
			e.state = "purged"
		case e.mustStop():
			e.stop()
		}
	}
	if run.isCleaningUp() {
		m.cleanUp(run)
	}
	if run.state == "running" && !slices.ContainsFunc(run.items(), (*modelExecution).isLive) {
		if run.state = "cancelled"; !run.cancel {
			run.die(storagev1.DeadReason_DEAD_REASON_FAILED)
		}
	}
}

func (m *modelTest) settleStep(s *modelStep) {
	if s.state == "pending" && s.mayBegin() {
		switch inputs, ok := s.readInputs(); {
		case !s.meetsCondition():
			s.state = "skipped"
		case !ok:
			m.reached["invalid input"]++
			s.state = "failed"
		default:
			s.state, s.inputs = "running", inputs
		}
	}
	if s.state != "running" {
		return
	}
	for len(s.retries) > 0 || len(s.items) < len(s.inputs) {
		if s.active() == int(cmp.Or(s.Parallelism, 100)) {
			m.reached["parallelism"]++
			return
		}
		m.startItem(s)
	}
	if s.count("succeeded") == len(s.inputs) {
		s.state = "succeeded"
	} else if s.active() == 0 {
		s.state = "failed"
	}
}

// startItem starts a failed item again under its id, or else the next new one.
func (m *modelTest) startItem(s *modelStep) {
	if len(s.retries) > 0 {
		s.retries[0].revive()
		m.forgetFailedStep(s.retries[0])
		s.configure(s.retries[0], slices.Index(s.items, s.retries[0]))
		s.retries = s.retries[1:]
		return
	}
	id := keys.RunIdentity(s.run.id)
	if id.Discriminator += fmt.Sprintf(".%s.%d", s.Name, s.generation); s.ForEach != "" {
		id.Discriminator += fmt.Sprintf(".%05d", len(s.items))
	}
	e := m.add(s.run.job, id)
	s.configure(e, len(s.items))
	s.items = append(s.items, e)
}

// configure gives the execution of an item the current settings of its run.
func (s *modelStep) configure(e *modelExecution, item int) {
	inputs, _ := s.readInputs()
	e.modelSettings, e.run = s.run.modelSettings, s.run
	e.steps, e.startDeadline, e.payload = nil, 0, inputs[item]
	if s.Retry != nil {
		e.maxAttempts, e.maxLost, e.maxElapsed, e.followsQueue = s.Retry.MaxAttempts, 0, 0, false
	}
	e.cleansUp = s.When == whenCleanup
	e.atMostOnce = e.atMostOnce || s.AtMostOnce
}

// resumeRun applies a requeue. Failed items are retried, the descendants of failed steps start over, and other successes stay.
func (m *modelTest) resumeRun(run *modelExecution) {
	descendants := slices.DeleteFunc(slices.Clone(run.progress), func(s *modelStep) bool {
		return !s.hasFailedAncestor() && (s.When != whenCleanup || !s.hasAncestor((*modelStep).isUnfinished))
	})
	for _, s := range run.progress {
		switch {
		case s.state == "pending": // after a restore, it keeps the ids that it had in the old cluster
		case slices.Contains(descendants, s), s.state == "failed" && len(s.items) == 0:
			for _, e := range s.items {
				m.reached["new generation"]++
				e.state = "purged"
			}
			*s = modelStep{Step: s.Step, run: run, state: "pending", generation: s.generation + 1}
		case s.state == "failed", s.state == "running":
			s.state, s.retries = "running", slices.DeleteFunc(slices.Clone(s.items), func(e *modelExecution) bool { return e.state == "succeeded" })
			m.reached["success kept by a requeue"] += s.count("succeeded")
		}
	}
}

// stepView is what the model predicts about a step.
type stepView struct {
	state                            string
	items, active, succeeded, failed int
}

func (s *modelStep) view() stepView {
	v := stepView{s.state, len(s.inputs), s.active(), s.count("succeeded"), s.failed()}
	switch {
	case !s.isUnfinished() || s.run.isLive() && (!s.run.isCleaningUp() || s.delaysCleanup()):
	case v.items > 0 && v.succeeded == v.items:
		v.state = "succeeded"
	case s.run.state != "dead":
		v.state = "cancelled"
	case v.failed > 0:
		v.state = "failed"
	case s.run.limit.timedOut:
		v.state = "cancelled"
	}
	return v
}

// checkRun compares the progress and the items of a run that has started.
func (m *modelTest) checkRun(run *modelExecution) {
	m.reached["run "+run.state]++
	name, v := showIdent(run.id), query.ReadRun(m.s, m.find(run))
	if v == nil {
		m.t.Fatalf("run %s has no progress", name)
	}
	for i, s := range run.progress {
		p := v.Steps[i]
		got := stepView{strings.ToLower(strings.TrimPrefix(p.State.String(), "STEP_STATE_")), int(p.Items), len(p.Live), int(p.Succeeded), int(p.Failed)}
		expectEqual(m, "step "+s.Name+" of "+name, got, s.view())
	}
	rows, _ := query.ListItems(m.s, v, query.ItemFilter{}, nil, bound.MaxBatch)
	expectEqual(m, "items of "+name, len(rows), len(run.items()))
	for i, e := range run.items() {
		expectEqual(m, "item of "+name, keys.IdentityOf(rows[i]), e.id)
		expectEqual(m, e.id.Discriminator+" of "+name, m.viewOfRow(rows[i]), e.view())
	}
}
