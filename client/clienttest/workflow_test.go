package clienttest_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/clienttest"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestStepsAreRoutedByHeaderThenNameThenDefault(t *testing.T) {
	srv := clienttest.Start(t)
	say := func(text string) client.Handler {
		return func(_ context.Context, e *client.Execution) ([]byte, error) {
			if e.Item != nil {
				return fmt.Appendf(nil, "%s %s[%d] %s", text, e.Step, *e.Item, e.Payload), nil
			}
			return fmt.Appendf(nil, "%s%s", text, e.Payload), nil
		}
	}
	srv.Work(client.WorkerConfig{Queues: []string{"default"}}, client.Mux(map[string]client.Handler{
		"list": say(""), "charge": say("name"), "mail": say("header "), "report": say("wrong"), "": say("default"),
	}))
	receipt := createKind(t, srv, client.Kind[[]int, struct{}]{Name: "billing"}, []int{7, 8}, client.Job{Steps: []client.Step{
		{Name: "list"},
		{Name: "charge", After: []string{"list"}, ForEach: "list"},
		{Name: "report", After: []string{"charge"}, PayloadFrom: []string{"charge"}, Headers: map[string]string{client.HandlerHeader: "mail"}},
		{Name: "alert", After: []string{"report"}, When: client.WhenFailed},
		{Name: "tidy", After: []string{"alert"}, When: client.WhenAlways, Payload: []byte{}},
	}})
	srv.Advance(time.Second)
	run, err := srv.Client().WaitJob(t.Context(), &carillonv1.WaitJobRequest{Id: receipt.ID})
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for e, err := range srv.Client().ListSteps(t.Context(), &carillonv1.ListStepsRequest{Id: run.GetId(), PageSize: 2}) {
		if err != nil {
			t.Fatal(err)
		}
		got = append(got, string(e.GetResult()))
	}
	if want := []string{"[7,8]", "name charge[0] 7", "name charge[1] 8", `header {"count":2}`, "default"}; !slices.Equal(got, want) {
		t.Errorf("the results are %q, want %q", got, want)
	}
}

// bodyLimit is a proxy that refuses requests above this size.
type bodyLimit int64

func (limit bodyLimit) Do(req *http.Request) (*http.Response, error) {
	if req.ContentLength > int64(limit) {
		return &http.Response{StatusCode: http.StatusRequestEntityTooLarge, Header: http.Header{}, Body: http.NoBody, Request: req}, nil
	}
	return http.DefaultClient.Do(req)
}

func TestASplitBatchCreatesNothingAfterAFailedItemOfItsSequence(t *testing.T) {
	srv := clienttest.Start(t)
	c, data := srv.NewClient(client.WithTransport(bodyLimit(5000))), make([]byte, 2000)
	for key, bad := range map[string]client.Job{"invalid": {Priority: new(uint32(99))}, "large": {Payload: make([]byte, 5000)}} {
		bad.SequenceKey = key
		good, other := client.Job{Queue: "default", SequenceKey: key, Payload: data}, client.Job{Queue: "other", SequenceKey: key, Payload: data}
		req := &carillonv1.BatchCreateJobsRequest{RequestId: key}
		for _, job := range []client.Job{good, bad, good, other, good, other} {
			req.Items = append(req.Items, job.Request())
		}
		results, err := c.BatchCreateJobs(t.Context(), req)
		if err != nil {
			t.Fatal(err)
		}
		for i, want := range []error{nil, client.ErrInvalid, client.ErrEarlierItemFailed, nil, client.ErrEarlierItemFailed, nil} {
			if !errors.Is(results[i].Err, want) {
				t.Errorf("%s: item %d has the error %v, want %v", key, i, results[i].Err, want)
			}
		}
		stored := 0
		for range c.ListJobs(t.Context(), &carillonv1.ListJobsRequest{IdPrefix: "{" + key + "}"}) {
			stored++
		}
		if stored != 3 {
			t.Errorf("%s: %d jobs were created, want 3", key, stored)
		}
	}
}

func TestOneCallersRefusalDoesNotFailAnothersJobInTheSequence(t *testing.T) {
	c := clienttest.Start(t).Client()
	var callers sync.WaitGroup
	for i := range 100 {
		callers.Go(func() {
			job, want := client.Job{SequenceKey: "account"}, error(nil)
			if i%2 == 0 {
				job.Priority, want = new(uint32(99)), client.ErrInvalid
			}
			if _, err := c.Create(t.Context(), job); !errors.Is(err, want) {
				t.Errorf("create %d: %v, want %v", i, err, want)
			}
		})
	}
	callers.Wait()
}

func TestATruncatedItemFailsWhereItIsRead(t *testing.T) {
	srv := clienttest.Start(t)
	srv.Work(client.WorkerConfig{Queues: []string{"default"}}, client.Mux(map[string]client.Handler{
		"list": func(context.Context, *client.Execution) ([]byte, error) { return []byte("2"), nil },
		"each": func(_ context.Context, e *client.Execution) ([]byte, error) {
			return []byte(strings.Repeat("x", []int{client.MaxResult + 1, 3}[*e.Item])), nil
		},
		"read": func(ctx context.Context, e *client.Execution) (seen []byte, _ error) {
			for item, err := range e.Items(ctx, "each") {
				seen = fmt.Appendf(seen, "%d bytes, truncated: %t; ", len(item.Result), errors.Is(err, client.ErrResultTruncated))
			}
			return seen, nil
		},
	}))
	receipt := createKind(t, srv, client.Kind[int, struct{}]{Name: "report"}, 0, client.Job{Steps: []client.Step{
		{Name: "list"}, {Name: "each", After: []string{"list"}, ForEach: "list"}, {Name: "read", After: []string{"each"}},
	}})
	srv.Advance(time.Second)
	run, err := srv.Client().WaitJob(t.Context(), &carillonv1.WaitJobRequest{Id: receipt.ID})
	if want := "0 bytes, truncated: true; 3 bytes, truncated: false; "; err != nil || string(run.GetResult()) != want {
		t.Errorf("the last step saw %q, %v; want %q", run.GetResult(), err, want)
	}
}
