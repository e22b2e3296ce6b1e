package integration

import (
	"context"
	"crypto/rand"
	"errors"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"connectrpc.com/connect/v2"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// callKinds has one call for each way in which a node depends on the others.
var callKinds = map[string]func(ctx context.Context, s *server) error{
	"writes to all shards": func(ctx context.Context, s *server) error {
		var items []*carillonv1.CreateJobRequest
		for range 32 {
			items = append(items, &carillonv1.CreateJobRequest{Job: &carillonv1.JobSpec{Queue: "later", Schedule: in(24 * time.Hour)}})
		}
		res, err := unaryOf(s.jobs().BatchCreateJobs, &carillonv1.BatchCreateJobsRequest{Items: items})(ctx)
		for _, r := range res.GetResults() {
			if r.GetError() != nil {
				return errors.New(r.GetError().GetMessage())
			}
		}
		return err
	},
	"reads of all shards": func(ctx context.Context, s *server) error {
		_, err := unaryOf(s.executions().ListExecutions, &carillonv1.ListExecutionsRequest{Queue: "unused"})(ctx)
		return err
	},
	"writes to etcd": func(ctx context.Context, s *server) error {
		name := strings.ToLower(rand.Text())
		if _, err := unaryOf(s.queues().CreateQueue, &carillonv1.CreateQueueRequest{Queue: &carillonv1.Queue{Name: name}})(ctx); err != nil {
			return err
		}
		_, err := unaryOf(s.queues().DeleteQueue, &carillonv1.DeleteQueueRequest{Name: name})(ctx)
		return err
	},
}

// awaitCalls waits until every kind of call has a result that satisfies ok at each of the nodes, and logs how long each kind took.
func (f *fleet) awaitCalls(what string, nodes []*server, ok func(error, *connect.Header) bool) {
	f.t.Helper()
	began := time.Now()
	var kinds sync.WaitGroup
	for kind, call := range callKinds {
		kinds.Go(func() {
			var calls sync.WaitGroup
			for _, s := range nodes {
				calls.Go(func() {
					ctx, cancel := context.WithTimeout(f.t.Context(), hangTimeout+callTimeout)
					defer cancel()
					ctx, lastCall := connect.NewClientContext(ctx)
					var err error
					if !poll(func() bool { err = call(ctx, s); return ok(err, lastCall.ResponseHeader()) }) {
						f.t.Errorf("waited until %s %s, but at %s they end with: %v\n%s", kind, what, f.name(s), err, s.seen())
					}
				})
			}
			if calls.Wait(); f.t.Failed() {
				return
			}
			f.t.Logf("%s %s after %v", kind, what, time.Since(began).Round(time.Millisecond))
		})
	}
	if kinds.Wait(); f.t.Failed() {
		f.t.FailNow()
	}
}

func (f *fleet) awaitServing(nodes ...*server) {
	f.t.Helper()
	f.awaitCalls("work", nodes, func(err error, _ *connect.Header) bool { return err == nil })
}

// awaitIsolated waits until a node rejects calls without trying them.
func (f *fleet) awaitIsolated(s *server) {
	f.t.Helper()
	f.awaitCalls("are rejected", []*server{s}, func(err error, header *connect.Header) bool {
		failed, ok := errors.AsType[*connect.Error](err)
		return ok && failed.Code() == connect.CodeUnavailable && header.Get("Carillon-Isolated") == "true" && len(failed.Details()) > 0
	})
	s.awaitAlarmState("isolated", true)
	if code, _ := s.get("/readyz"); code != http.StatusServiceUnavailable {
		f.t.Errorf("/readyz of an isolated node returns %d", code)
	}
}

func (s *server) awaitAlarmState(name string, raised bool) {
	s.t.Helper()
	s.awaitStatus("the alarm "+name+" has changed", func(c *carillonv1.GetClusterResponse) bool {
		return raised == slices.ContainsFunc(c.GetAlarms(), func(a *carillonv1.Alarm) bool { return a.GetName() == name })
	})
}
