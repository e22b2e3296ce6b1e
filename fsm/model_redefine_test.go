package fsm

import (
	"fmt"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// updatableDeadLetter returns the execution of a one-shot job, if that is a dead letter and the level lets the job change.
func (m *modelTest) updatableDeadLetter(j *modelJob) *modelExecution {
	if e := m.execution(j.ownExecution()); j.oneShot && m.level >= bound.RedefineLevel && e != nil && e.state == "dead" {
		return e
	}
	return nil
}

// repairDeadLetter may change the job of a dead letter, and then requeues it with the options of RedefineLevel.
func (m *modelTest) repairDeadLetter(e *modelExecution) {
	if j := e.job; j.state != "deleted" && (!j.oneShot || m.updatableDeadLetter(j) == e) && !m.oneIn(4) {
		j.payload, e.isUpdated = fmt.Sprint(m.next()), j.oneShot
		if len(j.steps) > 0 && !m.oneIn(3) {
			j.steps = m.drawSteps()
		}
		m.must(&storagev1.Command{UpdateJob: &storagev1.UpdateJob{Tenant: "t", JobId: j.id, Fields: []string{"payload", "steps"}, Template: j.template()}})
	}
	order := &storagev1.DeadLetterOrder{UseCurrentDefinition: !m.oneIn(4), RepeatSteps: choose(m, nil, nil, nil, []string{"a"}, []string{"ab"})}
	m.drawDecisions(e, order)
	m.expect(okIf(m.requeuedWith(e, order)), requeueWith(e.id.String(), order))
}

// planRepair returns the function that gives a dead letter the settings and the progress that it is requeued with, or false if the
// order is refused.
func (m *modelTest) planRepair(e *modelExecution, order *storagev1.DeadLetterOrder) (apply func(), ok bool) {
	next, repeat := &modelExecution{modelSettings: e.modelSettings}, order.GetRepeatSteps()
	if e.isUpdated || order.GetUseCurrentDefinition() {
		if own := m.execution(e.job.ownExecution()); e.job.oneShot && own != nil && (own.state == "leased" || own.state == "purged") {
			return nil, false
		}
		next.modelSettings = e.job.modelSettings
	} else if repeat == nil {
		carryProgress(e, next, nil)
		return func() {}, m.decidesEnough(e, next, order)
	}
	isUnknown := func(name string) bool { return !hasStep(e.steps, name) && !hasStep(next.steps, name) }
	if (len(e.steps) > 0) != (len(next.steps) > 0) || slices.ContainsFunc(repeat, isUnknown) {
		return nil, false
	}
	dropped, ok := carryProgress(e, next, repeat)
	ok = ok && m.decidesEnough(e, next, order)
	return func() {
		for _, s := range dropped {
			for _, item := range s.items {
				item.state = "purged"
			}
			if !hasStep(next.steps, s.Name) {
				e.firstGeneration = max(e.firstGeneration, s.generation+1)
			}
		}
		for _, s := range next.progress {
			s.run = e
			m.reached["run redefined"]++
		}
		e.modelSettings, e.progress, e.isUpdated = next.modelSettings, next.progress, false
	}, ok
}

func hasStep(steps []*storagev1.Step, name string) bool {
	return slices.ContainsFunc(steps, func(s *storagev1.Step) bool { return s.Name == name })
}

func (s *modelStep) isRepeated(names []string) bool {
	return slices.ContainsFunc(append(ancestorsOf(s.run.steps, s.Step), s.Step), func(a *storagev1.Step) bool { return slices.Contains(names, a.Name) })
}

func (s *modelStep) awaitsAncestor() bool {
	return slices.ContainsFunc(ancestorsOf(s.run.steps, s.Step), func(a *storagev1.Step) bool {
		return s.sibling(a.Name).state != "succeeded" && s.sibling(a.Name).state != "skipped"
	})
}

// carryProgress fills next.progress from that of run, and returns the old steps that it drops. ok is false if that loses a success
// which the operator has not given up.
func carryProgress(run, next *modelExecution, repeat []string) (dropped []*modelStep, ok bool) {
	if run.progress == nil {
		return nil, true
	}
	for _, s := range next.steps {
		next.progress = append(next.progress, &modelStep{Step: s, run: next, state: "pending", generation: run.firstGeneration})
	}
	isRepeated := func(old *modelStep) bool {
		return old.isRepeated(repeat) || hasStep(next.steps, old.Name) && next.progress[0].sibling(old.Name).isRepeated(repeat)
	}
	mayDrop := func(old *modelStep) bool {
		return isRepeated(old) || old.awaitsAncestor() || old.state == "failed" && len(old.items) == 0
	}
	dropped = slices.Clone(run.progress)
	for range next.progress { // a step is kept only after its ancestors
		dropped = slices.DeleteFunc(dropped, func(old *modelStep) bool {
			if !hasStep(next.steps, old.Name) {
				return false
			}
			s := next.progress[0].sibling(old.Name)
			s.generation = old.generation + 1
			isKept := old.state == "pending" && !isRepeated(old) ||
				!mayDrop(old) && !s.awaitsAncestor() && s.ForEach == old.ForEach && slices.Equal(s.PayloadFrom, old.PayloadFrom) &&
					(old.state == "succeeded" || s.meetsCondition() == (old.state != "skipped"))
			if isKept {
				s.state, s.generation, s.inputs, s.items = old.state, old.generation, old.inputs, old.items
			}
			return isKept
		})
	}
	return dropped, !slices.ContainsFunc(dropped, func(old *modelStep) bool { return old.count("succeeded") > 0 && !mayDrop(old) })
}

// drawDecisions may add steps to keep, and the permission to detach a child.
func (m *modelTest) drawDecisions(e *modelExecution, order *storagev1.DeadLetterOrder) {
	if m.level < bound.SafeDefaultsLevel {
		return
	}
	order.Detach = m.oneIn(2)
	for _, s := range e.progress {
		if mayBeKept := !s.awaitsAncestor() && !s.isRepeated(order.RepeatSteps); mayBeKept != m.oneIn(8) {
			order.KeepSteps = append(order.KeepSteps, s.Name)
		}
	}
}

// decidesEnough reports whether an order names the steps of run that a compensation or a new payload has made doubtful. next has the
// progress after the requeue.
func (m *modelTest) decidesEnough(run, next *modelExecution, order *storagev1.DeadLetterOrder) bool {
	if m.level < bound.SafeDefaultsLevel {
		return true
	}
	keep, repeat := order.GetKeepSteps(), order.GetRepeatSteps()
	isDecided := func(s *modelStep) bool {
		return slices.ContainsFunc(run.progress, func(named *modelStep) bool {
			covers := named.count("succeeded") > 0 && !named.awaitsAncestor() && named.hasAncestor(func(a *modelStep) bool { return a == s })
			return slices.Contains(slices.Concat(keep, repeat), named.Name) && (named == s || covers)
		})
	}
	isDoubtful := func(s *modelStep) bool {
		return s.count("succeeded") > 0 && !s.awaitsAncestor() && !s.isRepeated(repeat) && !isDecided(s)
	}
	for _, s := range run.progress {
		after := &modelStep{Step: s.Step}
		if hasStep(next.steps, s.Name) {
			after = next.progress[0].sibling(s.Name)
		}
		followsRepeated := s.hasAncestor(func(a *modelStep) bool { return slices.Contains(repeat, a.Name) })
		compensates := s.When >= whenFailed && len(s.items) > 0 && (s.awaitsAncestor() || followsRepeated)
		switch {
		case slices.Contains(keep, s.Name) && s.count("succeeded") > 0 && after.count("succeeded") == 0:
			return false
		case compensates && (s.hasAncestor(isDoubtful) || !s.hasAncestor(isDecided)):
			m.reached["compensated run refused"]++
			return false
		case after.state == "succeeded" && !isDecided(s) && s.ownPayload() != after.ownPayload():
			return false
		}
	}
	return true
}

// ownPayload returns the payload that s gets from its definition.
func (s *modelStep) ownPayload() string {
	if s.HasPayload || s.ForEach != "" || len(s.PayloadFrom) > 0 {
		return string(s.Payload)
	}
	return s.run.payload
}
