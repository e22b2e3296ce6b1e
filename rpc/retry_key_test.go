package rpc

import (
	"net/http"
	"testing"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	"github.com/carillon-scheduler/carillon/internal/testutil/testnet"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/proto/carillon/v1/carillonv1connect"
)

func TestARequestThatIsSentTwiceWithOneIdempotencyKeyTakesEffectOnce(t *testing.T) {
	a := newAPI(t, newFakeBackend(1), Options{})
	const batch = `{"items": [{"job": {}}, {"job": {}}]}`
	grpc := carillonv1connect.NewJobServiceClient(testnet.RPCClient(a.client, a.url, connecthttp.WithGRPC()))
	for range 2 {
		a.json(a.do("POST", "/v1/jobs:batchCreate", batch, "Idempotency-Key: rest"))
		a.json(a.do("POST", "/carillon.v1.JobService/BatchCreateJobs", batch, "Idempotency-Key: connect"))
		a.json(a.do("POST", "/carillon.v1.JobService/CreateJob", `{"job": {}}`, "Idempotency-Key: single"))
		req := messageOf(&carillonv1.BatchCreateJobsRequest{}, batch)
		ctx, info := connect.NewClientContext(t.Context())
		info.RequestHeader().Set("Idempotency-Key", "grpc")
		must(grpc.BatchCreateJobs(ctx, req))
	}
	if jobs := a.json(a.do("GET", "/v1/jobs", ""))["jobs"].([]any); len(jobs) != 7 {
		t.Errorf("%d jobs were created, want 7", len(jobs))
	}
}

func TestAnIdempotencyKeyIdentifiesABackfill(t *testing.T) {
	a := newAPI(t, newFakeBackend(1), Options{})
	a.json(a.do("POST", "/v1/jobs", `{"id": "j", "schedule": {"cron": "@daily"}}`))
	const days = `{"fromLocal": "2020-01-01", "toLocal": "2020-01-02"}`
	a.want(a.do("POST", "/v1/jobs/j/backfill", days, "Idempotency-Key: week-1"), http.StatusOK, `"id":"week-1"`)
}

func TestAnIdempotencyKeyIsRefusedUnlessTheCallCanHonourIt(t *testing.T) {
	a := newAPI(t, newFakeBackend(1), Options{})
	const key = "Idempotency-Key: k"
	a.json(a.do("POST", "/v1/queues", `{"name": "q"}`, key))
	a.json(a.do("PATCH", "/v1/queues/q", `{"concurrency": 1}`, key))
	a.json(a.do("POST", "/v1/pauses", `{"id": "r", "label": ["a=b"]}`, key))
	for _, c := range []struct{ method, path, body, header, says string }{
		{"POST", "/v1/pauses", `{"label": ["a=b"]}`, key, "set rule.id"},
		{"PATCH", "/v1/queues/q?expectedVersion=2", `{"concurrency": 2}`, key, "expected_version"},
		{"DELETE", "/v1/queues/q", "", key, "cannot honour"},
		{"POST", "/carillon.v1.QueueService/DeleteQueue", `{"name": "q"}`, key, "cannot honour"},
		{"POST", "/v1/jobs:batchCreate", `{"requestId": "other", "items": [{"job": {}}]}`, key, "more than once"},
		{"POST", "/v1/jobs", `{}`, "Idempotency-Key: ", "empty"},
	} {
		a.want(a.do(c.method, c.path, c.body, c.header), http.StatusBadRequest, "Idempotency-Key", c.says)
	}
	a.want(a.do("GET", "/v1/queues/q", "", key), http.StatusOK, `"concurrency":1`)
}
