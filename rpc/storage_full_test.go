package rpc

import (
	"fmt"
	"strings"
	"testing"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

const tenantIsFull = "the tenant has used up its stored bytes"

// newStorageScene returns a scene whose storage is full for the tenants in its backend's field full.
func newStorageScene(t *testing.T) *guardedScene {
	g := newGuardedScene(t)
	storageFull := func(_ uint32, tenant string) string { return g.b.full[tenant] }
	g.handler = withHandlers(must(assembleOn(g.b, Options{Logger: testLogger(t), Authenticator: g, StorageFull: storageFull})))
	return g
}

func TestAFullStorageAcceptsOnlyTheSignalsThatAreAwaited(t *testing.T) {
	for _, reason := range []string{tenantIsFull, backend.DiskReserveReason("n2")} {
		g := newStorageScene(t)
		lease := g.leaseInMail()
		signal := func(name string, status int) string {
			t.Helper()
			body := fmt.Sprintf(`{"name":%q,"payloadText":"%s"}`, name, strings.Repeat("1", 250_000))
			g.as("producer", "POST /v1/jobs/a/signal", `{"tenant":"acme",`+body[1:], status)
			return g.as("producer", "POST /v1/executions/"+lease.ExecutionId+"/signal", body, status)
		}
		signal("early", 200)
		g.b.full = map[string]string{"acme": reason}

		refusal := signal("yes", 429)
		if !strings.Contains(refusal, reason) || strings.Contains(refusal, "retryAfter") == (reason == tenantIsFull) {
			t.Errorf("the refusal is %s", refusal)
		}
		signal("early", 200)
		steps := journalItems(lease, `"name":"ask","run":{"resultText":"1"}`, `"name":"x","wait":{"signals":["yes","no"]}`)
		shows(t, g.as("worker", recordJournal, steps, 200), "JOURNAL_STATE_DONE", "JOURNAL_STATE_PENDING")
		g.complete(lease, `"snoozed":{"awaits":["x"]}`)
		signal("other", 429)
		signal("yes", 200)
		signal("no", 429)
		g.runNext("mail", `"succeeded":{"resultText":"done"}`)
	}
}

func TestAFullStorageRefusesTheChangesThatMakeAJobLarger(t *testing.T) {
	const patch, requeue = "PATCH /v1/jobs/a?tenant=acme", "POST /v1/dead-letters/requeue"
	const debounced = `{"tenant":"acme","queue":"mail2","debounceKey":"k","schedule":{"delay":"1h"},"payloadText":"DATA"}`
	for _, c := range []struct{ call, body string }{
		{patch, `{"payloadText":"DATA"}`},
		{patch, `{"headers":{"h":"DATA"}}`},
		{patch + "&updateMask=labels.l", `{"labels":{"l":"DATA"}}`},
		{patch, `{"steps":[{"name":"s","payloadText":"DATA"}]}`},
		{"PUT /v1/jobs/a", `{` + hourlyInMail + `,"payloadText":"DATA"}`},
		{"POST /v1/jobs", debounced},
		{requeue, `{"executionIds":["ID"],"payloadText":"DATA"}`},
	} {
		g := newStorageScene(t)
		g.as("admin", "POST /v1/jobs", `{"id":"dead","tenant":"acme","queue":"mail"}`, 200)
		id := g.runNext("mail", failsPermanently)
		g.as("admin", "PUT /v1/jobs/a", `{`+hourlyInMail+`}`, 200)
		change := func(size, status int) string {
			t.Helper()
			return g.as("admin", c.call, strings.NewReplacer("ID", id, "DATA", strings.Repeat("x", size)).Replace(c.body), status)
		}
		change(100, 200)
		if c.call == requeue {
			g.runNext("mail", failsPermanently)
		}
		g.b.full = map[string]string{"acme": tenantIsFull}
		shows(t, change(101, 429), tenantIsFull)
		change(100, 200)
		change(99, 200)
		g.as("admin", patch, `{"priority":1}`, 200)
		g.as("admin", "POST /v1/jobs/a/pause", `{"tenant":"acme"}`, 200)
		g.as("admin", "DELETE /v1/jobs/a?tenant=acme", "", 200)
	}
}

func TestAFullStorageRefusesOnlyTheGrowingItemsOfABatch(t *testing.T) {
	g := newStorageScene(t)
	batch := func(payloads ...string) []*carillonv1.BatchCreateJobsResult {
		req := &carillonv1.BatchCreateJobsRequest{}
		for i, payload := range payloads {
			job := &carillonv1.JobSpec{DebounceKey: fmt.Sprint(i), Schedule: in(1e12), Payload: []byte(payload)}
			req.Items = append(req.Items, &carillonv1.CreateJobRequest{Job: job})
		}
		return must(g.handler.BatchCreateJobs(t.Context(), req)).Results
	}
	batch("aa", "aa", "aa", "aa")
	g.b.full = map[string]string{"default": tenantIsFull}
	for i, result := range batch("bbb", "b", "bb", "bbb") {
		if isRefused := i == 0 || i == 3; (result.GetError().GetCode() == "resource_exhausted") != isRefused {
			t.Errorf("item %d: %v", i, result)
		}
	}
}

func TestAFullStorageRefusesARequeueByFilterOnlyWithAPayload(t *testing.T) {
	const requeue, filter = "POST /v1/dead-letters/requeue", `{"filter":{"tenant":"acme"}`
	g := newStorageScene(t)
	g.as("admin", requeue, filter+`,"payloadText":"x","requestId":"accepted"}`, 200)
	g.b.full = map[string]string{"acme": tenantIsFull}
	g.as("admin", requeue, filter+`,"payloadText":"x"}`, 429)
	g.as("admin", requeue, filter+`,"payloadText":"x","requestId":"accepted"}`, 200)
	g.as("admin", requeue, filter+`}`, 200)
}
