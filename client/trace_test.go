package client_test

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	"go.opentelemetry.io/otel/trace"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/node/faulty"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestBatchesCarryTheTraceContext(t *testing.T) {
	in(t, func(t *testing.T, s *faulty.Server, _ *client.Client) {
		id := trace.TraceID{1}
		ctx := trace.ContextWithSpanContext(t.Context(), trace.NewSpanContext(trace.SpanContextConfig{TraceID: id, SpanID: trace.SpanID{2}}))
		c := dial(t, "", client.WithTransport(doer(func(req *http.Request) (*http.Response, error) {
			if time.Sleep(time.Millisecond); !strings.Contains(req.Header.Get("Traceparent"), id.String()) {
				t.Errorf("%s is not in the trace", req.URL.Path)
			}
			return s.Do(req)
		})))
		s.Before(func(_ context.Context, call faulty.Call) error {
			batch, _ := call.Request.(*carillonv1.BatchCreateJobsRequest)
			for _, item := range batch.GetItems() {
				if !strings.Contains(item.GetJob().GetHeaders()["traceparent"], id.String()) {
					t.Errorf("job %s is not in the trace", item.GetJob().GetId())
				}
			}
			return nil
		})
		if err := errors.Join(createAll(ctx, c, 10, numbered)...); err != nil {
			t.Fatal(err)
		}
		item := &carillonv1.CreateJobRequest{Job: numbered(10).Spec()}
		checked(c.BatchCreateJobs(ctx, &carillonv1.BatchCreateJobsRequest{Items: []*carillonv1.CreateJobRequest{item}}))
		if len(item.Job.Headers) > 0 {
			t.Error("the caller's job was changed")
		}
	})
}
