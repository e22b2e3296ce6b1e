package client_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/node/faulty"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// failingCreates fails every create, either as a call or as an item of a batch. A failure
// has a retry hint, which means "not applied", unless it is a job's first and ambiguous is set.
func failingCreates(ambiguous, firstAsItem, laterAsItem bool) faulty.Hook {
	var seen sync.Map
	return func(_ context.Context, call faulty.Call) error {
		batch, isBatch := call.Request.(*carillonv1.BatchCreateJobsRequest)
		items := batch.GetItems()
		if one, ok := call.Request.(*carillonv1.CreateJobRequest); ok {
			items = append(items, one)
		} else if !isBatch {
			return nil
		}
		time.Sleep(time.Millisecond) // lets concurrent creates merge
		failed, asItem := faulty.Fail(connect.CodeUnavailable, "no leader", hint(time.Minute)), laterAsItem
		res := &carillonv1.BatchCreateJobsResponse{}
		for _, item := range items {
			itemErr := &carillonv1.ItemError{Code: "unavailable", RetryAfter: durationpb.New(time.Minute)}
			if _, again := seen.LoadOrStore(item.GetIdempotencyKey(), true); !again && ambiguous {
				itemErr.RetryAfter, asItem, failed = nil, firstAsItem, faulty.Fail(connect.CodeUnavailable, "leader lost")
			}
			res.Results = append(res.Results, &carillonv1.BatchCreateJobsResult{Result: &carillonv1.BatchCreateJobsResult_Error{Error: itemErr}})
		}
		if isBatch && asItem {
			return faulty.Reply(res)
		}
		return failed
	}
}

func TestNotAppliedCoversEveryTry(t *testing.T) {
	for _, tc := range []struct{ ambiguous, firstAsItem, laterAsItem bool }{
		{false, false, false}, {false, true, true}, {true, false, false}, {true, false, true}, {true, true, false}, {true, true, true},
	} {
		in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
			s.Before(failingCreates(tc.ambiguous, tc.firstAsItem, tc.laterAsItem))
			check := func(call string, err error) {
				if failed, ok := errors.AsType[*client.Error](err); !ok || failed.NotApplied == tc.ambiguous {
					t.Errorf("%+v: %s has the wrong NotApplied: %v", tc, call, err)
				}
			}
			var creates sync.WaitGroup
			for i := range 5 {
				creates.Go(func() {
					_, err := c.Create(t.Context(), numbered(i))
					check("Create", err)
				})
			}
			creates.Wait()
			results, err := c.BatchCreateJobs(t.Context(), &carillonv1.BatchCreateJobsRequest{Items: []*carillonv1.CreateJobRequest{{Job: numbered(0).Spec()}}})
			if err == nil {
				err = results[0].Err
			}
			check("BatchCreateJobs", err)
		})
	}
}
