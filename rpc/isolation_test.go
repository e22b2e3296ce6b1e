package rpc

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/carillon-scheduler/carillon/internal/testutil/testnet"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/proto/carillon/v1/carillonv1connect"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// isolatingBackend isolates its node while a claim waits.
type isolatingBackend struct {
	testBackend
	isolate func()
}

func (b isolatingBackend) Poll(ctx context.Context, _ backend.PollRequest) ([]*storagev1.Execution, error) {
	b.isolate()
	<-ctx.Done()
	return nil, ctx.Err()
}

func TestAnIsolatedNodeServesOnlyCallsThatNeedNoQuorum(t *testing.T) {
	connected, isolate := context.WithCancel(t.Context())
	defer isolate()
	a := newAPI(t, isolatingBackend{newFakeBackend(4), isolate}, Options{Connected: func() context.Context { return connected }})
	c := testnet.RPCClient(a.client, a.url)
	jobs, workers := carillonv1connect.NewJobServiceClient(c), carillonv1connect.NewWorkerServiceClient(c)
	ctx, lastCall := connect.NewClientContext(t.Context())
	isMarked := func() bool { return lastCall.ResponseHeader().Get("Carillon-Isolated") == "true" }
	must(jobs.CreateJob(ctx, &carillonv1.CreateJobRequest{Job: &carillonv1.JobSpec{Id: "j", Schedule: in(time.Hour)}}))
	if lastCall.ResponseHeader().Has("Carillon-Isolated") {
		t.Error("a connected node says that it is isolated")
	}
	rejected := func(err error, ambiguous bool) {
		t.Helper()
		failed, ok := errors.AsType[*connect.Error](err)
		if !ok || failed.Code() != connect.CodeUnavailable || !isMarked() ||
			strings.Contains(failed.Message(), "may have been applied") != ambiguous {
			t.Errorf("got %v, want unavailable with the header (ambiguous: %t)", err, ambiguous)
		}
	}
	_, err := workers.Claim(ctx, &carillonv1.ClaimRequest{Worker: "w", Queues: []string{"q"}})
	rejected(err, true)
	_, err = workers.Heartbeat(ctx, &carillonv1.HeartbeatRequest{})
	rejected(err, false)
	_, err = jobs.GetJob(ctx, &carillonv1.GetJobRequest{Id: "j"})
	rejected(err, false)

	must(jobs.GetJob(ctx, &carillonv1.GetJobRequest{Id: "j", Stale: true}))
	if !isMarked() {
		t.Error("the stale read lacks the header")
	}
	must(carillonv1connect.NewClusterServiceClient(c).GetClock(ctx, &carillonv1.GetClockRequest{}))
	if !isMarked() {
		t.Error("the clock lacks the header")
	}
	health := must(a.client.Post(a.url+"/grpc.health.v1.Health/Check", "application/json", strings.NewReader("{}")))
	defer health.Body.Close()
	if health.Header.Get("Carillon-Isolated") != "true" {
		t.Errorf("the health check has the headers %v", health.Header)
	}
}
