package fsm

import (
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/check"
	"github.com/carillon-scheduler/carillon/fsm/quarantine"
	"github.com/carillon-scheduler/carillon/fsm/result"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// repair damages derived rows and repairs them. The model does not change, except that lost counters restart from the time.
func (m *modelTest) repair() {
	damage, s := choose(m, derivedDamages...), m.s.clone()
	if !damage.plant(s) || len(violationsOf(s)) == 0 {
		return
	}
	m.t.Logf("damage: %s", damage.name)
	m.s, m.copier = s, copier{}
	m.restart()
	m.now += 1000
	if m.m.Meta().Fencing < m.fencing {
		m.fencing = uint64(m.now) * 1000
	}
	if m.m.Meta().Incarnation < m.incarnation {
		m.incarnation = uint64(m.now) * 1000
	}
	for range 3 { // rows, the rows that depend on those, and counters
		for _, c := range commandsFor(check.Diagnose(m.s)) {
			m.must(c)
		}
	}
}

// restore restores the shard from a backup of its rows, checks the quarantine, and releases it.
func (m *modelTest) restore() {
	backupMS := m.now
	m.wait()
	m.s, m.copier, m.splitting = restoredRows(m.t, m.s, m.now), copier{}, nil
	m.level, m.fencing, m.incarnation = bound.MaxLevel, uint64(m.now)*1000, uint64(m.now)*1000
	m.restart()
	m.leader()
	m.countUsage()
	m.quarantined = true
	choose(m, m.putAudit, m.filterTask, m.filterTask, m.changeTenant, m.onJob(m.pause, "active"), m.onJob(m.delete, "active"), m.onExecution(m.cancel, "ready", "leased"))()
	m.check(m.t)

	mode, untilMS := choose(m, asDeadLetters, asSkip, asRun), choose(m, backupMS, m.now)
	for limit, more := uint32(0), true; more; limit++ {
		if limit > quarantine.MaxReleaseStep {
			m.t.Fatalf("the release does not end: %v", m.m.Meta().Quarantine)
		}
		m.expectQuarantine(limit > 0)
		m.restart()
		more = m.must(releaseCommand(mode, untilMS, limit)).More
	}
	expectEqual(m, "skipped occurrences", m.m.Meta().Released.Occurrences, m.releaseJobs(mode, untilMS))
	for _, e := range m.executionsIn("ready", "leased", "retrying", "blocked", "running") {
		if e.state != "retrying" || e.readyAt <= untilMS {
			e.release(mode)
		}
	}
	if m.quarantined = false; m.hasWorkflows {
		m.advance() // runs the wakes that the quarantine has deferred
	}
}

// expectQuarantine checks that nothing is accepted, fired, leased or completed, and that nothing is deleted during the release.
func (m *modelTest) expectQuarantine(releasing bool) {
	m.expect(result.FailedPrecondition, choose(m,
		createCommand(m.drawJob("new", true).definition()),
		&storagev1.Command{Advance: &storagev1.Advance{}},
		&storagev1.Command{Claim: &storagev1.Claim{ClaimId: "c"}},
		&storagev1.Command{Housekeep: &storagev1.Housekeep{}}))
	m.onExecution(func(e *modelExecution) { m.expect(result.FailedPrecondition, reportCommand(m.drawReport(e.lease))) }, "leased")()
	if releasing {
		m.expect(result.FailedPrecondition, &storagev1.Command{DeleteJob: &storagev1.DeleteJob{Tenant: "t", JobId: "a1"}})
	}
}

// releaseJobs fires the one-shot jobs that were due by a time, and skips and counts the occurrences of the others.
func (m *modelTest) releaseJobs(mode storagev1.ReleaseMode, untilMS int64) (skipped uint64) {
	for _, j := range m.existingJobs() {
		if mode == asRun && !j.usesAtMostOnce() {
			continue
		}
		if !j.oneShot {
			skipped += j.skipUpTo(untilMS)
		} else if j.waiting && j.at <= untilMS {
			m.endWait(j)
		}
	}
	return skipped
}

// release applies a mode of release to an unfinished execution.
func (e *modelExecution) release(mode storagev1.ReleaseMode) {
	if mode == asRun && e.usesAtMostOnce() {
		mode = asDeadLetters
	}
	switch {
	case e.state == "running" && mode == asRun: // even a cancelled run continues, to finish its cleanup
	case e.cancel:
		e.state = "cancelled"
	case mode == asDeadLetters:
		e.die(storagev1.DeadReason_DEAD_REASON_RESTORED)
	case mode == asSkip:
		if e.state = "skipped"; e.id == e.job.ownExecution() && e.job.state == "active" {
			e.job.state = "exhausted"
		}
	case e.state == "leased":
		if e.state, e.attempt, e.lost = "ready", e.attempt-1, 0; e.attempt == e.base {
			e.firstStart = 0
		}
	}
}
