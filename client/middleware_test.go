package client_test

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.opentelemetry.io/otel/trace"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/node/faulty"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestMiddlewareWrapsTheHandlerFirstOutermost(t *testing.T) {
	in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
		var said []string
		saying := func(name string) client.Middleware {
			return func(next client.Handler) client.Handler {
				return func(ctx context.Context, e *client.Execution) ([]byte, error) {
					said = append(said, name)
					result, err := next(ctx, e)
					said = append(said, name+" saw "+strings.SplitN(err.Error(), "\n", 2)[0])
					return result, err
				}
			}
		}
		id := create(t, c, client.Job{ID: "a", Retry: &client.RetryPolicy{MaxAttempts: 1}})
		config := client.WorkerConfig{Middleware: []client.Middleware{saying("outer"), saying("inner")}}
		stop := work(t, c, config, func(context.Context, *client.Execution) ([]byte, error) { panic("boom") })
		until(t, s, id, dead)
		stop()
		if want := []string{"outer", "inner", "inner saw panic: boom", "outer saw panic: boom"}; !slices.Equal(said, want) {
			t.Errorf("said %q", said)
		}
	})
}

func TestMiddlewareThatPanicsFailsTheAttempt(t *testing.T) {
	in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
		id := create(t, c, client.Job{ID: "a", Retry: &client.RetryPolicy{MaxAttempts: 1}})
		config := client.WorkerConfig{Middleware: []client.Middleware{func(client.Handler) client.Handler {
			return func(context.Context, *client.Execution) ([]byte, error) { panic("its own") }
		}}}
		stop := work(t, c, config, func(context.Context, *client.Execution) ([]byte, error) { return nil, nil })
		if e := until(t, s, id, dead); !strings.HasPrefix(e.GetError(), "panic: its own") {
			t.Errorf("error %s", e.GetError())
		}
		stop()
	})
}

func TestLoggerOfTheContextKnowsTheExecution(t *testing.T) {
	in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
		var log bytes.Buffer
		var mu sync.Mutex
		id := create(t, c, client.Job{ID: "a"})
		config := client.WorkerConfig{Logger: slog.New(slog.NewTextHandler(locked{&mu, &log}, nil))}
		stop := work(t, c, config, func(ctx context.Context, _ *client.Execution) ([]byte, error) {
			client.Logger(ctx).Info("sending", "to", "ada")
			return nil, nil
		})
		until(t, s, id, succeeded)
		stop()
		if want := "msg=sending worker=w1 execution=" + id + " attempt=1 to=ada\n"; !strings.Contains(log.String(), want) {
			t.Errorf("the log has %s", &log)
		}
	})
	if client.Logger(t.Context()) != slog.Default() {
		t.Error("a context of no execution has a logger of its own")
	}
}

const (
	traceID = "4bf92f3577b34da6a3ce929d0e0e4736"
	spanID  = "00f067aa0ba902b7"
)

// within is a context in the trace above.
func within(t *testing.T) context.Context {
	t.Helper()
	tid, err := trace.TraceIDFromHex(traceID)
	if err != nil {
		t.Fatal(err)
	}
	sid, err := trace.SpanIDFromHex(spanID)
	if err != nil {
		t.Fatal(err)
	}
	return trace.ContextWithSpanContext(t.Context(), trace.NewSpanContext(trace.SpanContextConfig{
		TraceID: tid, SpanID: sid, TraceFlags: trace.FlagsSampled,
	}))
}

func TestTraceGoesFromTheProducerToTheHandler(t *testing.T) {
	in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
		job := client.Job{ID: "a", Schedule: now(), Headers: map[string]string{"x": "y"}}
		if _, err := c.Create(within(t), job); err != nil {
			t.Fatal(err)
		}
		if len(job.Headers) != 1 {
			t.Errorf("the caller's headers were changed: %v", job.Headers)
		}
		got := make(chan trace.SpanContext, 1)
		stop := work(t, c, client.WorkerConfig{}, func(ctx context.Context, e *client.Execution) ([]byte, error) {
			if e.Headers["x"] != "y" || e.Headers["traceparent"] != "00-"+traceID+"-"+spanID+"-01" {
				t.Errorf("headers %v", e.Headers)
			}
			got <- trace.SpanContextFromContext(ctx)
			return nil, nil
		})
		if span := <-got; span.TraceID().String() != traceID || span.SpanID().String() != spanID || !span.IsRemote() || !span.IsSampled() {
			t.Errorf("the handler is in trace %v", span)
		}
		stop()
	})
}

func TestTraceStaysOutOfRecurringJobsAndOfHeadersThatHaveOne(t *testing.T) {
	in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
		own := "00-11111111111111111111111111111111-2222222222222222-00"
		for _, job := range []client.Job{
			{ID: "recurring", Schedule: client.Every(time.Hour)},
			{ID: "own", Schedule: now(), Headers: map[string]string{"traceparent": own}},
		} {
			if _, err := c.Create(within(t), job); err != nil {
				t.Fatal(err)
			}
			got, err := c.GetJob(t.Context(), &carillonv1.GetJobRequest{Id: job.ID})
			if err != nil {
				t.Fatal(err)
			}
			if got.GetHeaders()["traceparent"] != job.Headers["traceparent"] {
				t.Errorf("%s has headers %v", job.ID, got.GetHeaders())
			}
		}
	})
}

func TestMetricsCountWhatTheWorkerDoes(t *testing.T) {
	in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
		m := client.NewMetrics()
		registry := prometheus.NewPedanticRegistry()
		registry.MustRegister(m)
		ids := jobsWithLeases(t, c, 3*time.Second, time.Hour, time.Hour, time.Hour)
		release := make(chan struct{})
		stop := work(t, c, client.WorkerConfig{Concurrency: 1, Metrics: m}, func(ctx context.Context, e *client.Execution) ([]byte, error) {
			switch {
			case e.ID == ids[0] && e.Attempt == 1:
				loseLease(s, e.ID)
				<-ctx.Done()
				<-release
				return nil, ctx.Err()
			case e.ID == ids[1]:
				return nil, client.NonRetryable(errors.New("no"))
			}
			return nil, nil
		})
		time.Sleep(time.Minute)
		want(t, registry, map[string]float64{
			"carillon_worker_prefetched{default}": 0, "carillon_worker_running{default}": 1, "carillon_worker_claimed_total{default}": 1,
			"carillon_worker_claim_seconds": 1, "carillon_worker_claims_failed_total": 0,
			"carillon_worker_completions_total": 0,
		})
		close(release)
		for _, id := range []string{ids[0], ids[2], ids[3]} {
			until(t, s, id, succeeded)
		}
		stop()
		want(t, registry, map[string]float64{
			"carillon_worker_prefetched{default}": 0, "carillon_worker_running{default}": 0, "carillon_worker_claimed_total{default}": 5,
			"carillon_worker_leases_lost_total{default}": 1, "carillon_worker_claim_seconds": 5, "carillon_worker_claims_failed_total": 0,
			"carillon_worker_completions_total": 4, "carillon_worker_handler_seconds{default}": 5,
			"carillon_worker_ended_total{abandoned,default}": 1, "carillon_worker_ended_total{failed_final,default}": 1,
			"carillon_worker_ended_total{succeeded,default}": 3,
		})
	})
}

// want compares what is gathered, histograms by their counts, with series named by the values of their labels.
func want(t *testing.T, from prometheus.Gatherer, series map[string]float64) {
	t.Helper()
	families, err := from.Gather()
	if err != nil {
		t.Fatal(err)
	}
	got := make(map[string]float64)
	for _, f := range families {
		for _, m := range f.GetMetric() {
			var values []string
			for _, l := range m.GetLabel() {
				values = append(values, l.GetValue())
			}
			name := f.GetName()
			if len(values) > 0 {
				name += "{" + strings.Join(values, ",") + "}"
			}
			got[name] = m.GetGauge().GetValue() + m.GetCounter().GetValue() + float64(m.GetHistogram().GetSampleCount())
		}
	}
	if !maps.Equal(got, series) {
		t.Errorf("metrics are %v, want %v", got, series)
	}
}
