package rpc

import (
	"context"
	"fmt"
	"maps"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/shard"
)

func getsOf(n int, id string) *carillonv1.BatchCallsRequest {
	get := &carillonv1.BatchCall{Request: &carillonv1.BatchCall_GetJob{GetJob: &carillonv1.GetJobRequest{Id: id}}}
	return &carillonv1.BatchCallsRequest{Calls: slices.Repeat([]*carillonv1.BatchCall{get}, n)}
}

func callsOf(calls ...string) string { return `{"calls": [` + strings.Join(calls, ",") + `]}` }

// summaryOf lists the name of each response, or the code and field of its error.
func summaryOf(res *carillonv1.BatchCallsResponse) string {
	var parts []string
	for _, r := range res.Results {
		m := r.ProtoReflect()
		text := string(m.WhichOneof(m.Descriptor().Oneofs().Get(0)).Name())
		if failed := r.GetError(); failed != nil {
			text = strings.TrimSuffix(failed.Code+":"+failed.Field, ":")
		}
		parts = append(parts, text)
	}
	return strings.Join(parts, " ")
}

func TestEachCallOfABatchHasItsOwnResult(t *testing.T) {
	s := newScene(t, 2)
	for _, id := range []string{"a", "b", "c", "d"} {
		s.create(messageOf(&carillonv1.JobSpec{}, `{"id": "`+id+`", "schedule": {"delay": "60s"}}`))
	}
	res := must(s.BatchCalls(t.Context(), messageOf(&carillonv1.BatchCallsRequest{}, callsOf(
		`{"deleteJob": {"id": "a", "idempotencyKey": "k", "expectedVersion": 7}}`,
		`{"putJob": {"id": "x", "validateOnly": true, "job": {"priority": 99, "queue": "a b"}}}`,
		`{"putJob": {"id": "y", "idempotencyKey": "k", "job": {"labels": {"carillon/expect-success": "1h"}}}}`,
		`{"getJob": {"id": "a"}}`,
		`{"pauseJob": {"id": "b", "idempotencyKey": "k"}}`,
		`{"resumeJob": {"id": "c", "idempotencyKey": "k"}}`,
		`{"deleteJob": {"id": "d", "idempotencyKey": "k"}}`,
		`{"createJob": {"job": {}, "idempotencyKey": "k"}}`,
		`{"previewSchedule": {"schedule": {"delay": "1s"}}}`,
		`{"getExecution": {"id": "`+someExecution+`"}}`,
		`{}`,
		`{"deleteJob": {"id": "a"}}`,
		`{"getExecution": {"id": "`+someExecution+`", "wait": "1s"}}`,
		`{"getJob": {"id": "a", "stale": true}}`,
		`{"getJob": {"id": "a", "maxStaleness": "1s"}}`,
	))))
	const want = "aborted invalid_argument:job.queue put_job get_job pause_job resume_job delete_job create_job preview_schedule not_found " +
		"invalid_argument:request invalid_argument:idempotency_key invalid_argument:wait " +
		"invalid_argument:stale invalid_argument:max_staleness"
	if got := summaryOf(res); got != want {
		t.Fatalf("got  %s\nwant %s", got, want)
	}
	if r := res.Results; r[0].CurrentVersion != 1 || len(r[1].Violations) != 2 || len(r[2].Warnings) != 1 {
		t.Errorf("want a version, two violations and a warning: %v", r[:3])
	}
}

func TestTheResponseToABatchEndsAtItsSizeOrTimeLimit(t *testing.T) {
	s := newScene(t, 1)
	s.create(messageOf(&carillonv1.JobSpec{}, `{"id": "small", "schedule": {"delay": "60s"}}`))
	s.create(&carillonv1.JobSpec{Id: "large", Payload: make([]byte, limits.DefaultMaxPayloadBytes)})
	res := must(s.BatchCalls(t.Context(), getsOf(100, "large")))
	if len(res.Results) != 11 || proto.Size(res) > limits.MaxPageBytes {
		t.Errorf("the response has %d results in %d bytes", len(res.Results), proto.Size(res))
	}
	s.TimeSlice = 0
	if res := must(s.BatchCalls(t.Context(), getsOf(100, "small"))); len(res.Results) != 1 {
		t.Errorf("without time, the response has %d results", len(res.Results))
	}
}

func TestABatchEndsBeforeATemporaryFailureAndCanBeRepeated(t *testing.T) {
	s := newScene(t, 1)
	var calls []string
	for _, id := range []string{"a", "b", "c"} {
		calls = append(calls, fmt.Sprintf(`{"putJob": {"id": %q, "mustNotExist": true, "idempotencyKey": "k", "job": {}}}`, id))
	}
	send := func(calls []string) (*carillonv1.BatchCallsResponse, error) {
		return s.BatchCalls(t.Context(), messageOf(&carillonv1.BatchCallsRequest{}, callsOf(calls...)))
	}
	s.b.applied, s.b.fail = true, func(_ uint32, cmd *storagev1.Command) error {
		if cmd.PutJob.Job.JobId == "b" {
			return &shard.Unavailable{Reason: "lost", Ambiguous: true}
		}
		return nil
	}
	if got := summaryOf(must(send(calls))); got != "put_job" {
		t.Errorf("the first response has %s", got)
	}
	_, err := send(calls[1:])
	wantCode(t, err, connect.CodeUnavailable)
	s.b.fail = nil
	if got := summaryOf(must(send(calls[1:]))); got != "put_job put_job" {
		t.Errorf("the last response has %s", got)
	}
}

func TestTheCallsOfABatchAreGuardedLikeRequests(t *testing.T) {
	g := newGuardedScene(t)
	for id, queue := range map[string]string{"mine": "mail", "theirs": "billing"} {
		g.create(messageOf(&carillonv1.JobSpec{}, fmt.Sprintf(
			`{"id": %q, "tenant": "acme", "queue": %q, "payloadText": "secret", "schedule": {"delay": "60s"}}`, id, queue)))
	}
	get := func(id string) string { return `{"getJob": {"tenant": "acme", "id": "` + id + `"}}` }
	pause := func(id string) string {
		return `{"pauseJob": {"tenant": "acme", "id": "` + id + `", "idempotencyKey": "k"}}`
	}
	for _, c := range []struct {
		caller, want, audited string
		seesPayload           bool
	}{
		{"viewer", "get_job get_job permission_denied permission_denied", "PauseJob job/acme/mine permission_denied", false},
		{"reader", "get_job get_job permission_denied permission_denied", "GetJob job/acme/theirs ok", true},
		{"operator", "get_job permission_denied pause_job permission_denied", "PauseJob job/acme/mine ok", false},
	} {
		g.records = nil
		body := g.as(c.caller, "POST /v1/calls:batch", callsOf(get("mine"), get("theirs"), pause("mine"), pause("theirs")), 200)
		res := messageOf(&carillonv1.BatchCallsResponse{}, body)
		if got := summaryOf(res); got != c.want || (res.Results[0].GetGetJob().Job.Payload != nil) != c.seesPayload {
			t.Errorf("%s gets %s", c.caller, body)
		}
		if !slices.ContainsFunc(g.records, func(record string) bool { return strings.HasSuffix(record, c.audited) }) {
			t.Errorf("%s leaves the records %q", c.caller, g.records)
		}
	}
	g.as("worker", "POST /v1/calls:batch", callsOf(get("mine")), 403)

	g.charged["acme"], g.tenantLimit = 0, 1
	body := g.as("viewer", "POST /v1/calls:batch", callsOf(get("mine"), get("mine")), 200)
	if got := summaryOf(messageOf(&carillonv1.BatchCallsResponse{}, body)); got != "get_job" {
		t.Errorf("with a rate limit of one call, the response has %s", got)
	}
	g.as("viewer", "POST /v1/calls:batch", callsOf(get("mine")), 429)
}

func TestConcurrentNestedCallsAreChargedToTheMemoryBudget(t *testing.T) {
	for _, req := range []proto.Message{getsOf(100, "missing"), shopSet(1, numberedIDs(100)...)} {
		for free, most := range map[int64]int{limits.MaxInflightBytes / 2: 64, 2 << 20: 7} {
			synctest.Test(t, func(t *testing.T) {
				s := newScene(t, 1)
				others := limits.MaxInflightBytes/2 - free
				s.inflight.Resize(&call.Charge{Caller: busyCaller{}}, others, call.TierPage)
				var mu sync.Mutex
				started, nested := map[time.Time]int{}, s.Call
				s.Call = func(ctx context.Context, req proto.Message, p call.Purpose) call.Outcome {
					mu.Lock()
					started[time.Now()]++
					mu.Unlock()
					time.Sleep(time.Millisecond)
					return nested(ctx, req, p)
				}
				w := httptest.NewRecorder()
				post(s, w, methodOf(req), must(proto.Marshal(req)))
				widest := slices.Max(slices.Collect(maps.Values(started)))
				if w.Code != 200 || widest > most || widest <= most/2 || s.memoryInUse() != others {
					t.Errorf("%T with %d free bytes: status %d, %d calls at a time, %d bytes stay charged",
						req, free, w.Code, widest, s.memoryInUse()-others)
				}
			})
		}
	}
}
