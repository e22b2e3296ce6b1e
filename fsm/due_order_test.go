package fsm

import (
	"fmt"
	"slices"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/check"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/series"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// jitterShard has jobs that run every 12 s. The later a job's id, the earlier it is due.
type jitterShard struct{ *budget }

const jitterIntervalMS = 12_000

func jitterSchedule(offsetMS int64) *storagev1.Schedule {
	return &storagev1.Schedule{
		Every: &storagev1.Every{IntervalMs: jitterIntervalMS, AnchorMs: epochMS + 1}, SpreadMs: 10_000, OffsetMs: offsetMS,
	}
}

func newJitterShard(t *testing.T, level uint32, change func(*storagev1.CreateJob)) jitterShard {
	s := newMemState()
	b := &budget{t: t, s: s, m: Open(1, s), now: epochMS}
	b.apply(&storagev1.Command{LeaderStart: &storagev1.LeaderStart{Term: 1}})
	b.apply(raiseTo(level))
	create := createMany(0, 4, 0)
	for i, job := range create.CreateJobs.Items {
		job.JobId, job.Schedule = string(rune('a'+i)), jitterSchedule(int64(3-i)*3000)
		change(job)
	}
	b.apply(create)
	return jitterShard{b}
}

func unchanged(*storagev1.CreateJob) {}

// fireRuns makes the given number of runs of each job ready.
func (s jitterShard) fireRuns(n int64) {
	s.now = epochMS + n*jitterIntervalMS
	s.apply(&storagev1.Command{Advance: &storagev1.Advance{}})
}

// ready returns the ready executions in the order of their rows, after checking the shard.
func (s jitterShard) ready() (executions []*storagev1.Execution, order string) {
	s.t.Helper()
	check.Shard(s.s, func(v check.Violation) { s.t.Errorf("%+v", v) })
	s.s.Scan([]byte{keys.KindReady}, []byte{keys.KindReady + 1}, func(key, value []byte) bool {
		e := &storagev1.Execution{}
		if err := e.UnmarshalVT(value); err != nil {
			s.t.Fatal(err)
		}
		if ref, err := query.DecodeReady(key); err != nil || ref.NominalMS != e.NominalMs {
			s.t.Errorf("the key of %s has the nominal time %d; error %v", keys.ExecutionID(e), ref.NominalMS, err)
		}
		executions, order = append(executions, e), order+e.JobId
		return true
	})
	return executions, order
}

func (s jitterShard) expectOrder(want string) {
	s.t.Helper()
	executions, order := s.ready()
	if order != want {
		s.t.Errorf("the ready rows are in the order %s, want %s", order, want)
	}
	for _, e := range executions {
		if _, _, ok := query.Find(s.s, keys.ExecutionID(e)); !ok {
			s.t.Errorf("%s is not found", keys.ExecutionID(e))
		}
	}
}

func TestReadyRowsSortByDueTime(t *testing.T) {
	s := newJitterShard(t, bound.MaxLevel, unchanged)
	s.fireRuns(2)
	s.expectOrder("dcbadcba")
}

func TestHousekeepingReordersTheReadyRowsOfLevel4(t *testing.T) {
	s := newJitterShard(t, 4, func(job *storagev1.CreateJob) { job.Template.StartDeadlineMs = 50_000 })
	s.fireRuns(2)
	s.expectOrder("abcdabcd")
	s.apply(raiseTo(bound.MaxLevel))
	for steps := 0; rows.HousekeepDue(s.s, s.now, 0); steps++ {
		if executions, _ := s.ready(); len(executions) != 8 || steps > 8 {
			t.Fatalf("after %d steps there are %d ready rows", steps, len(executions))
		}
		s.apply(&storagev1.Command{Housekeep: &storagev1.Housekeep{Limit: 3}})
	}
	s.expectOrder("dcbadcba")

	// The start deadlines still find their rows. Those of the first runs have passed by now.
	s.fireRuns(5)
	s.expectOrder("dcbadcbadcbadcba")
}

func TestAReadyExecutionIsFoundAfterItsJobsJitterHasChanged(t *testing.T) {
	s := newJitterShard(t, bound.MaxLevel, unchanged)
	s.fireRuns(1)
	executions, _ := s.ready()
	id := keys.ExecutionID(executions[3])
	for change := range int64(series.MaxFormerOffsets + 1) {
		if _, _, ok := query.Find(s.s, id); !ok {
			t.Fatalf("after %d changes, the execution is not found", change)
		}
		s.apply(&storagev1.Command{UpdateJob: &storagev1.UpdateJob{
			Tenant: "tenant", JobId: "a", Fields: []string{"schedule"}, Schedule: jitterSchedule(100 + change),
		}})
	}
	if _, _, ok := query.Find(s.s, id); ok {
		t.Errorf("the job remembers more than %d offsets", series.MaxFormerOffsets)
	}
	if leases := s.apply(claimOf(keys.Ready(executions[3]))).Leases; len(leases) != 1 {
		t.Error("the execution cannot be leased")
	}

	s.apply(&storagev1.Command{DeleteJob: &storagev1.DeleteJob{Tenant: "tenant", JobId: "b"}})
	if _, _, ok := query.Find(s.s, keys.ExecutionID(executions[2])); !ok {
		t.Error("the ready execution of a deleted job is not found")
	}
}

func TestAReadyExecutionIsFoundIfItsJitterChangedAtLevel4(t *testing.T) {
	s := newJitterShard(t, 4, unchanged)
	s.fireRuns(1)
	s.apply(&storagev1.Command{UpdateJob: &storagev1.UpdateJob{
		Tenant: "tenant", JobId: "a", Fields: []string{"schedule"}, Schedule: jitterSchedule(100),
	}})
	s.apply(raiseTo(bound.MaxLevel))
	s.apply(&storagev1.Command{Housekeep: &storagev1.Housekeep{}})
	s.expectOrder("adcb") // the row of job a keeps its key
}

func TestTheReadyExecutionOfADeletedJobIsFoundAfterItsIDIsReused(t *testing.T) {
	s := newJitterShard(t, bound.MaxLevel, unchanged)
	s.fireRuns(1)
	s.apply(&storagev1.Command{DeleteJob: &storagev1.DeleteJob{Tenant: "tenant", JobId: "a"}})
	create := createMany(0, 1, 0)
	job := create.CreateJobs.Items[0]
	job.JobId, job.Schedule, job.Hash = "a", jitterSchedule(100), []byte("another request.")
	s.apply(create)
	s.expectOrder("dcba")
}

func TestOccurrencesSkipTheJitteredRowsOfOtherJobs(t *testing.T) {
	s := newJitterShard(t, bound.MaxLevel, unchanged)
	others := createMany(0, bound.MaxBatch, 0)
	for i, job := range others.CreateJobs.Items {
		job.Schedule = jitterSchedule(int64(i + 1))
	}
	s.apply(others)
	s.now = epochMS + 4*jitterIntervalMS
	for s.apply(&storagev1.Command{Advance: &storagev1.Advance{}}).MoreDue {
		s.s.resetCounts()
	}
	counter := &seekCounter{Reader: s.s}
	page, _ := query.ReadOccurrences(counter, query.OccurrenceQuery{Tenant: "tenant", JobID: "a", ToMS: s.now, NowMS: s.now}, nil, 100)
	if len(page.List) != 4 || page.Next != nil || counter.seeks > 50 {
		t.Errorf("%d seeks found %v, and the next page is at %q", counter.seeks, shown(page.List), page.Next)
	}
}

type seekCounter struct {
	rows.Reader
	seeks int
}

func (c *seekCounter) Scan(start, end []byte, fn func(key, value []byte) bool) {
	c.seeks++
	c.Reader.Scan(start, end, fn)
}

func TestCancellingAJitteredWorkflowRunCancelsItsReadySteps(t *testing.T) {
	s := newJitterShard(t, bound.MaxLevel, func(job *storagev1.CreateJob) { job.Template.Steps = []*storagev1.Step{{Name: "first"}} })
	s.fireRuns(1)
	s.expectOrder("dcba")
	run := keys.Identity{Tenant: "tenant", JobID: "a", Incarnation: 1, Kind: storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE, NominalMS: epochMS + 1}
	e, key, _ := query.Find(s.s, run.String())
	if steps, _ := query.WaitingSteps(s.s, e); len(steps) != 1 {
		t.Errorf("the run has %d waiting steps, want 1", len(steps))
	}
	s.apply(&storagev1.Command{CancelExecution: &storagev1.CancelExecution{ExecutionId: run.String(), Hint: key}})
	s.expectOrder("dcb")
}

func TestAClaimMakesOnlyTheRunsReadyThatWereDueBeforeItsLastPick(t *testing.T) {
	for name, c := range map[string]struct {
		level   uint32
		overlap storagev1.Overlap
		// intervalMS is that of job d, which is due first. The other jobs are due 3, 6 and 9 s later.
		intervalMS     int64
		ready, skipped int
	}{
		"jobs with one interval":  {bound.MaxLevel, storagev1.Overlap_OVERLAP_ALLOW, jitterIntervalMS, 0, 0},
		"one job runs more often": {bound.MaxLevel, storagev1.Overlap_OVERLAP_ALLOW, 4000, 2, 0},
		"overlapping runs":        {bound.MaxLevel, storagev1.Overlap_OVERLAP_SKIP, jitterIntervalMS, 0, 6},
		"level 4":                 {4, storagev1.Overlap_OVERLAP_ALLOW, jitterIntervalMS, 6, 0},
	} {
		s := newJitterShard(t, c.level, func(job *storagev1.CreateJob) {
			if job.Overlap = c.overlap; job.JobId == "d" {
				job.Schedule.Every.IntervalMs = c.intervalMS
			}
		})
		s.now += 5 * jitterIntervalMS / 2
		leases := s.apply(claimOf(timerKeys(s.s, func(keys.Timer) bool { return true })...)).Leases
		ready, _ := s.ready()
		got := fmt.Sprint(len(leases), len(ready), s.m.Meta().SkippedTotal)
		if want := fmt.Sprint(4, c.ready, c.skipped); got != want {
			t.Errorf("%s: the leased, ready and skipped runs are %s, want %s", name, got, want)
		}
	}
}

func TestAClaimLeavesNoRunAsATimerThatIsAboutToBeMissed(t *testing.T) {
	s := newJitterShard(t, bound.MaxLevel, unchanged)
	s.now += bound.MissedAfterMS
	s.apply(claimOf(timerKeys(s.s, func(keys.Timer) bool { return true })...))
	if old := timerKeys(s.s, func(t keys.Timer) bool { return t.Kind == keys.TimerRecurring && t.AtMS < s.now-bound.MissedAfterMS/2 }); len(old) > 0 {
		t.Errorf("the timers %q are left", old)
	}
}

func TestTheWorkOfARecurringTimerIsKnownWithoutItsJob(t *testing.T) {
	s := newJitterShard(t, bound.MaxLevel, func(job *storagev1.CreateJob) { job.Template.FairnessKey = "customer" })
	s.apply(&storagev1.Command{UpdateJob: &storagev1.UpdateJob{
		Tenant: "tenant", JobId: "a", Fields: []string{"priority"}, Template: &storagev1.Template{Priority: 9},
	}})
	var predicted []string
	s.s.Scan([]byte{keys.KindTimer}, []byte{keys.KindTimer + 1}, func(key, value []byte) bool {
		work, err := rows.ReadTimerWork(newMemState(), key, value)
		if err != nil || !work.CanWait {
			t.Errorf("timer %q has the work %+v; error %v", key, work, err)
		}
		predicted = append(predicted, string(work.ReadyKey))
		return true
	})
	s.fireRuns(1)
	executions, _ := s.ready()
	for _, e := range executions {
		if key := keys.Ready(e); !slices.Contains(predicted, string(key)) {
			t.Errorf("%q is not among the predicted keys %q", key, predicted)
		}
	}
	s.expectOrder("adcb")
}
