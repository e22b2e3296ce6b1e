package rpc

import (
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/carillon-scheduler/carillon/internal/api/routing"
	"github.com/carillon-scheduler/carillon/internal/testutil/testnet"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/proto/carillon/v1/carillonv1connect"
)

func TestANodeRefusesCallersThatHaveSeenALaterFailover(t *testing.T) {
	var epoch atomic.Uint64
	a := newAPI(t, newFakeBackend(4), Options{ClusterID: "c1", FailoverEpoch: epoch.Load})
	create := func(seen string) (*connect.Header, error) {
		req := &carillonv1.CreateJobRequest{Job: &carillonv1.JobSpec{Id: "j", Schedule: in(time.Hour)}}
		ctx, info := connect.NewClientContext(t.Context())
		info.RequestHeader().Set(routing.FailoverHeader, seen)
		_, err := carillonv1connect.NewJobServiceClient(testnet.RPCClient(a.client, a.url)).CreateJob(ctx, req)
		return info.ResponseHeader(), err
	}

	_, err := create("c1/2")
	failed, ok := errors.AsType[*connect.Error](err)
	isHint := func(d *connect.ErrorDetail) bool { return d.Type == "carillon.v1.RetryHint" }
	if !ok || failed.Code() != connect.CodeUnavailable || !slices.ContainsFunc(failed.Details(), isHint) {
		t.Errorf("a node that never failed over responds with %v, want unavailable and a retry hint", err)
	}
	if res := a.do("GET", "/v1/jobs/j", ""); res.status != 404 || res.header.Get(routing.FailoverHeader) != "" {
		t.Errorf("after the refusal, the job has the status %d and the headers %v", res.status, res.header)
	}

	epoch.Store(2)
	for _, line := range []string{"GET /v1/jobs/j", "POST /grpc.health.v1.Health/Check"} {
		method, path, _ := strings.Cut(line, " ")
		if res := a.do(method, path, "", routing.FailoverHeader+": c1/3"); res.status != 503 || res.header.Get("Carillon-Isolated") != "true" {
			t.Errorf("%s with a later epoch has the status %d and the headers %v", line, res.status, res.header)
		}
	}
	for _, seen := range []string{"", "c1/1", "c1/2", "c2/9", "c1", "c1/", "/9", "c1/-9", "c1/9x", "c1/9/9", "c1/" + strings.Repeat("9", 16)} {
		if header, err := create(seen); err != nil || header.Get(routing.FailoverHeader) != "c1/2" {
			t.Errorf("with the header %q: %v, %v", seen, header, err)
		}
	}
}

func TestBrowsersMayUseTheFailoverEpoch(t *testing.T) {
	const origin = "https://app.example"
	a := newAPI(t, newFakeBackend(1), Options{CORSOrigins: []string{origin}})
	preflight := a.do("OPTIONS", "/v1/jobs", "", "Origin: "+origin, "Access-Control-Request-Method: POST", "Access-Control-Request-Headers: carillon-failover")
	if got := preflight.header.Get("Access-Control-Allow-Headers"); got != "carillon-failover" {
		t.Errorf("the allowed headers are %q", got)
	}
	if got := a.do("GET", "/v1/jobs", "", "Origin: "+origin).header.Get("Access-Control-Expose-Headers"); !strings.Contains(got, routing.FailoverHeader) {
		t.Errorf("the exposed headers are %q", got)
	}
}
