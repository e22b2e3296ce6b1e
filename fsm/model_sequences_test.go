package fsm

import (
	"cmp"
	"fmt"
	"slices"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// modelSequence lists the jobs that have a position in a sequence, head first.
type modelSequence struct{ jobs []*modelJob }

// createInSequence creates a batch of jobs in one sequence. If one of them is refused, so are the later ones.
func (m *modelTest) createInSequence() {
	n := choose(m, 0, 0, 0, 1, 2)
	tag, key := [...]string{"s", "s", "z"}[n], [...]string{"k", "k2", "k"}[n]
	var batch storagev1.CreateJobs
	var refusedFields []string
	refused := ""
	for range 1 + m.intN(3) {
		j := m.drawJob(fmt.Sprintf("{%s}%d-%d", tag, m.intN(10), m.next()), true) // ids do not sort in the order of acceptance
		j.sequence, j.continues, j.startDeadline = &m.sequences[n], m.oneIn(2), m.drawStartDeadline()
		if !m.oneIn(3) {
			j.at, j.steps = m.now, nil
		}
		c := j.definition()
		c.Template.Priority, c.Template.Sequence = uint32(m.intN(10)), &storagev1.Sequence{Key: key, ContinueOnFailure: j.continues}
		switch {
		case refused != "":
			refused = "sequence_key"
		case m.oneIn(10):
			refused, c.CreateBeforeMs = "create_before", m.now
		default:
			m.register(j)
			j.sequence.jobs = append(j.sequence.jobs, j)
		}
		batch.Items, refusedFields = append(batch.Items, c), append(refusedFields, refused)
	}
	for i, item := range m.apply(&storagev1.Command{CreateJobs: &batch}).Items {
		if expectEqual(m, "result of the create", codeOf(item.Refusal), okIf(refusedFields[i] == "")); item.Refusal != nil {
			expectEqual(m, "refused field", item.Refusal.Field, refusedFields[i])
		}
	}
}

// holdsPosition reports whether e is a dead letter that its sequence waits for.
func (e *modelExecution) holdsPosition() bool {
	j := e.job
	return e.state == "dead" && j.sequence != nil && j.state != "deleted" && (!j.continues || e.reason == storagev1.DeadReason_DEAD_REASON_RESTORED)
}

// settleSequence removes the jobs that have finished, and blocks those that are due unless they are first.
func (m *modelTest) settleSequence(s *modelSequence) {
	s.jobs = slices.DeleteFunc(s.jobs, func(j *modelJob) bool {
		e := m.execution(j.ownExecution())
		return !j.waiting && !e.isLive() && !e.holdsPosition()
	})
	for i, j := range s.jobs {
		switch e := m.execution(j.ownExecution()); {
		case j.waiting, m.quarantined:
		case i > 0 && e.state == "ready" && !e.isHeld():
			e.state = "blocked"
		case i == 0 && e.state == "blocked":
			m.reached["follower started"]++
			e.state = "ready"
			if !e.isHeld() && m.expireIfLate(e) {
				m.settleSequence(s)
				return
			}
		}
	}
}

// orderRequeue moves the dead letters of sequences to the end of a task's list, oldest first, and notes those that it selects.
func (m *modelTest) orderRequeue(dead []*modelExecution, reason storagev1.DeadReason) {
	m.requeueing = map[*modelJob]uint64{}
	for _, e := range dead {
		if e.job.sequence != nil && (reason == 0 || e.reason == reason) {
			m.requeueing[e.job] = e.job.inc
		}
	}
	slices.SortStableFunc(dead, func(a, b *modelExecution) int { return cmp.Compare(m.requeueing[a.job], m.requeueing[b.job]) })
}

// rejoin puts a requeued job at the end of its sequence, unless it has kept its position or is requeued with a later dead head.
func (m *modelTest) rejoin(j *modelJob) {
	if slices.Contains(j.sequence.jobs, j) {
		m.reached["requeue in position"]++
		return
	}
	next := slices.IndexFunc(j.sequence.jobs, func(other *modelJob) bool { return cmp.Or(other.movedTo, other.inc) > j.inc })
	if next >= 0 && m.requeueing[j.sequence.jobs[next]] > j.inc {
		j.sequence.jobs, j.movedTo = slices.Insert(j.sequence.jobs, next, j), 0
		return
	}
	m.reached["requeue at the tail"]++
	m.incarnation++ // positions come from this counter
	j.movedTo = m.incarnation
	j.sequence.jobs = append(j.sequence.jobs, j)
}

func (m *modelTest) checkSequences() {
	blocked, stalled := m.executionsIn("blocked"), 0
	for _, e := range blocked {
		if head := e.job.sequence.jobs[0]; head != e.job {
			expectEqual(m, "blocker of "+e.job.id, m.find(e).BlockedBy, head.id)
		}
	}
	for _, e := range m.executionsIn("dead") {
		if e.holdsPosition() && e.job == e.job.sequence.jobs[0] {
			stalled++
		}
	}
	expectEqual(m, "blocked executions", int(m.m.Meta().Blocked), len(blocked))
	expectEqual(m, "stalled sequences", int(m.m.Meta().StalledSequences), stalled)
}
