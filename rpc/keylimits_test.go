package rpc

import (
	"fmt"
	"testing"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestTheWarningOfPerKeyLimitsReadsNoShard(t *testing.T) {
	s, req := newScene(t, 2), &carillonv1.BatchCreateJobsRequest{}
	for i := range 20 {
		req.Items = append(req.Items, &carillonv1.CreateJobRequest{Job: &carillonv1.JobSpec{Queue: fmt.Sprint("q", i), FairnessKey: "k"}})
	}
	views := s.countJobViews()
	if must(s.BatchCreateJobs(t.Context(), req)); views.n > 0 {
		t.Errorf("a batch for 20 queues made %d reads", views.n)
	}
}
