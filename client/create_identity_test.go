package client_test

import (
	"context"
	"testing"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/api/jobid"
	"github.com/carillon-scheduler/carillon/node/faulty"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestGeneratedIDsAscend(t *testing.T) {
	in(t, func(t *testing.T, _ *faulty.Server, c *client.Client) {
		shared, last := &carillonv1.JobSpec{Schedule: now()}, ""
		for range 3 {
			receipt, err := c.CreateJob(t.Context(), shared)
			if err != nil || len(receipt.GetId()) != jobid.Len || receipt.GetId() <= last || shared.GetId() != "" {
				t.Fatalf("%v, %v after the id %q; the caller's job has %q", receipt, err, last, shared.GetId())
			}
			last = receipt.GetId()
		}
	})
}

func TestABatchIsSentAsItIsLeftForAnotherClientToRepeat(t *testing.T) {
	in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
		sent := make(chan *carillonv1.BatchCreateJobsRequest, 1)
		s.After(func(_ context.Context, call faulty.Call) error {
			if req, ok := call.Request.(*carillonv1.BatchCreateJobsRequest); ok {
				sent <- req
			}
			return nil
		})
		item := &carillonv1.CreateJobRequest{Job: &carillonv1.JobSpec{Schedule: now()}}
		if _, err := c.BatchCreateJobs(t.Context(), &carillonv1.BatchCreateJobsRequest{Items: []*carillonv1.CreateJobRequest{item}}); err != nil {
			t.Fatal(err)
		}
		if got := (<-sent).Items[0]; got.GetIdempotencyKey() != item.GetIdempotencyKey() || got.GetJob().GetId() != item.GetJob().GetId() {
			t.Errorf("sent %v, but the caller has %v", got, item)
		}
	})
}

func TestNoIDIsGeneratedForACallersKey(t *testing.T) {
	in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
		s.After(func(_ context.Context, call faulty.Call) error {
			if req, ok := call.Request.(*carillonv1.CreateJobRequest); ok && req.GetJob().GetId() != "" {
				t.Errorf("an id was sent in %v", req)
			}
			return nil
		})
		for _, job := range []client.Job{{IdempotencyKey: "k"}, {IdempotencyKey: jobid.New()}} {
			job.Schedule = now()
			if _, err := c.Create(t.Context(), job); err != nil {
				t.Error(err)
			}
		}
	})
}
