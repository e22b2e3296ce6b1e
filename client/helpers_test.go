package client_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"
	"go.uber.org/goleak"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	"github.com/carillon-scheduler/carillon/node/faulty"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestMain(m *testing.M) {
	testtier.Parallelism(8)
	goleak.VerifyTestMain(m)
}

// in runs a test in a bubble with its own clock, with a real node in memory and a client of it. A bubble ends only when every
// goroutine in it has, so that each of these tests is also one for leaks.
func in(t *testing.T, test func(t *testing.T, s *faulty.Server, c *client.Client)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := faulty.Start(t)
		c := newClient(t, s)
		test(t, s, c)
	})
}

func newClient(t *testing.T, s *faulty.Server, opts ...client.Option) *client.Client {
	t.Helper()
	return dial(t, "", append([]client.Option{client.WithTransport(s)}, opts...)...)
}

func now() *client.Schedule { return client.After(0) }

// create accepts a job that is due at once, and returns its execution's id.
func create(t *testing.T, c *client.Client, job client.Job) string {
	t.Helper()
	if job.Schedule == nil {
		job.Schedule = now()
	}
	receipt, err := c.Create(t.Context(), job)
	if err != nil {
		t.Fatal(err)
	}
	for e, err := range c.ListExecutions(t.Context(), &carillonv1.ListExecutionsRequest{
		Tenant: receipt.Tenant, JobId: receipt.ID,
	}) {
		if err != nil {
			t.Fatal(err)
		}
		return e.GetId()
	}
	t.Fatalf("job %s has no execution", receipt.ID)
	return ""
}

// work runs a worker until the returned function is called, which waits for its end.
func work(t *testing.T, c *client.Client, config client.WorkerConfig, h client.Handler) (stop func()) {
	t.Helper()
	if config.Queues == nil {
		config.Queues = []string{"default"}
	}
	config.Name = "w1"
	w := client.NewWorker(c, config, h)
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- w.Run(ctx) }()
	return func() {
		t.Helper()
		cancel()
		if err := <-ended; err != nil {
			t.Errorf("worker ended with %v", err)
		}
	}
}

// until waits for an execution's state, for at most an hour of the bubble's time.
func until(t *testing.T, s *faulty.Server, id string, state carillonv1.ExecutionState) *carillonv1.Execution {
	t.Helper()
	for began := time.Now(); time.Since(began) < time.Hour; time.Sleep(max(10*time.Millisecond, time.Since(began)/200)) {
		synctest.Wait() // or the server could be ahead of a worker that has yet to read its response
		if e := s.Execution(id); e.GetState() == state {
			return e
		}
	}
	t.Fatalf("execution %s is %s, want %s", id, s.Execution(id).GetState(), state)
	return nil
}

// loseLease drops all heartbeats until the lease of an execution's first attempt has expired. Other leases must be longer.
func loseLease(s *faulty.Server, id string) {
	s.Before(func(_ context.Context, call faulty.Call) error {
		if call.Method == "Heartbeat" {
			return faulty.Fail(connect.CodeUnavailable, "the heartbeat is lost")
		}
		return nil
	})
	defer s.Before(nil)
	for s.Execution(id).GetState() == leased {
		time.Sleep(100 * time.Millisecond)
	}
}

// reportLeases tells workers that their leases have the given length, although the node keeps them for as long as their jobs ask.
// A test of an outage needs that: a cluster without a leader expires no lease, but this node runs on behind the failing transport.
func reportLeases(s *faulty.Server, length time.Duration) {
	s.After(func(_ context.Context, call faulty.Call) error {
		claimed, _ := call.Response.(*carillonv1.ClaimResponse)
		for _, lease := range claimed.GetLeases() {
			lease.LeaseLength = durationpb.New(length)
		}
		return nil
	})
}
