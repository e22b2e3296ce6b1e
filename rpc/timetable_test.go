package rpc

import (
	"testing"
	"time"

	"connectrpc.com/connect/v2"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/apierror"
	"github.com/carillon-scheduler/carillon/shard"
)

// Only the shard knows whether a job that exceeds a lowered limit was accepted before. While it cannot be read, a retry must not be
// told that its job is invalid.
func TestARetryOverALoweredLimitIsUnavailableWithoutAQuorum(t *testing.T) {
	s := newScene(t, 1)
	create := &carillonv1.CreateJobRequest{Job: &carillonv1.JobSpec{Id: "created", Schedule: hourly()}}
	put := &carillonv1.PutJobRequest{Id: "put", Job: &carillonv1.JobSpec{Schedule: hourly()}}
	batch := &carillonv1.BatchCreateJobsRequest{Items: []*carillonv1.CreateJobRequest{create}}
	submit := func() map[string]string {
		code := func(err error) string {
			if err == nil {
				return ""
			}
			return apierror.Item(err).Code
		}
		return map[string]string{
			"create": code(errorAlone(s.CreateJob(t.Context(), create))),
			"put":    code(errorAlone(s.PutJob(t.Context(), put))),
			"batch":  must(s.BatchCreateJobs(t.Context(), batch)).Results[0].GetError().GetCode(),
		}
	}
	expect := func(when, want string) {
		t.Helper()
		for what, got := range submit() {
			if got != want {
				t.Errorf("a %s %s has the error code %q, want %q", what, when, got, want)
			}
		}
	}
	expect("within the limit", "")
	s.jobHandlers.Eval.MaxFires = 1
	s.b.failView = &shard.Unavailable{Reason: "no quorum", RetryAfter: time.Second}
	expect("without a quorum", connect.CodeUnavailable.String())
	s.b.failView = nil
	expect("after the quorum has returned", "")
}
