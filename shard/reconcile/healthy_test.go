package reconcile

import (
	"fmt"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

var catchUpPolicies = []storagev1.CatchUp{
	storagev1.CatchUp_CATCH_UP_NONE, storagev1.CatchUp_CATCH_UP_LATEST, storagev1.CatchUp_CATCH_UP_ALL,
}

// forEveryMinute runs a test with a new shard, once for an interval and once for a cron schedule.
func forEveryMinute(t *testing.T, variant any, test func(s *shard, when *storagev1.Schedule)) {
	for name, when := range everyMinute() {
		t.Run(fmt.Sprint(name, "/", variant), func(t *testing.T) { test(newShard(t), when) })
	}
}

func catchingUp(policy storagev1.CatchUp) func(*storagev1.CreateJob) {
	return func(c *storagev1.CreateJob) { c.CatchUp = policy }
}

func TestOneShotJobsHaveNoGapsInAnyState(t *testing.T) {
	s := newShard(t)
	s.create("succeeded", at(start+second))
	s.create("future", at(start+day))
	s.create("deleted", at(start+second))
	s.must(deletion("deleted"))
	s.create("paused", at(start+second), func(c *storagev1.CreateJob) { c.Paused = true })
	s.pass(second)
	s.worker = fails
	s.create("dead", at(s.now))
	s.create("retrying", at(s.now), func(c *storagev1.CreateJob) { c.Template.Retry.MaxAttempts, c.Template.Retry.FirstDelayMs = 2, day })
	s.settle()
	s.worker = noWorker
	s.create("leased", at(s.now))
	s.settle()
	s.claim(hour)
	s.create("expired", at(s.now), func(c *storagev1.CreateJob) { c.Template.StartDeadlineMs = minute })
	s.create("skipped", at(s.now+minute), catchingUp(storagev1.CatchUp_CATCH_UP_NONE))
	s.outage(30 * minute)
	s.create("created-late", at(start))
	s.settle()
	s.create("not-fired-yet", at(s.now))
	s.expect("checked=10 waiting:paused=1")
}

func TestAnOutageLeavesNoGapsUnderAnyCatchUpPolicy(t *testing.T) {
	for _, policy := range catchUpPolicies {
		for _, window := range []int64{0, 20 * minute} {
			forEveryMinute(t, fmt.Sprint(policy, window), func(s *shard, when *storagev1.Schedule) {
				s.create("job", when, catchingUp(policy), func(c *storagev1.CreateJob) { c.CatchUpWindowMs = window })
				s.pass(10 * minute)
				s.outage(100 * minute)
				s.pass(10 * minute)
				s.expect("checked=120")

				inTheOutage := s.query()
				inTheOutage.FromMS, inTheOutage.ToMS = start+50*minute, start+59*minute
				s.expectOf(inTheOutage, "checked=10")
			})
		}
	}
}

func TestPacedCatchUpIsWaitingAndNotStuck(t *testing.T) {
	s := newShard(t)
	s.create("job", everyMS(10*minute), catchingUp(storagev1.CatchUp_CATCH_UP_ALL), func(c *storagev1.CreateJob) { c.CatchUpPerMinute = 1 })
	s.outage(10 * hour)
	s.expect("checked=60 waiting:catch_up=59")
	s.pass(2 * hour)
	s.expect("checked=72")
}

func TestALongRunLeavesNoGapsUnderAnyOverlapPolicy(t *testing.T) {
	for policy, waiting := range map[storagev1.Overlap]string{
		storagev1.Overlap_OVERLAP_ALLOW:          "",
		storagev1.Overlap_OVERLAP_SKIP:           "",
		storagev1.Overlap_OVERLAP_QUEUE_ONE:      " waiting:overlap=1",
		storagev1.Overlap_OVERLAP_QUEUE_ALL:      " waiting:overlap=20",
		storagev1.Overlap_OVERLAP_CANCEL_RUNNING: " waiting:overlap=1",
	} {
		forEveryMinute(t, policy, func(s *shard, when *storagev1.Schedule) {
			s.create("job", when, func(c *storagev1.CreateJob) { c.Overlap = policy })
			s.worker = noWorker
			s.pass(minute)
			running := s.claim(hour)
			s.worker = succeeds
			s.pass(20 * minute)
			s.expect("checked=21" + waiting)
			s.complete(running, succeeds)
			s.pass(9 * minute)
			s.expect("checked=30")
		})
	}
}

func TestPausedWorkIsWaitingAndLeavesNoGaps(t *testing.T) {
	for _, scope := range pauseScopes {
		for _, policy := range catchUpPolicies {
			forEveryMinute(t, fmt.Sprint(scope, "/", policy), func(s *shard, when *storagev1.Schedule) {
				s.create("job", when, catchingUp(policy))
				s.pass(9 * minute)
				s.worker = noWorker
				s.pass(minute)
				s.must(s.pauses("job")[scope](true))
				s.worker = succeeds
				s.pass(40 * minute)
				s.expect("checked=50 waiting:paused=41")
				s.must(s.pauses("job")[scope](false))
				s.expect("checked=50") // nothing has run yet, but the time in the pause does not count as overdue
				s.pass(10 * minute)
				s.expect("checked=60")
			})
		}
	}
}

func TestJitterDoesNotMakeOccurrencesStuck(t *testing.T) {
	forEveryMinute(t, "jitter", func(s *shard, when *storagev1.Schedule) {
		s.create("job", when, func(c *storagev1.CreateJob) { c.Schedule.SpreadMs, c.Schedule.OffsetMs = hour, 40*minute })
		s.pass(hour)
		s.expect("checked=60")
	})
}

func TestSchedulesAreCheckedOnlyWithinTheirBounds(t *testing.T) {
	s := newShard(t)
	s.create("interval-bounded", everyMS(minute), func(c *storagev1.CreateJob) {
		c.Schedule.Every.StartMs, c.Schedule.Every.EndMs = start+10*minute, start+19*minute
	})
	s.create("interval-runs", everyMS(minute), func(c *storagev1.CreateJob) { c.Schedule.Every.MaxRuns = 3 })
	bounded, counted, excluding := cronIn("", "* * * * *"), cronIn("", "* * * * *"), cronIn("", "* * * * *")
	bounded.Cron.StartMs, bounded.Cron.EndMs = start+10*minute, start+19*minute
	counted.Cron.MaxRuns = 3
	excluding.Cron.ExcludeLines = []string{"10-59 * * * *"}
	s.create("cron-bounded", bounded)
	s.create("cron-runs", counted)
	s.create("cron-excluding", excluding)
	s.pass(hour)
	s.create("too-young", everyMS(minute))
	s.expect("checked=36")
}

func TestBackfillsAndManualRunsAreNotOccurrences(t *testing.T) {
	s := newShard(t)
	s.create("job", everyMS(minute))
	s.pass(10 * minute)
	s.must(&storagev1.Command{TriggerJob: &storagev1.TriggerJob{Tenant: "t", JobId: "job", Discriminator: "manual"}})
	s.must(&storagev1.Command{StartBackfill: &storagev1.StartBackfill{
		Tenant: "t", JobId: "job", Id: "again", Hash: []byte{1}, FromMs: start - 5*minute, ToMs: start + 5*minute, Max: 100, ExpectedVersion: 1,
	}})
	s.settle()
	if n := s.machine.Meta().SucceededTotal; n < 21 {
		t.Fatalf("only %d executions have run", n)
	}
	s.expect("checked=10")
	s.lose("job", start+3*minute)
	s.expect("checked=10 missing=1", "missing t/job 3m0s")
}

func TestDaylightSavingTimeLeavesNoGaps(t *testing.T) {
	autumn := time.Date(2026, 10, 24, 12, 0, 0, 0, time.UTC).UnixMilli()
	for name, c := range map[string]struct {
		fromMS      int64
		gap, repeat uint32
		want        int
	}{
		"skipped hour is shifted":   {fromMS: start, want: 2},
		"skipped hour is skipped":   {fromMS: start, gap: 1, want: 1},
		"repeated hour, first":      {fromMS: autumn, want: 2},
		"repeated hour, last":       {fromMS: autumn, repeat: 1, want: 2},
		"repeated hour, both times": {fromMS: autumn, repeat: 2, want: 3},
	} {
		t.Run(name, func(t *testing.T) {
			s := newShard(t)
			s.now = c.fromMS
			when := cronIn("Europe/Berlin", "30 2 * * *")
			when.Cron.Gap, when.Cron.Repeat = c.gap, c.repeat
			s.create("nightly", when)
			s.create("hourly", cronIn("Europe/Berlin", "0 * * * *"))
			s.pass(2 * day)
			q := s.query()
			q.FromMS = c.fromMS
			runs := rows.ReadJob(s.rows, "t", "hourly").Runs
			s.expectOf(q, fmt.Sprint("checked=", c.want+int(runs)))
		})
	}
}

func TestAnExpansionThatIsAppliedTwiceLeavesNoGap(t *testing.T) {
	s := newShard(t)
	s.create("job", cronIn("", "* * * * *"), func(c *storagev1.CreateJob) { c.Horizon = nil })
	expansion := s.expansion()
	s.must(expansion)
	s.do(expansion)
	s.pass(5 * minute)
	s.lead()
	s.do(expansion)
	s.pass(55 * minute)
	s.expect("checked=60")
}

func TestRequeuedDeadLettersAreNotDuplicates(t *testing.T) {
	forEveryMinute(t, "requeue", func(s *shard, when *storagev1.Schedule) {
		s.create("job", when)
		s.worker = fails
		s.pass(20 * minute)
		s.must(requeuing("", s.executionID("job", start+minute)))
		s.must(requeuing("other", s.executionID("job", start+2*minute)))
		s.expect("checked=20") // overdue from the requeue on, not from the scheduled time
		s.worker = succeeds
		s.settle()
		s.expect("checked=20")
	})
}

func TestAJobThatPausedItselfIsStillFullyKnown(t *testing.T) {
	s := newShard(t)
	s.create("job", everyMS(minute), func(c *storagev1.CreateJob) { c.PauseAfterFailures = 3 })
	s.worker = fails
	s.pass(10 * minute)
	s.expect("checked=10 waiting:paused=7")
}

func TestARestoreLeavesNoGapsInAnyReleaseMode(t *testing.T) {
	for _, mode := range releaseModes {
		forEveryMinute(t, mode, func(s *shard, when *storagev1.Schedule) {
			s.create("job", when)
			s.create("once", at(start+30*minute))
			s.pass(8 * minute)
			s.worker = noWorker
			s.pass(minute)
			s.claim(minute)
			s.pass(minute - 1)
			s.restore(110*minute + 1)
			s.expect("checked=121 waiting:quarantine=112")
			s.now += hour
			s.release(mode)
			s.expect("checked=181") // the time in quarantine does not count as overdue
			s.worker = succeeds
			s.pass(10 * minute)
			s.expect("checked=191")
		})
	}
}
