package rpc

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"

	"github.com/carillon-scheduler/carillon/internal/server/backend"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/proto/carillon/v1/carillonv1connect"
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
	jobs, workers := carillonv1connect.NewJobServiceClient(a.client, a.url), carillonv1connect.NewWorkerServiceClient(a.client, a.url)
	created := must(jobs.CreateJob(t.Context(), connect.NewRequest(&carillonv1.CreateJobRequest{Job: &carillonv1.JobSpec{Id: "j", Schedule: in(time.Hour)}})))
	if created.Header().Get("Carillon-Isolated") != "" {
		t.Error("a connected node says that it is isolated")
	}
	rejected := func(err error, ambiguous bool) {
		t.Helper()
		failed, ok := errors.AsType[*connect.Error](err)
		if !ok || failed.Code() != connect.CodeUnavailable || failed.Meta().Get("Carillon-Isolated") != "true" ||
			strings.Contains(failed.Message(), "may have been applied") != ambiguous {
			t.Errorf("got %v, want unavailable with the header (ambiguous: %t)", err, ambiguous)
		}
	}
	_, err := workers.Claim(t.Context(), connect.NewRequest(&carillonv1.ClaimRequest{Worker: "w", Queues: []string{"q"}}))
	rejected(err, true)
	_, err = workers.Heartbeat(t.Context(), connect.NewRequest(&carillonv1.HeartbeatRequest{}))
	rejected(err, false)
	_, err = jobs.GetJob(t.Context(), connect.NewRequest(&carillonv1.GetJobRequest{Id: "j"}))
	rejected(err, false)

	stale := must(jobs.GetJob(t.Context(), connect.NewRequest(&carillonv1.GetJobRequest{Id: "j", Stale: true})))
	clock := must(carillonv1connect.NewClusterServiceClient(a.client, a.url).GetClock(t.Context(), connect.NewRequest(&carillonv1.GetClockRequest{})))
	health := must(a.client.Post(a.url+"/grpc.health.v1.Health/Check", "application/json", strings.NewReader("{}")))
	defer health.Body.Close()
	for name, header := range map[string]http.Header{"stale read": stale.Header(), "clock": clock.Header(), "health check": health.Header} {
		if header.Get("Carillon-Isolated") != "true" {
			t.Errorf("the %s has the headers %v", name, header)
		}
	}
}
