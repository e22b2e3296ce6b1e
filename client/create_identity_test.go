package client_test

import (
	"context"
	"testing"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/clienttest/fake"
	"github.com/carillon-scheduler/carillon/internal/jobid"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestGeneratedIDsAscendAndSurviveSendingABatchAgain(t *testing.T) {
	in(t, func(t *testing.T, _ *fake.Server, c *client.Client) {
		shared := &client.JobSpec{Schedule: now()}
		alone, err := c.CreateJob(t.Context(), shared)
		if err != nil {
			t.Fatal(err)
		}
		req := &carillonv1.BatchCreateJobsRequest{Items: []*carillonv1.CreateJobRequest{{Job: shared}, {Job: shared}}}
		send := func() (first, second string) {
			results, err := c.BatchCreateJobs(t.Context(), req)
			if err != nil {
				t.Fatal(err)
			}
			return results[0].Receipt.ID, results[1].Receipt.ID
		}
		a, b := send()
		if len(a) != jobid.Len || alone.GetId() >= a || a >= b || shared.GetId() != "" {
			t.Errorf("ids %q, %q and %q; the caller's job has %q", alone.GetId(), a, b, shared.GetId())
		}
		req.Items[1].IdempotencyKey = ""
		if same, next := send(); same != a || next <= b {
			t.Errorf("ids %q and %q, want %q and a new one for the item whose key was cleared", same, next, a)
		}
		again, err := c.CreateJob(t.Context(), shared, client.WithIdempotencyKey(req.Items[0].GetIdempotencyKey()))
		if err != nil || again.GetId() != a {
			t.Errorf("the first item sent alone: %v, %v; want the id %q", again, err, a)
		}
	})
}

func TestNoIDIsGeneratedForACallersKey(t *testing.T) {
	in(t, func(t *testing.T, s *fake.Server, c *client.Client) {
		s.After(func(_ context.Context, call fake.Call) error {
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

func TestCreateRequestsHaveNoFieldThatTheClientDrops(t *testing.T) {
	if n := new(carillonv1.CreateJobRequest).ProtoReflect().Descriptor().Fields().Len(); n != 2 {
		t.Errorf("CreateJobRequest has %d fields, but the function outgoing copies 2", n)
	}
}
