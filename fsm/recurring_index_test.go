package fsm

import (
	"fmt"
	"slices"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// mixedShard has one-shot jobs, and a recurring job for every number that is a multiple of 100.
type mixedShard struct {
	*budget
	tenant string
}

func newMixedShard(t *testing.T, level uint32) *mixedShard {
	s := newMemState()
	b := &budget{t: t, s: s, m: Open(1, s), now: epochMS}
	b.apply(&storagev1.Command{LeaderStart: &storagev1.LeaderStart{Term: 1}})
	b.apply(raiseTo(level))
	return &mixedShard{budget: b}
}

func numberedJob(n int) string { return fmt.Sprintf("job-%08d", n) }

func (s *mixedShard) create(from, n int) {
	create := createMany(from, n, epochMS+bound.HourMS)
	for i, c := range create.CreateJobs.Items {
		if s.tenant = c.Tenant; (from+i)%100 == 0 {
			c.Schedule = &storagev1.Schedule{Every: &storagev1.Every{IntervalMs: bound.HourMS}}
		}
	}
	s.apply(create)
}

func (s *mixedShard) delete(n int) {
	s.apply(&storagev1.Command{DeleteJob: &storagev1.DeleteJob{Tenant: s.tenant, JobId: numberedJob(n)}})
}

// expectRecurring lists the recurring jobs in pages that may each read two rows, and returns the number of pages.
func (s *mixedShard) expectRecurring(filter query.JobQuery, want ...int) (pages int) {
	s.t.Helper()
	filter.Where.Tenant, filter.Recurring = s.tenant, true
	var got []string
	for cursor := []byte{}; cursor != nil; pages++ {
		var views []query.JobView
		views, cursor = query.ListJobs(s.s, filter, cursor, 100, 2)
		for _, v := range views {
			got = append(got, v.JobID)
		}
	}
	if !slices.EqualFunc(got, want, func(id string, n int) bool { return id == numberedJob(n) }) {
		s.t.Fatalf("listed %v, want the numbers %v", got, want)
	}
	return pages
}

func TestListingRecurringJobsReadsNoOneShotJobs(t *testing.T) {
	s := newMixedShard(t, bound.MaxLevel)
	s.create(0, 500)
	s.delete(200)
	if pages := s.expectRecurring(query.JobQuery{Where: &storagev1.Selection{}}, 0, 100, 300, 400); pages != 2 {
		t.Errorf("four jobs took %d pages of two rows", pages)
	}
	s.expectRecurring(query.JobQuery{Where: &storagev1.Selection{IdPrefix: "job-000003"}}, 300)
	s.expectRecurring(query.JobQuery{Where: &storagev1.Selection{}, State: storagev1.JobState_JOB_STATE_DELETED}, 200)
}

func TestHousekeepingIndexesTheRecurringJobsOfEarlierLevels(t *testing.T) {
	s := newMixedShard(t, bound.RecurringIndexLevel-1)
	s.create(100, 500)
	s.apply(raiseTo(bound.RecurringIndexLevel))
	step := &storagev1.Command{Housekeep: &storagev1.Housekeep{Limit: 200}}
	if !rows.HousekeepDue(s.s, s.now, 0) || !s.apply(step).More {
		t.Fatal("housekeeping does not index 500 jobs in steps of 200")
	}
	s.create(0, 1)
	s.delete(100)
	s.delete(400)
	s.expectRecurring(query.JobQuery{Where: &storagev1.Selection{}}, 0, 200, 300, 500)

	if !s.apply(step).More || s.apply(step).More || rows.HousekeepDue(s.s, s.now, 0) {
		t.Fatal("housekeeping did not finish with its third step")
	}
	if pages := s.expectRecurring(query.JobQuery{Where: &storagev1.Selection{}}, 0, 200, 300, 500); pages != 2 {
		t.Errorf("four jobs took %d pages of two rows", pages)
	}
}
