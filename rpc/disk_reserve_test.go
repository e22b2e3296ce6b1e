package rpc

import (
	"testing"
	"time"

	"connectrpc.com/connect/v2"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/apierror"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

func TestALackOfDiskSpaceIsRejectedWithARetryHint(t *testing.T) {
	s := newScene(t, 1)
	job := func(id string) *carillonv1.CreateJobRequest {
		return &carillonv1.CreateJobRequest{Job: &carillonv1.JobSpec{Id: id, Schedule: in(time.Hour)}}
	}
	must(s.CreateJob(t.Context(), job("old")))
	reason := backend.DiskReserveReason("n2")
	s.b.full = map[string]string{limits.DefaultName: reason}

	apiErr, _ := apierror.From(errorAlone(s.CreateJob(t.Context(), job("new"))))
	if apiErr.Code() != connect.CodeResourceExhausted || apiErr.Message() != reason || retryAfterOf(apiErr) != "10" {
		t.Errorf("a new job: %v, with Retry-After %q", apiErr, retryAfterOf(apiErr))
	}
	results := must(s.BatchCreateJobs(t.Context(), &carillonv1.BatchCreateJobsRequest{
		Items: []*carillonv1.CreateJobRequest{job("old"), job("new")},
	})).Results
	if results[0].GetReceipt() == nil || results[1].GetError().GetRetryAfter().AsDuration() != 10*time.Second {
		t.Errorf("a batch of a repeated and a new job: %v", results)
	}
}

// retryAfterOf returns the Retry-After header that accompanies err.
func retryAfterOf(err *connect.Error) string {
	if name, value := apierror.Header(err); name == "Retry-After" {
		return value
	}
	return ""
}
