package reconcile

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

func in(tenant, queue string) func(*storagev1.CreateJob) {
	return func(c *storagev1.CreateJob) { c.Tenant, c.Template.Queue = tenant, queue }
}

// createMany creates n one-shot jobs that are due now.
func (s *shard) createMany(n int, change func(i int, c *storagev1.CreateJob)) {
	var jobs []*storagev1.CreateJob
	for i := range n {
		jobs = append(jobs, s.definition(fmt.Sprintf("many-%05d", i), at(s.now), func(c *storagev1.CreateJob) { change(i, c) }))
	}
	for batch := range slices.Chunk(jobs, bound.MaxBatch) {
		s.must(creation(batch...))
	}
}

func TestFiltersAndGrantsSelectJobs(t *testing.T) {
	s := newShard(t)
	for _, tenant := range []string{"a", "a-1", "b"} {
		s.create("x", at(start), in(tenant, "mail"))
		s.create("y", at(start), in(tenant, "billing"))
		s.create("y-1", at(start), in(tenant, "billing"))
	}
	s.pass(minute)
	for _, c := range []struct {
		tenant, queue, job string
		may                grants
		want               int
	}{
		{want: 9}, {tenant: "a", want: 3}, {tenant: "a-", want: 0}, {queue: "billing", want: 6}, {job: "y", want: 3}, {job: "z", want: 0},
		{tenant: "b", job: "y-1", want: 1}, {tenant: "b", queue: "mail", job: "y", want: 0},
		{may: grants{"a/mail", "b/billing"}, want: 3}, {may: grants{"b/billing"}, job: "y", want: 1}, {may: grants{}, want: 0},
	} {
		q := s.query()
		q.Tenant, q.Queue, q.JobID, q.Access = c.tenant, c.queue, c.job, c.may
		s.expectOf(q, fmt.Sprint("checked=", c.want))
	}
}

func TestACursorNamesNoTenantThatTheCallerMayNotRead(t *testing.T) {
	s := newShard(t)
	s.createMany(2*jobsPerRead+1, func(_ int, c *storagev1.CreateJob) { c.Tenant = "secret" })
	s.create("x", at(start), in("a", "q"))
	s.create("x", at(start), in("z", "q"))
	q := s.query()
	q.Access = grants{"a/q", "z/q"}
	if _, next := s.page(q, limitsOf(1, 1), Cursor{}); next == nil || next.Job.Tenant != "z" {
		t.Errorf("the cursor is %+v", next)
	}
	s.expectOf(q, "checked=2")
	s.expect(fmt.Sprint("checked=", 2*jobsPerRead+3))
}

func TestWorkInAQueueThatTheCallerMayNotReadIsNotDescribed(t *testing.T) {
	s := newShard(t)
	s.create("job", everyMS(hour))
	s.worker = fails
	s.pass(hour)
	s.must(requeuing("secret", s.executionID("job", s.now)))
	s.now += 10 * minute
	s.expect("checked=1 stuck=1", "stuck t/job 1h0m0s")
	q := s.query()
	q.Access = grants{"t/q"}
	s.expectOf(q, "checked=0 unknown:not_permitted=1")
}

func TestAPageEndsAtEachOfItsLimits(t *testing.T) {
	s := newShard(t)
	s.createMany(6, func(int, *storagev1.CreateJob) {})
	s.now += hour
	outOfTime := unlimited
	outOfTime.OutOfTime = func() bool { return true }
	for _, c := range []struct {
		limits Limits
		want   []int
	}{
		{limitsOf(math.MaxInt, 6), []int{6}},
		{limitsOf(math.MaxInt, 5), []int{5, 1}},
		{limitsOf(1, math.MaxInt), []int{1, 1, 1, 1, 1, 1}},
		{outOfTime, []int{1, 1, 1, 1, 1, 1}},
	} {
		var got []int
		for _, page := range s.pages(s.query(), c.limits) {
			got = append(got, len(page.Gaps))
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("with %+v the pages have %v gaps, want %v", c.limits, got, c.want)
		}
	}
}

func TestAJobWithMoreOutcomesThanOneReadIsCheckedCompletely(t *testing.T) {
	forEveryMinute(t, "long", func(s *shard, when *storagev1.Schedule) {
		s.create("job", when, keptFor(100*day), catchingUp(storagev1.CatchUp_CATCH_UP_ALL))
		s.outage((2*outcomesPerRead + 1) * minute)
		s.lose("job", start+(outcomesPerRead+1)*minute)
		s.plantReady("job", start+outcomesPerRead*minute)
		q := s.query()
		q.Tenant, q.JobID = "t", "job"
		for _, limits := range []Limits{unlimited, limitsOf(outcomesPerRead, 1)} {
			if got := totals(s.pages(q, limits)...); got != "checked=2001 duplicate=1 missing=1" {
				s.t.Errorf("with %+v: %s", limits, got)
			}
		}
	})
}

func TestALongSkippedRangeOfACronJobTakesSeveralPages(t *testing.T) {
	s := newShard(t)
	s.create("cron", cronIn("", "* * * * * *"), catchingUp(storagev1.CatchUp_CATCH_UP_NONE))
	s.create("interval", everyMS(second), catchingUp(storagev1.CatchUp_CATCH_UP_NONE))
	s.outage(2 * hour)
	q := s.query()
	for job, wantPages := range map[string]int{"cron": 4, "interval": 1} {
		q.JobID = job
		if pages := s.pages(q, limitsOf(2*maxCronRun, 1)); len(pages) != wantPages || totals(pages...) != "checked=7200" {
			t.Errorf("%s: %d pages with %s, want %d", job, len(pages), totals(pages...), wantPages)
		}
	}
}

func TestAVerdictThatIsRecordedBetweenTwoPagesCausesNoGap(t *testing.T) {
	s := newShard(t)
	s.create("job", cronIn("", "* * * * * *"), catchingUp(storagev1.CatchUp_CATCH_UP_NONE))
	s.must(s.pauseJob("job", true))
	s.pass(hour)
	q := s.query()
	first, next := s.page(q, limitsOf(maxCronRun/2, 1), Cursor{})
	if next == nil {
		t.Fatal("there is only one page")
	}
	s.must(s.pauseJob("job", false))
	s.settle()
	rest, _ := s.page(q, unlimited, *next)
	if got := totals(first, rest); !strings.HasPrefix(got, "checked=3600 waiting:paused=") {
		t.Error(got)
	}
}

// The reader loads 10,000 ready executions, and searches about 1,000 streams for any other.
func TestABacklogIsSearchedBeyondWhatIsLoaded(t *testing.T) {
	testtier.Slow(t)
	const loaded = 10_000
	for name, c := range map[string]struct {
		others  int
		fairly  bool
		outcome string
	}{
		"all loaded":       {loaded - 4, true, "checked=5 missing=1"},
		"few streams":      {loaded, false, "checked=5 missing=1"},
		"too many streams": {loaded, true, "checked=3 unknown:backlog=2"},
	} {
		t.Run(name, func(t *testing.T) {
			s := newShard(t)
			s.worker = noWorker
			s.createMany(c.others, func(_ int, job *storagev1.CreateJob) {
				if job.Template.Queue = "early"; c.fairly {
					job.Template.FairnessKey = job.JobId
				}
			})
			s.create("job", everyMS(minute))
			s.pass(minute)
			s.must(s.change("job", &storagev1.UpdateJob{Template: &storagev1.Template{FairnessKey: "other"}}, "fairness_key"))
			s.pass(4 * minute)
			s.lose("job", start+3*minute)
			q := s.query()
			q.Queue = "q"
			if got := totals(s.pages(q, limitsOf(5000, 10))...); got != c.outcome {
				t.Errorf("got %s, want %s", got, c.outcome)
			}
			q.Queue = "early"
			if got, want := totals(s.pages(q, limitsOf(50_000, 10))...), fmt.Sprint("checked=", c.others); got != want {
				t.Errorf("got %s, want %s", got, want)
			}
		})
	}
}

func TestAMalformedCursorIsRejected(t *testing.T) {
	valid := Cursor{Job: keys.JobRef{Tenant: "t"}}.Append(nil)
	for _, b := range [][]byte{nil, valid[:10], valid[:len(valid)-1], Cursor{position: position{AtMS: -1}}.Append(nil)} {
		if c, err := ParseCursor(b); err == nil {
			t.Errorf("%x is parsed as %+v", b, c)
		}
	}
}
