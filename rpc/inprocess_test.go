package rpc

import (
	"context"
	"crypto/tls"
	"errors"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/proto/carillon/v1/carillonv1connect"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// originRecorder notes the connection of each caller that it authenticates.
type originRecorder struct {
	*guardedScene
	last access.Origin
}

func (o *originRecorder) Authenticate(r *http.Request) (*access.Principal, error) {
	o.last = access.Origin{Address: r.RemoteAddr, TLS: r.TLS}
	return o.guardedScene.Authenticate(r)
}

func TestInProcessCallsAreGuardedLimitedCountedAndTraced(t *testing.T) {
	g, metrics, traced := newGuardedScene(t), &recorder{}, tracetest.NewSpanRecorder()
	origins := &originRecorder{guardedScene: g}
	h := must(NewHandler(optionsOn(g.b, Options{
		Logger: testLogger(t), Authenticator: origins, Limiter: g, Audit: g, Metrics: metrics,
		TracerProvider: sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(traced)),
	})))
	defer h.InProcess.Close()
	jobs := carillonv1connect.NewJobServiceClient(connect.NewClient(h.InProcess))
	job := func(payloadBytes int) []*carillonv1.CreateJobRequest {
		return []*carillonv1.CreateJobRequest{{Job: &carillonv1.JobSpec{Tenant: "acme", Queue: "mail", Payload: make([]byte, payloadBytes)}}}
	}
	const traceID = "4bf92f3577b34da6a3ce929d0e0e4736"
	origin := access.Origin{Address: "192.0.2.1:4000", TLS: new(tls.ConnectionState)}
	for _, c := range []struct {
		caller     string
		items      []*carillonv1.CreateJobRequest
		isLimited  bool
		code, text string
	}{
		{caller: "producer", items: job(1), code: "ok"},
		{caller: "stranger", items: job(1), code: "unauthenticated"},
		{caller: "viewer", items: job(1), code: "permission_denied"},
		{caller: "producer", items: job(1), isLimited: true, code: "resource_exhausted"},
		{caller: "producer", items: job(limits.MaxBatchBytes), code: "invalid_argument", text: "bytes; at most"},
		{caller: "producer", items: make([]*carillonv1.CreateJobRequest, limits.MaxParts+1), code: "invalid_argument", text: "nested messages"},
	} {
		g.limited, g.records, metrics.calls = c.isLimited, nil, nil
		traced.Reset()
		ctx, info := connect.NewClientContext(access.WithOrigin(t.Context(), origin))
		info.RequestHeader().Set("Authorization", c.caller)
		info.RequestHeader().Set("Traceparent", "00-"+traceID+"-00f067aa0ba902b7-01")
		_, err := jobs.BatchCreateJobs(ctx, &carillonv1.BatchCreateJobsRequest{Items: c.items, RequestId: "r"})
		if (err == nil) != (c.code == "ok") || err != nil && (connect.CodeOf(err).String() != c.code || !strings.Contains(err.Error(), c.text)) {
			t.Errorf("got %v, want %s with %q", err, c.code, c.text)
		}
		if want := carillonv1connect.JobServiceBatchCreateJobsProcedure + " " + c.code; !slices.Equal(metrics.calls, []string{want}) {
			t.Errorf("%s: counted %v", c.code, metrics.calls)
		}
		if isDenied := c.code == "unauthenticated" || c.code == "permission_denied"; isDenied != (len(g.records) == 1) {
			t.Errorf("%s: the audit log has %v", c.code, g.records)
		}
		if ended := traced.Ended(); len(ended) != 1 || ended[0].SpanContext().TraceID().String() != traceID {
			t.Errorf("%s: the spans are %v", c.code, ended)
		}
		if origins.last != origin {
			t.Errorf("%s: the caller was at %v", c.code, origins.last)
		}
	}
	if g.charged["acme"] != 1 {
		t.Errorf("the tenants were charged %v", g.charged)
	}
}

// latePoller grants its leases only once the poll's context has ended and resume is closed.
type latePoller struct {
	*fakeBackend
	resume chan struct{}
}

func (p latePoller) Poll(ctx context.Context, req backend.PollRequest) ([]*storagev1.Execution, error) {
	leases, err := p.fakeBackend.Poll(ctx, req)
	<-ctx.Done()
	<-p.resume
	return leases, err
}

func TestClosingTheInProcessTransportWaitsForAnAbandonedCallToReleaseItsLeases(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newScene(t, 1)
		s.create(&carillonv1.JobSpec{Id: "j", Schedule: in(0)})
		s.b.pass(1)
		poller := latePoller{s.b, make(chan struct{})}
		h := must(NewHandler(optionsOn(poller, Options{Logger: testLogger(t)})))
		workers := carillonv1connect.NewWorkerServiceClient(connect.NewClient(h.InProcess))
		claim := &carillonv1.ClaimRequest{Worker: "w", Queues: []string{limits.DefaultName}}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := workers.Claim(ctx, claim); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("the claim returned %v", err)
		}
		close(poller.resume)
		h.InProcess.Close()
		if len(s.b.released) != 1 {
			t.Errorf("released %v", s.b.released)
		}
		if _, err := workers.Claim(t.Context(), claim); connect.CodeOf(err) != connect.CodeUnavailable {
			t.Errorf("a claim after Close returned %v", err)
		}
	})
}
