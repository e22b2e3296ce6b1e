package taskfigures

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/internal/api/taskname"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/store"
)

func (s *testShard) expectRuns(q *Query, want map[string]uint64) {
	s.t.Helper()
	if got := s.runs(q); !maps.Equal(got, want) {
		s.t.Errorf("the runs are %v, want %v", got, want)
	}
}

func (s *testShard) expectGap(reason carillonv1.TaskGapReason, fromMS, toMS int64) {
	s.t.Helper()
	gaps := s.list(s.query(time.Hour)).Period.Gaps
	want := &carillonv1.TaskGap{Reason: reason, StartTime: timeOf(fromMS), EndTime: timeOf(toMS), Summary: gapSummaries[reason]}
	if len(gaps) != 1 || !proto.Equal(gaps[0], want) {
		s.t.Errorf("the gaps are %v, want %v", gaps, want)
	}
}

func TestEveryOutcomeIsCountedAndAReleaseIsNot(t *testing.T) {
	s := newShard(t)
	s.run(time.Second, succeeded, s.repeat(4, "a")...)
	s.run(time.Second, failed, s.job("a"))
	s.run(time.Second, fatal, s.job("a"))
	s.run(time.Second, storagev1.Outcome_OUTCOME_SNOOZED, s.job("a"))
	s.run(time.Second, storagev1.Outcome_OUTCOME_RELEASED, s.job("a"))

	s.create(s.job("a"))
	cancelled := s.start()[0]
	s.must(&storagev1.Command{CancelExecution: &storagev1.CancelExecution{
		ExecutionId: keys.ExecutionID(cancelled), Hint: keys.Leased(cancelled.Fencing),
	}})
	s.finish(failed, cancelled)

	slow, abandoned := s.job("a"), s.job("a")
	slow.Template.AttemptTimeoutMs = 5000
	abandoned.Template.LeaseMs, abandoned.Template.Retry.MaxAttempts = 20_000, 1
	s.create(slow, abandoned)
	s.start()
	s.wait(5 * time.Second)
	s.start()
	s.wait(time.Minute)
	s.start()

	s.beforeAndAfterCounting(func() {
		got := s.get(s.query(time.Hour), "a").Task.Figures
		want := &carillonv1.RunFigures{
			Runs: 10, Succeeded: 4, Failed: 2, TimedOut: 1, Lost: 1, Cancelled: 1, Snoozed: 1, Retried: 2, Dead: 2, FailureRate: 0.5,
			RunTime: got.RunTime, WaitTime: got.WaitTime,
		}
		if !proto.Equal(got, want) || got.RunTime.Max.AsDuration() != 5*time.Second {
			t.Errorf("the figures are %v, want %v with a longest run of 5s", got, want)
		}
	})
}

func TestPercentilesAndSlowestRunsCoverTheWholeWindow(t *testing.T) {
	s := newShard(t)
	for i := 1; i <= 100; i++ {
		s.run(time.Duration(i)*100*time.Millisecond, succeeded, s.job("a"))
		if i%30 == 0 {
			s.count()
		}
	}
	s.beforeAndAfterCounting(func() {
		for _, window := range []time.Duration{time.Hour, 24 * time.Hour, MaxWindow} {
			res := s.get(s.query(window), "a")
			d := res.Task.Figures.RunTime
			p50, p95 := d.P50.AsDuration().Seconds(), d.P95.AsDuration().Seconds()
			if p50 < 4.9 || p50 > 5.1 || p95 < 9.31 || p95 > 9.69 || d.Max.AsDuration() != 10*time.Second {
				t.Errorf("over %v the run times are %v", window, d)
			}
			if runs := res.SlowestRuns; runs[0].JobId != "job-100" || runs[2].JobId != "job-98" || len(runs) > maxSlowest {
				t.Errorf("over %v the slowest runs are %v", window, runs)
			}
			inPoints := uint64(0)
			for _, p := range res.Points {
				inPoints += p.Figures.Runs
			}
			if inPoints != 100 || len(res.Points) != int(window/res.Step.AsDuration())+1 {
				t.Errorf("over %v, %d points have %d runs", window, len(res.Points), inPoints)
			}
		}
	})
}

func TestWaitingTimeBeginsWhenTheAttemptWasDue(t *testing.T) {
	s := newShard(t)
	job := s.job("a")
	job.Template.Retry.FirstDelayMs = 10 * minuteMS
	s.create(job)
	s.wait(3 * time.Second)
	s.finish(failed, s.start()...)
	s.wait(10*time.Minute + 7*time.Second)
	s.finish(succeeded, s.start()...)
	got := s.get(s.query(time.Hour), "a").Task.Figures.WaitTime
	if got.P50.AsDuration().Round(time.Second) != 3*time.Second || got.Max.AsDuration() != 7*time.Second {
		t.Errorf("the waiting times are %v, want 3s and 7s", got)
	}
}

func TestALostAttemptThatIsLeasedAgainAtOnceIsCounted(t *testing.T) {
	s := newShard(t)
	job := s.job("a")
	job.Template.LeaseMs = 1000
	s.create(job)
	s.start()
	s.wait(time.Minute)
	s.finish(succeeded, s.start()...)
	got := s.get(s.query(time.Hour), "a").Task.Figures
	if got.Lost != 1 || got.Retried != 1 || got.Succeeded != 1 || got.WaitTime.Max.AsDuration() != 0 {
		t.Errorf("the figures are %v", got)
	}
}

func TestRunsAreCountedOnceIfTheLeaderChangesWithinABatch(t *testing.T) {
	s := newShard(t)
	want := map[string]uint64{"t/q/" + taskname.Other: 2 * 50}
	for range 2 {
		var jobs []*storagev1.CreateJob
		for i := range MaxNames + 50 {
			jobs = append(jobs, s.job(fmt.Sprint("h", i)))
		}
		s.create(jobs...)
		leases := s.start()
		slices.SortFunc(leases, func(a, b *storagev1.Execution) int { return int(a.Incarnation) - int(b.Incarnation) })
		s.finish(succeeded, leases...)
		s.wait(time.Minute)
	}
	for i := range MaxNames {
		want[fmt.Sprint("t/q/h", i)] = 2
	}
	deposed, parts := ReadBatch(s.rows()), 0
	for rows.ReadMeta(s.rows()).FiguresOffset == 0 {
		s.expectRuns(s.query(time.Hour), want)
		command := s.storeNext(ReadBatch(s.rows())) // each part by a new leader
		if s.apply(command).Refusal == nil {
			t.Fatal("a repeated command was accepted")
		}
		s.run(0, succeeded, s.job("h0"))
		want["t/q/h0"]++
		parts++
	}
	if put, _ := deposed.Next(s.rows()); put != nil || parts < 3 {
		t.Errorf("after %d parts, an outdated batch returned %v", parts, put)
	}
	s.beforeAndAfterCounting(func() { s.expectRuns(s.query(time.Hour), want) })
}

func TestNamesBeyondTheLimitCrowdOutNeitherOtherTenantsNorOtherKinds(t *testing.T) {
	s := newShard(t)
	for i := range MaxNames + 1 {
		s.run(0, succeeded, s.job(fmt.Sprint("h", i)))
	}
	elsewhere, literal, recurring := s.job("late"), s.job(taskname.Other), s.job("")
	elsewhere.Tenant, literal.Tenant = "u", "u"
	recurring.JobId, recurring.Schedule = "nightly", &storagev1.Schedule{Every: &storagev1.Every{IntervalMs: dayMS, AnchorMs: s.nowMS + 1}}
	s.create(elsewhere, literal, recurring, s.job(""))
	s.wait(time.Second)
	s.finish(succeeded, s.start()...)
	s.beforeAndAfterCounting(func() {
		q := s.query(time.Hour)
		q.Tenant = ""
		runs := s.runs(q)
		for _, name := range []string{"t/q/h249", "t/q/(other)", "t/q/nightly", "t/q/(unnamed)", "u/q/late", `u/q/"(other)"`} {
			if runs[name] != 1 || len(runs) != MaxNames+5 {
				t.Errorf("of %d tasks, %s has %d runs", len(runs), name, runs[name])
			}
		}
	})
}

func TestAListKeepsALimitedNumberOfNamesApart(t *testing.T) {
	s := newShard(t)
	for range maxReadSeries/MaxNames + 1 {
		var jobs []*storagev1.CreateJob
		for range MaxNames {
			jobs = append(jobs, s.job(fmt.Sprint("h", s.jobs)))
		}
		s.run(time.Second, succeeded, jobs...)
		s.wait(time.Hour)
	}
	s.count()
	if runs := s.runs(s.query(24 * time.Hour)); len(runs) != maxReadSeries+1 || runs["t//(other)"] != MaxNames {
		t.Errorf("%d tasks, with %d other runs", len(runs), runs["t//(other)"])
	}
}

func TestACallerSeesOnlyItsQueuesAndNoHiddenNames(t *testing.T) {
	s := newShard(t)
	long := strings.Repeat("x", 1000)
	inOtherQueue := s.job("a")
	inOtherQueue.Template.Queue = "r"
	s.run(0, succeeded, s.job("a"), s.job(long), s.job(""), inOtherQueue)
	s.beforeAndAfterCounting(func() {
		q := s.query(time.Hour)
		if a, long := s.get(q, "a").Task, s.get(q, long).Task; a.Figures.Runs != 2 || a.Queue != "" || long.Figures.Runs != 1 {
			t.Errorf("without limits, the tasks are %v and %v", a, long)
		}
		q.MayRead = func(_, queue string) bool { return queue == "q" }
		if a := s.get(q, "a").Task; a.Figures.Runs != 1 || a.Queue != "q" {
			t.Errorf("for one queue, the task is %v", a)
		}
		q.MayReadNames = func(_, _ string) bool { return false }
		s.expectRuns(q, map[string]uint64{"t/q/(hidden)": 2, "t/q/(unnamed)": 1})
		guessed, unknown := s.get(q, "a"), s.get(q, "b")
		unknown.Task.Name = "a"
		if !proto.Equal(guessed, unknown) || s.get(q, taskname.Hidden).Task.Figures.Runs != 2 {
			t.Errorf("guessing a hidden name gives %v", guessed.Task)
		}
	})
}

func TestFiguresLastForTheirWindowAndThePeriodBeforeAndAreThenRemoved(t *testing.T) {
	s := newShard(t)
	s.nowMS = roundDown(s.nowMS, 7*dayMS) + 7*dayMS - 1 // the rows of this instant have the shortest life
	s.run(0, succeeded, s.job("a"))
	s.count()
	endedMS := s.nowMS
	sweepAfter := func(d time.Duration) {
		s.nowMS = endedMS + d.Milliseconds()
		for rows.HousekeepDue(s.rows(), s.nowMS, 0) {
			s.must(&storagev1.Command{Housekeep: &storagev1.Housekeep{}})
		}
	}
	for _, window := range []time.Duration{time.Hour, 24 * time.Hour, MaxWindow} {
		sweepAfter(window)
		s.expectRuns(s.query(window), map[string]uint64{"t/q/a": 1})
		sweepAfter(2 * window)
		if task := s.get(s.query(window), "a").Task; task.Figures.Runs != 0 || task.Previous.Runs != 1 {
			t.Errorf("after twice %v the task is %v", window, task)
		}
	}
	sweepAfter(3 * MaxWindow)
	s.rows().Scan(keys.Figures(0), keys.Figures(1<<62), func(key, _ []byte) bool {
		t.Errorf("the row %q is left", key)
		return true
	})
}

func TestTheTimeBeforeAnUpgradeIsReportedAsMissing(t *testing.T) {
	s := newShardOn(t, store.OpenMemory(), 4) // version 0.4.0
	s.run(0, succeeded, s.job("a"))
	s.expectGap(carillonv1.TaskGapReason_TASK_GAP_REASON_NOT_RECORDED, s.nowMS-hourMS, s.nowMS)
	s.must(&storagev1.Command{RaiseLevel: &storagev1.RaiseLevel{Level: bound.BaseLevel}})
	s.run(time.Minute, succeeded, s.job("a"))
	s.expectRuns(s.query(time.Hour), map[string]uint64{"t/q/a": 1})
	s.expectGap(carillonv1.TaskGapReason_TASK_GAP_REASON_NOT_RECORDED, s.nowMS-hourMS, s.nowMS-minuteMS)
	s.wait(time.Hour)
	if gaps := s.list(s.query(time.Hour)).Period.Gaps; len(gaps) > 0 {
		t.Errorf("an hour later the gaps are %v", gaps)
	}
}

func TestEventsThatWereTrimmedBeforeTheyWereCountedAreReportedAsMissing(t *testing.T) {
	s := newShard(t)
	s.run(0, succeeded, s.job("counted"))
	s.count()
	s.wait(time.Minute)
	fromMS := s.nowMS
	s.run(time.Minute, succeeded, s.job("trimmed"))
	s.must(&storagev1.Command{Housekeep: &storagev1.Housekeep{TrimEventsBelow: 1 << 60}})
	s.run(time.Minute, succeeded, s.job("later"))
	s.beforeAndAfterCounting(func() {
		s.expectRuns(s.query(time.Hour), map[string]uint64{"t/q/counted": 1, "t/q/later": 1})
		s.expectGap(carillonv1.TaskGapReason_TASK_GAP_REASON_NOT_RECORDED, fromMS, fromMS+minuteMS)
	})
}

func TestAnUnavailableShardIsReportedAndDoesNotHideTheOthers(t *testing.T) {
	s := newShard(t)
	s.run(0, succeeded, s.job("a"))
	s.Publish(shard.EvenMap(2, 1, 2, 3, 5, 7))
	s.beforeAndAfterCounting(func() { s.expectRuns(s.query(time.Hour), map[string]uint64{"t/q/a": 4}) })
	s.expectGap(carillonv1.TaskGapReason_TASK_GAP_REASON_UNAVAILABLE, s.nowMS-hourMS, s.nowMS)
	s.Publish(shard.EvenMap(3, 2))
	if _, err := List(context.Background(), s, s.query(time.Hour), 1); err == nil {
		t.Error("no error without any shard")
	}
}

func TestAReadThatReachesItsLimitsSaysWhatIsMissing(t *testing.T) {
	s := newShard(t)
	s.run(0, succeeded, s.job("a"), s.job("b"))
	s.count()
	s.run(time.Minute, succeeded, s.job("a"))
	for shards, want := range map[int][]carillonv1.TaskGapReason{
		maxReadRows / 2: {carillonv1.TaskGapReason_TASK_GAP_REASON_NOT_COUNTED_YET},
		maxReadRows:     {carillonv1.TaskGapReason_TASK_GAP_REASON_NOT_COUNTED_YET, carillonv1.TaskGapReason_TASK_GAP_REASON_TOO_MANY},
		1:               nil,
	} {
		c := newCollector(s.query(time.Hour), "")
		c.readShard(s.rows(), shards)
		if got := slices.Sorted(maps.Keys(c.gaps)); !slices.Equal(got, want) {
			t.Errorf("as one of %d shards, the gaps are %v, want %v", shards, got, want)
		}
	}
}
