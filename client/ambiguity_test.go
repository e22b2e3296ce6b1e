package client_test

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"path"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/clienttest/fake"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// failingCreates fails every create, either as a call or as an item of a batch. A failure
// has a retry hint, which means "not applied", unless it is a job's first and ambiguous is set.
func failingCreates(ambiguous, firstAsItem, laterAsItem bool) client.Option {
	var seen sync.Map
	return client.WithTransport(doer(func(r *http.Request) (*http.Response, error) {
		req := &carillonv1.BatchCreateJobsRequest{}
		decode, isBatch := req.UnmarshalVT, path.Base(r.URL.Path) == "BatchCreateJobs"
		if !isBatch {
			req.Items = []*carillonv1.CreateJobRequest{{}}
			decode = req.Items[0].UnmarshalVT
		}
		if err := decode(checked(io.ReadAll(r.Body))); err != nil {
			return nil, err
		}
		time.Sleep(time.Millisecond) // lets concurrent creates merge
		hint, asItem := durationpb.New(time.Minute), laterAsItem
		failed := fake.Fail(connect.CodeUnavailable, "no leader", &carillonv1.RetryHint{RetryAfter: hint})
		res := &carillonv1.BatchCreateJobsResponse{}
		for _, item := range req.GetItems() {
			itemErr := &carillonv1.ItemError{Code: "unavailable", RetryAfter: hint}
			if _, again := seen.LoadOrStore(item.GetIdempotencyKey(), true); !again && ambiguous {
				itemErr.RetryAfter, asItem, failed = nil, firstAsItem, fake.Fail(connect.CodeUnavailable, "leader lost")
			}
			res.Results = append(res.Results, &carillonv1.BatchCreateJobsResult{Result: &carillonv1.BatchCreateJobsResult_Error{Error: itemErr}})
		}
		w := httptest.NewRecorder()
		if !isBatch || !asItem {
			err := connecthttp.NewErrorWriter().Write(w, r, failed)
			return w.Result(), err
		}
		w.Header().Set("Content-Type", "application/proto")
		_, err := w.Write(checked(res.MarshalVT()))
		return w.Result(), err
	}))
}

func TestNotAppliedCoversEveryTry(t *testing.T) {
	for _, tc := range []struct{ ambiguous, firstAsItem, laterAsItem bool }{
		{false, false, false}, {false, true, true}, {true, false, false}, {true, false, true}, {true, true, false}, {true, true, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := dial(t, "", failingCreates(tc.ambiguous, tc.firstAsItem, tc.laterAsItem))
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
