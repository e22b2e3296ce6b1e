package fsm

import (
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/series"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// modelCronMS is the time between a cron job's occurrences. One horizon of them lasts longer than a run.
const modelCronMS = 5 * bound.MinuteMS

// expand supplies the horizon of a new cron job, as the leader does.
func (m *modelTest) expand(j *modelJob) {
	h := &storagev1.Horizon{ToMs: j.anchor, ZoneVersion: "2026a"}
	for range series.MaxHorizon {
		h.ToMs += j.every
		h.NextMs = append(h.NextMs, h.ToMs)
	}
	m.must(&storagev1.Command{Expand: &storagev1.Expand{Items: []*storagev1.ExpandJob{{
		Tenant: "t", JobId: j.id, Incarnation: j.inc, Version: 1, FromMs: rows.ReadJob(m.s, "t", j.id).WatermarkMs, Horizon: h,
	}}}})
}

// wait moves the clock without firing timers. Time slows down in a long run, so that no job falls behind by more occurrences than
// one command decides.
func (m *modelTest) wait() {
	if m.now > epochMS+30*bound.MinuteMS {
		m.now += 1000
		return
	}
	m.now += choose[int64](m, 1, 4, 5, 5, 5, 10, 10, 15, 30, 30, 61, 240) * 1000
}

func (m *modelTest) advance() {
	before := m.now
	m.wait()
	m.fireRunDeadlines()
	wasReady, wasLeased := m.executionsIn("ready"), m.executionsIn("leased")
	for _, run := range m.executionsIn("running") {
		if !run.isLateAt(before) {
			m.settleRun(run) // a wake that a quarantine has deferred precedes a later start deadline
		}
	}
	hadChildren := m.hasChildren && len(m.pendingChildren()) > 0
	for _, e := range m.executions {
		if e.state == "leased" {
			m.expireLease(e)
		} else if e.state == "retrying" && m.now >= e.readyAt {
			e.state = "ready"
		}
	}
	for _, j := range m.jobsIn("active") {
		m.fire(j)
	}
	for _, e := range m.executions {
		m.expireIfLate(e)
	}
	m.settle()
	// A waiting worker gets only executions that become ready now.
	fired := slices.DeleteFunc(m.executionsIn("ready"), func(e *modelExecution) bool { return e.isHeld() || slices.Contains(wasReady, e) })
	wanted, granted := m.intN(4), 0
	if hadChildren {
		wanted = 0 // parents are resumed and orphans cancelled only after the leases have been granted
	}
	if m.level >= bound.TimerPickLevel && m.oneIn(2) {
		granted, fired = m.claimTimers(wanted, fired)
	}
	var ahead [][]byte
	if m.level >= bound.FireAheadLevel && m.intN(3) == 0 {
		ahead = timerKeys(m.s, func(t keys.Timer) bool { return t.Kind != keys.TimerOneShot })
	}
	for more := true; more; ahead = nil {
		r := m.must(&storagev1.Command{Advance: &storagev1.Advance{
			Timers: ahead,
			Demand: []*storagev1.Demand{{ClaimId: "c", Worker: "w", Queues: []string{"q"}, Max: uint32(wanted - granted)}},
		}})
		m.granted(r.Leases, fired)
		more, granted = r.MoreDue || ahead != nil, granted+len(r.Leases)
	}
	// Those that a wake makes ready may have to wait for the next claim.
	fired = slices.DeleteFunc(fired, func(e *modelExecution) bool { return e.state == "ready" && (e.run != nil || e.job.sequence != nil) })
	// So does a cleanup that follows a timeout or a lost lease without a backoff.
	fired = slices.DeleteFunc(fired, func(e *modelExecution) bool {
		return e.state == "ready" && e.cleanup != nil && slices.Contains(wasLeased, e)
	})
	expectEqual(m, "leases", granted, min(wanted, len(fired)))
}

// fire gives each nominal instant of j up to now its verdict, one by one.
func (m *modelTest) fire(j *modelJob) {
	if j.state != "active" {
		return
	}
	if j.oneShot {
		if !j.waiting || j.at > m.now {
			return
		}
		j.waiting = false
		if m.now-j.at > bound.MissedAfterMS && j.catchUp == storagev1.CatchUp_CATCH_UP_NONE {
			j.state = "exhausted"
			m.add(j, j.ownExecution()).state = "skipped"
			return
		}
		m.start(j, storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE, j.at, "")
		return
	}
	m.decide(j, func(n int64) bool { return m.now-n > bound.MissedAfterMS })
}

// decide goes through the nominal instants above the watermark, of which some were missed.
func (m *modelTest) decide(j *modelJob, missed func(int64) bool) {
	var due []int64
	for n := j.anchor; n <= m.now; n += j.every {
		if n > j.watermark {
			due = append(due, n)
		}
	}
	for i, n := range due {
		if j.verdicts[n] != "" {
			m.t.Fatalf("the model decided %d twice", n)
		}
		newestMissed := missed(n) && (i+1 == len(due) || !missed(due[i+1]))
		switch {
		case missed(n) && j.catchUp == storagev1.CatchUp_CATCH_UP_NONE,
			missed(n) && j.catchUp == storagev1.CatchUp_CATCH_UP_LATEST && !newestMissed:
			j.verdicts[n] = "skipped"
		default:
			j.verdicts[n] = "execution"
			m.start(j, storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE, n, "")
		}
		j.watermark = n
	}
}

// skipUpTo skips the undecided occurrences up to a time, and returns their number.
func (j *modelJob) skipUpTo(ms int64) (skipped uint64) {
	for n := j.anchor; n <= ms; n += j.every {
		if n > j.watermark {
			j.verdicts[n], j.watermark = "skipped", n
			skipped++
		}
	}
	return skipped
}

func (m *modelTest) reschedule(j *modelJob) {
	update := func(want result.Code, s *storagev1.Schedule) {
		m.expect(want, &storagev1.Command{UpdateJob: &storagev1.UpdateJob{Tenant: "t", JobId: j.id, Fields: []string{"schedule"}, Schedule: s}})
	}
	if j.oneShot {
		at := m.drawTime()
		if update(okIf(j.waiting), &storagev1.Schedule{AtMs: at}); j.waiting {
			j.at = at
		}
		return
	}
	every := m.drawInterval()
	update(result.OK, &storagev1.Schedule{Every: &storagev1.Every{IntervalMs: every, AnchorMs: m.now}})
	// If the new schedule has the same occurrences, those that are due stay undecided. Otherwise the old schedule decides them.
	if every != j.every || (m.now-j.anchor)%every != 0 {
		m.fire(j)
		j.skipUpTo(m.now)
		j.cron, j.every, j.anchor, j.watermark = false, every, m.now, m.now
	}
}
