package integration

import (
	"context"
	"encoding/hex"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"go.opentelemetry.io/otel/propagation"
	collectorv1 "go.opentelemetry.io/proto/otlp/collector/trace/v1"
	commonv1 "go.opentelemetry.io/proto/otlp/common/v1"
	tracev1 "go.opentelemetry.io/proto/otlp/trace/v1"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	callerTrace  = "4bf92f3577b34da6a3ce929d0e0e4736"
	callerSpan   = "00f067aa0ba902b7"
	callerParent = "00-" + callerTrace + "-" + callerSpan + "-01"
)

// otlpReceiver stores the spans that servers export.
type otlpReceiver struct {
	collectorv1.UnimplementedTraceServiceServer

	mu    sync.Mutex
	spans []exportedSpan
	// raw is everything that was received.
	raw strings.Builder
}

// exportedSpan is a span with its own attributes and those of its resource.
type exportedSpan struct {
	*tracev1.Span
	attributes map[string]string
}

func (r *otlpReceiver) Export(_ context.Context, req *collectorv1.ExportTraceServiceRequest) (*collectorv1.ExportTraceServiceResponse, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.raw.WriteString(req.String())
	for _, resource := range req.ResourceSpans {
		for _, scope := range resource.ScopeSpans {
			for _, span := range scope.Spans {
				attributes := map[string]string{}
				for _, kv := range slices.Concat(resource.Resource.Attributes, span.Attributes) {
					attributes[kv.Key] = kv.Value.GetStringValue()
					if n, ok := kv.Value.Value.(*commonv1.AnyValue_IntValue); ok {
						attributes[kv.Key] = fmt.Sprint(n.IntValue)
					}
				}
				r.spans = append(r.spans, exportedSpan{span, attributes})
			}
		}
	}
	return &collectorv1.ExportTraceServiceResponse{}, nil
}

// receiveOTLP starts a receiver, and returns the environment that makes a server export to it only when it stops.
func receiveOTLP(t *testing.T, protocol string) (*otlpReceiver, []string) {
	r, url := &otlpReceiver{}, ""
	if protocol == "grpc" {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		server := grpc.NewServer()
		collectorv1.RegisterTraceServiceServer(server, r)
		go func() { _ = server.Serve(l) }() // returns at Stop
		t.Cleanup(server.Stop)
		url = "http://" + l.Addr().String()
	} else {
		server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, req *http.Request) {
			var export collectorv1.ExportTraceServiceRequest
			body, err := io.ReadAll(req.Body)
			if err != nil || req.URL.Path != "/v1/traces" || proto.Unmarshal(body, &export) != nil {
				t.Errorf("%s is not an OTLP export: %v", req.URL, err)
			}
			_, _ = r.Export(req.Context(), &export)
		}))
		t.Cleanup(server.Close)
		url = server.URL
	}
	return r, []string{"OTEL_EXPORTER_OTLP_ENDPOINT=" + url, "OTEL_EXPORTER_OTLP_PROTOCOL=" + protocol, "OTEL_BSP_SCHEDULE_DELAY=3600000"}
}

// find returns the spans whose name ends in name, and that have the given key=value attributes.
func (r *otlpReceiver) find(name string, attributes ...string) []exportedSpan {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(r.spans), func(s exportedSpan) bool {
		return !strings.HasSuffix(s.Name, name) || slices.ContainsFunc(attributes, func(pair string) bool {
			key, value, _ := strings.Cut(pair, "=")
			return s.attributes[key] != value
		})
	})
}

func (r *otlpReceiver) one(t *testing.T, name string, attributes ...string) exportedSpan {
	t.Helper()
	found := r.find(name, attributes...)
	if len(found) != 1 {
		t.Fatalf("%d spans %s have %v; all of that name: %v", len(found), name, attributes, r.find(name))
	}
	return found[0]
}

func (r *otlpReceiver) childOf(t *testing.T, parent exportedSpan, name string) exportedSpan {
	t.Helper()
	for _, s := range r.find(name) {
		if slices.Equal(s.ParentSpanId, parent.SpanId) && slices.Equal(s.TraceId, parent.TraceId) {
			return s
		}
	}
	t.Fatalf("span %s has no child %s", parent.Name, name)
	return exportedSpan{}
}

func (s exportedSpan) continuesCaller() bool {
	return hex.EncodeToString(s.TraceId) == callerTrace && hex.EncodeToString(s.ParentSpanId) == callerSpan && s.Kind == tracev1.Span_SPAN_KIND_SERVER
}

// tracedREST makes a REST call with a traceparent header and a token, and checks its status.
func (s *server) tracedREST(traceparent, method, path, body string, want int) {
	s.t.Helper()
	req, err := http.NewRequestWithContext(s.t.Context(), method, s.url(path), strings.NewReader(body))
	if err != nil {
		s.t.Fatal(err)
	}
	req.Header = http.Header{"Traceparent": {traceparent}, "Content-Type": {"application/json"}, "Authorization": {"Bearer crl_private"}}
	res, err := s.http.Do(req)
	if err != nil {
		s.t.Fatal(err)
	}
	defer res.Body.Close()
	if text, _ := io.ReadAll(res.Body); res.StatusCode != want {
		s.t.Fatalf("%s %s: %s %s", method, path, res.Status, text)
	}
}

func TestTracesContinueTheCallersAndHoldNoSecrets(t *testing.T) {
	parallel(t)
	receiver, env := receiveOTLP(t, "http/protobuf")
	s := &server{t: t, dir: t.TempDir(), args: []string{"--shards", "1"}, addr: freeAddr(t), http: newHTTPClient()}
	s.env = append(env, "OTEL_SERVICE_NAME=scheduler", "OTEL_RESOURCE_ATTRIBUTES=deployment.environment.name=test")
	t.Cleanup(s.kill)
	s.start()

	c, err := client.New(s.addr)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	ctx := propagation.TraceContext{}.Extract(t.Context(), propagation.MapCarrier{"traceparent": callerParent})
	if _, err := c.Create(ctx, client.Job{ID: "welcome", Tenant: "acme", Queue: "mail", Payload: []byte("private")}); err != nil {
		t.Fatal(err)
	}
	lease := s.claimOne("w", "mail")
	s.complete(succeeded(lease, "w", "private"), carillonv1.ExecutionState_EXECUTION_STATE_SUCCEEDED)
	s.tracedREST(callerParent, "GET", "/v1/jobs/welcome?tenant=acme", "", http.StatusOK)
	s.tracedREST("malformed", "GET", "/v1/jobs/missing", "", http.StatusNotFound)
	s.tracedREST(strings.TrimSuffix(callerParent, "1")+"0", "GET", "/v1/jobs/unsampled", "", http.StatusNotFound)
	s.tracedREST(callerParent, "GET", "/v1/jobs/crl_private", "", http.StatusNotFound)
	s.tracedREST(callerParent, "GET", "/v1/jobs/%ff", "", http.StatusBadRequest) // must not spoil the export of the others
	s.tracedREST(callerParent, "POST", "/v1/jobs", `{"private": 1}`, http.StatusBadRequest)
	// Only the first 128 jobs of a batch are linked.
	s.createMany(129, func(i int) *carillonv1.JobSpec {
		return &carillonv1.JobSpec{Id: fmt.Sprint("batch-", i), Schedule: in(time.Hour), Headers: map[string]string{"traceparent": callerParent}}
	})
	s.stopCleanly()

	job := []string{"carillon.tenant=acme", "carillon.job.id=welcome", "carillon.code=ok"}
	create := receiver.one(t, "carillon.v1.JobService/CreateJob", append(job, "carillon.queue=mail", "rpc.method=CreateJob",
		"service.name=scheduler", "service.instance.id=n1", "deployment.environment.name=test")...)
	get := receiver.one(t, "/GetJob", append(job, "carillon.queue=mail", "http.route=/v1/jobs/{id}")...)
	if !create.continuesCaller() || !get.continuesCaller() {
		t.Errorf("the spans do not continue the caller's trace:\n%v\n%v", create, get)
	}
	receiver.childOf(t, create, "commit")
	claim := receiver.one(t, "/Claim", "carillon.queue=mail", "carillon.items=1")
	if len(claim.Links) != 1 || hex.EncodeToString(claim.Links[0].TraceId) != callerTrace {
		t.Errorf("the claim does not link to the job's trace: %v", claim)
	}
	receiver.one(t, "/CompleteExecution", append(job, "carillon.execution.id="+lease.GetExecutionId())...)
	if batch := receiver.one(t, "/BatchCreateJobs", "carillon.items=129"); len(batch.Links) != 128 {
		t.Errorf("the batch has %d links", len(batch.Links))
	}
	missing := receiver.one(t, "/GetJob", "carillon.job.id=missing", "carillon.code=not_found")
	if len(missing.ParentSpanId) != 0 || missing.Status.GetCode() == tracev1.Status_STATUS_CODE_ERROR {
		t.Errorf("a caller's mistake should give a root span that has not failed: %v", missing)
	}
	receiver.one(t, "/CreateJob", "carillon.code=invalid_argument")
	for _, text := range []string{"private", "unsampled", lease.GetLeaseToken()} {
		if strings.Contains(receiver.raw.String(), text) {
			t.Errorf("the traces contain %q", text)
		}
	}
}

func TestATraceFollowsAWriteToTheLeader(t *testing.T) {
	parallel(t)
	receiver, env := receiveOTLP(t, "grpc")
	f := newFleet(t, 3, "--shards", "1")
	for _, s := range f.nodes {
		s.env = append(env, "OTEL_TRACES_SAMPLER=parentbased_always_off")
		s.launch()
	}
	f.awaitReady()
	f.nodes[0].awaitStatus("the shard has three voters", whole)
	for i, s := range f.nodes { // at least one of them is not the leader
		s.tracedREST(callerParent, "POST", "/v1/jobs", fmt.Sprintf(`{"id": "job-%d", "schedule": {"delay": "1h"}}`, i), http.StatusOK)
	}
	for _, s := range f.nodes {
		s.stopCleanly()
	}

	forwarded := 0
	for _, create := range receiver.find("/CreateJob", "service.name=carillon") {
		for _, forward := range receiver.find("forward", "carillon.commands=1") {
			if slices.Equal(forward.ParentSpanId, create.SpanId) {
				commit := receiver.childOf(t, receiver.childOf(t, forward, "propose"), "commit")
				if commit.attributes["service.instance.id"] != create.attributes["service.instance.id"] {
					forwarded++
				}
			}
		}
	}
	if forwarded == 0 {
		t.Errorf("no trace leads to a commit on another node: %v", receiver.find(""))
	}
	if unsampled := receiver.find("/GetCluster"); len(unsampled) > 0 {
		t.Errorf("the sampler was ignored: %v", unsampled)
	}
}

func TestABadTracingVariableStopsTheStart(t *testing.T) {
	parallel(t)
	_, env := receiveOTLP(t, "grpc")
	env = append(env, "OTEL_EXPORTER_OTLP_HEADERS=token")
	s := &server{t: t, dir: t.TempDir(), addr: freeAddr(t), env: env}
	t.Cleanup(s.kill)
	s.launch()
	if code := s.exitCode(); code != 2 || !strings.Contains(s.log.String(), "OTEL_EXPORTER_OTLP_HEADERS must be a list") {
		t.Errorf("exit code %d:\n%s", code, s.log)
	}
}
