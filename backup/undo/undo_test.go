package undo

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// busyCluster is deleting one job until a given time.
type busyCluster struct {
	Cluster
	until time.Time
}

func (c busyCluster) UndeleteJobs(context.Context, *carillonv1.UndeleteJobsRequest) (*carillonv1.UndeleteJobsResponse, error) {
	r := &carillonv1.UndeleteResult{Outcome: carillonv1.UndeleteOutcome_UNDELETE_OUTCOME_RESTORED}
	if time.Now().Before(c.until) {
		r.Outcome = carillonv1.UndeleteOutcome_UNDELETE_OUTCOME_BUSY
	}
	return &carillonv1.UndeleteJobsResponse{Results: []*carillonv1.UndeleteResult{r}}, nil
}

func TestABusyJobFailsAfterTwoMinutes(t *testing.T) {
	for busyFor, wantFailed := range map[time.Duration]int{2 * time.Minute: 0, 2*time.Minute + time.Millisecond: 1} {
		synctest.Test(t, func(t *testing.T) {
			notices := 0
			s := &sender{
				Options: Options{Filter: &carillonv1.JobFilter{}, OnWait: func(_, _ string) { notices++ }},
				cluster: busyCluster{until: time.Now().Add(busyFor)}, stalled: map[string]bool{},
				batch: []*storagev1.SavedJob{{JobId: "a", Job: &storagev1.Job{}}}, jobs: map[string]*progress{"a": {}},
			}
			if err := s.flush(t.Context()); err != nil || s.report.Selected != 1 || s.report.Failed != wantFailed || notices != 1 {
				t.Errorf("busy for %s: got %+v after %d notices; error: %v", busyFor, s.report, notices, err)
			}
		})
	}
}

// deletingCluster is deleting the job's tenant until a given time.
type deletingCluster struct{ busyCluster }

func (c deletingCluster) UndeleteJobs(ctx context.Context, req *carillonv1.UndeleteJobsRequest) (*carillonv1.UndeleteJobsResponse, error) {
	res, err := c.busyCluster.UndeleteJobs(ctx, req)
	res.TenantDeleted = time.Now().Before(c.until)
	return res, err
}

func (deletingCluster) RecreateTenant(context.Context, *carillonv1.Tenant, bool) (bool, error) {
	return false, nil
}

func TestATenantsDeletionIsAwaitedHoweverLongItTakes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		notices := 0
		s := &sender{
			Options: Options{Filter: &carillonv1.JobFilter{}, OnWait: func(_, _ string) { notices++ }},
			cluster: deletingCluster{busyCluster{until: time.Now().Add(time.Hour)}}, stalled: map[string]bool{},
			batch: []*storagev1.SavedJob{{JobId: "a", Job: &storagev1.Job{}}}, jobs: map[string]*progress{"a": {}},
		}
		err := s.flush(t.Context())
		if err != nil || s.report.Restored != 1 || notices != 1 {
			t.Errorf("got %+v after %d notices; error: %v", s.report, notices, err)
		}
	})
}
