package rpc

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func decodeCreated(t *testing.T, body string) *carillonv1.CreateJobResponse {
	t.Helper()
	res := &carillonv1.CreateJobResponse{}
	err := protojson.Unmarshal([]byte(body), res)
	if err != nil || res.Id == "" {
		t.Fatalf("no receipt in %s: %v", body, err)
	}
	return res
}

// postJob starts a create over REST, and returns once it is waiting. The channel receives the body of the response.
func (s *waitScene) postJob(ctx context.Context, query, job string) <-chan string {
	defer synctest.Wait()
	body := make(chan string, 1)
	go func() {
		r := httptest.NewRequestWithContext(ctx, http.MethodPost, "/v1/jobs?"+query, strings.NewReader(job))
		r.Header.Set("Content-Type", "application/json")
		w := httptest.NewRecorder()
		s.ServeHTTP(w, r)
		body <- w.Body.String()
	}()
	return body
}

func TestARepeatedCreateContinuesItsWaitAndGetsTheResult(t *testing.T) {
	inWaitScene(t, func(t *testing.T, s *waitScene) {
		first := decodeCreated(t, <-s.postJob(t.Context(), "wait=1s&idempotencyKey=k", `{}`))
		if first.Finished == nil || *first.Finished || first.Execution.GetJobId() != first.Id || first.WaitError != nil {
			t.Errorf("a wait that ran out: %v", first)
		}
		again := s.postJob(t.Context(), "wait=60s&payloadFormat=text&idempotencyKey=k", `{}`)
		if s.memoryInUse() != 0 {
			t.Errorf("the waiting call holds %d bytes", s.memoryInUse())
		}
		s.b.pass(1)
		must(s.finish(s.claimAll()[0], &carillonv1.Succeeded{Result: []byte("done")}))
		second := decodeCreated(t, <-again)
		if second.Id != first.Id || !second.GetFinished() || second.Execution.GetResultText() != "done" || s.storedJobs() != 1 {
			t.Errorf("the repetition got %v, and %d jobs exist", second, s.storedJobs())
		}
		plain := decodeCreated(t, <-s.postJob(t.Context(), "idempotencyKey=k", `{}`))
		if plain.Id != first.Id || plain.Finished != nil || plain.Execution != nil {
			t.Errorf("a repetition without a wait got %v", plain)
		}
	})
}

func TestACreateReturnsItsReceiptBeforeTheCallersDeadline(t *testing.T) {
	inWaitScene(t, func(t *testing.T, s *waitScene) {
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		res := decodeCreated(t, <-s.postJob(ctx, "wait=60s", `{}`))
		if ctx.Err() != nil || res.WaitError != nil || res.Execution == nil {
			t.Errorf("got %v, and the context has %v", res, ctx.Err())
		}
	})
}

func TestACreateReturnsItsReceiptWhenTheNodeStopsDuringTheWait(t *testing.T) {
	inWaitScene(t, func(t *testing.T, s *waitScene) {
		body := s.postJob(t.Context(), "wait=60s", `{"id": "a"}`)
		close(s.stopping)
		res := decodeCreated(t, <-body)
		if res.WaitError.GetCode() != "unavailable" || res.GetFinished() {
			t.Errorf("got %v", res)
		}
	})
}

func TestARepeatedCreateDoesNotReturnTheResultOfANewJobWithItsID(t *testing.T) {
	inWaitScene(t, func(t *testing.T, s *waitScene) {
		<-s.postJob(t.Context(), "idempotencyKey=k", `{"id": "a"}`)
		must(s.DeleteJob(t.Context(), &carillonv1.DeleteJobRequest{Id: "a"}))
		<-s.postJob(t.Context(), "idempotencyKey=other", `{"id": "a"}`)
		res := decodeCreated(t, <-s.postJob(t.Context(), "wait=1s&idempotencyKey=k", `{"id": "a"}`))
		if res.WaitError.GetCode() != "not_found" || res.Execution != nil {
			t.Errorf("got %v", res)
		}
	})
}

func TestAnUnusableWaitIsRefusedBeforeTheJobIsCreated(t *testing.T) {
	inWaitScene(t, func(t *testing.T, s *waitScene) {
		for _, c := range []struct{ query, job, want string }{
			{"wait=60001ms", `{}`, `"field":"wait"`},
			{"wait=-1s", `{}`, `"field":"wait"`},
			{"wait=1s", `{"schedule": {"every": {"interval": "60s"}}}`, "needs a one-shot job"},
			{"wait=1s", `{"schedule": {"cron": {"lines": ["@daily"]}}}`, "needs a one-shot job"},
			{"payloadFormat=json", `{}`, "needs wait"},
		} {
			body := <-s.postJob(t.Context(), c.query, c.job)
			if !strings.Contains(body, "invalid_argument") || !strings.Contains(body, c.want) {
				t.Errorf("%s with %s: %s", c.query, c.job, body)
			}
		}
		batch := must(s.BatchCreateJobs(t.Context(), &carillonv1.BatchCreateJobsRequest{Items: []*carillonv1.CreateJobRequest{
			{Job: &carillonv1.JobSpec{}, Wait: durationpb.New(time.Second)},
			{Job: &carillonv1.JobSpec{}, PayloadFormat: carillonv1.PayloadFormat_PAYLOAD_FORMAT_JSON},
		}}))
		for i, field := range []string{"wait", "payload_format"} {
			if batch.Results[i].GetError().GetField() != field {
				t.Errorf("an item with %s: %v", field, batch.Results[i])
			}
		}
		if s.storedJobs() != 0 {
			t.Errorf("%d jobs were created", s.storedJobs())
		}
	})
}

func TestTheWaitOfACreateIsGuardedAsWaitJobIs(t *testing.T) {
	g := newGuardedScene(t)
	create := func(caller, id string) *carillonv1.CreateJobResponse {
		job := `{"id": "` + id + `", "tenant": "acme", "queue": "mail"}`
		return decodeCreated(t, g.as(caller, "POST /v1/jobs?wait=0s", job, 200))
	}
	g.as("reader", "POST /v1/jobs?wait=0s", `{"tenant": "acme", "queue": "mail"}`, 403)
	create("producer", "a")
	g.b.pass(1)
	lease := g.claimAs("worker", "mail", "")[0]
	outcome := fmt.Sprintf(`{"leaseToken": %q, "succeeded": {"resultText": "secret"}}`, lease.LeaseToken)
	g.as("worker", "POST /v1/executions/"+lease.ExecutionID+"/complete", outcome, 200)
	if e := create("producer", "a").Execution; string(e.GetResult()) != "secret" {
		t.Errorf("a producer who may read payloads got %v", e)
	}
	if e := create("operator", "a").Execution; !e.GetRedacted() || e.Result != nil {
		t.Errorf("an operator who may not read payloads got %v", e)
	}

	g.records, g.callers["auditor"] = nil, []access.Grant{withPayloads(grant(access.Operator, "acme", "mail"))}
	create("auditor", "a")
	if len(g.records) != 1 || !strings.Contains(g.records[0], "WaitJob job/acme/a") {
		t.Errorf("a privileged read of the result was recorded as %q", g.records)
	}

	for range 5_000 {
		must(g.handler.guard.Pools.Results.Enter("operator"))
	}
	if res := create("operator", "d"); res.WaitError.GetCode() != "resource_exhausted" || res.WaitError.RetryAfter == nil {
		t.Errorf("a caller who has used its share of the long polls got %v", res)
	}

	g.authenticated = func() { g.callers["producer"] = []access.Grant{grant(access.Worker, "*", "mail")} }
	if res := create("producer", "e"); res.WaitError.GetCode() != "permission_denied" || res.Execution != nil {
		t.Errorf("a caller who lost the right to read got %v", res)
	}
}
