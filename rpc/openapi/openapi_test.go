package openapi_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/getkin/kin-openapi/openapi3"
	"github.com/getkin/kin-openapi/openapi3filter"
	"github.com/getkin/kin-openapi/routers"
	"github.com/getkin/kin-openapi/routers/gorillamux"

	"github.com/carillon-scheduler/carillon/client/clienttest"
	"github.com/carillon-scheduler/carillon/rpc/openapi"
)

// checker calls a real node, and validates the calls against the document that the node serves.
type checker struct {
	t      *testing.T
	server *clienttest.Server
	doc    *openapi3.T
	router routers.Router
	// called holds the ids of the operations that have had a response.
	called map[string]bool
}

func newChecker(t *testing.T) *checker {
	c := &checker{t: t, server: clienttest.Start(t), called: map[string]bool{}}
	_, served := c.send(c.request("GET "+openapi.Path, ""))
	var err error
	if c.doc, err = openapi3.NewLoader().LoadFromData(served); err != nil {
		t.Fatal(err)
	}
	if err := c.doc.Validate(t.Context()); err != nil {
		t.Fatalf("the document is not valid OpenAPI: %v", err)
	}
	// The document allows unknown fields, for the sake of later versions. This version must send none.
	for _, schema := range c.doc.Components.Schemas {
		if schema.Value.Type.Is("object") {
			schema.Value.AdditionalProperties.Has = new(false)
		}
	}
	if c.router, err = gorillamux.NewRouter(c.doc); err != nil {
		t.Fatal(err)
	}
	return c
}

// request builds a request from a line such as "GET /v1/jobs". headers alternate between names and values.
func (c *checker) request(line, body string, headers ...string) *http.Request {
	c.t.Helper()
	verb, path, _ := strings.Cut(line, " ")
	req, err := http.NewRequestWithContext(c.t.Context(), verb, "http://"+c.server.Addr+path, strings.NewReader(body))
	if err != nil {
		c.t.Fatal(err)
	}
	if body != "" {
		req.Header.Set("Content-Type", "application/json")
	}
	for i := 0; i < len(headers); i += 2 {
		req.Header.Set(headers[i], headers[i+1])
	}
	return req
}

func (c *checker) send(req *http.Request) (*http.Response, []byte) {
	c.t.Helper()
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		c.t.Fatal(err)
	}
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	if err != nil {
		c.t.Fatal(err)
	}
	return res, body
}

// match finds the operation of a request.
func (c *checker) match(req *http.Request) *openapi3filter.RequestValidationInput {
	c.t.Helper()
	route, params, err := c.router.FindRoute(req)
	if err != nil {
		c.t.Fatalf("%s %s: %v", req.Method, req.URL.Path, err)
	}
	options := &openapi3filter.Options{IncludeResponseStatus: true, AuthenticationFunc: openapi3filter.NoopAuthenticationFunc}
	return &openapi3filter.RequestValidationInput{Request: req, PathParams: params, Route: route, Options: options}
}

func (c *checker) validateResponse(input *openapi3filter.RequestValidationInput, status int, header http.Header, body []byte) error {
	return openapi3filter.ValidateResponse(c.t.Context(), &openapi3filter.ResponseValidationInput{
		RequestValidationInput: input, Status: status, Header: header, Body: io.NopCloser(bytes.NewReader(body)), Options: input.Options,
	})
}

// call expects a response with the given status, validates it, and returns its body.
func (c *checker) call(status int, line, body string, headers ...string) []byte {
	c.t.Helper()
	input := c.match(c.request(line, body, headers...))
	res, response := c.send(input.Request)
	if res.StatusCode != status {
		c.t.Errorf("%s: the status is %d, want %d: %s", line, res.StatusCode, status, response)
	}
	if err := c.validateResponse(input, res.StatusCode, res.Header, response); err != nil {
		c.t.Errorf("%s: %.500v\n%s", line, err, response)
	}
	for name := range res.Header {
		documented := input.Route.Operation.Responses.Status(http.StatusOK).Value.Headers[name] != nil
		if res.StatusCode == http.StatusOK && strings.HasPrefix(name, "Carillon-") && !documented {
			c.t.Errorf("%s: the document lacks the response header %s", line, name)
		}
	}
	c.called[input.Route.Operation.OperationID] = true
	return response
}

// ok expects a call to succeed, and also validates its request.
func (c *checker) ok(line, body string, headers ...string) []byte {
	c.t.Helper()
	input := c.match(c.request(line, body, headers...))
	if err := openapi3filter.ValidateRequest(c.t.Context(), input); err != nil {
		c.t.Errorf("%s: %.500v", line, err)
	}
	for name := range input.Request.URL.Query() {
		if input.Route.Operation.Parameters.GetByInAndName("query", name) == nil {
			c.t.Errorf("%s: the document lacks the parameter %s", line, name)
		}
	}
	return c.call(http.StatusOK, line, body, headers...)
}

// fails expects an error with the given status and type of detail.
func (c *checker) fails(status int, detail, line, body string) {
	c.t.Helper()
	if response := c.call(status, line, body); !bytes.Contains(response, []byte(`"@type":"carillon.v1.`+detail+`"`)) {
		c.t.Errorf("%s: the error has no %s: %s", line, detail, response)
	}
}

func decode[T any](t *testing.T, body []byte) (value T) {
	t.Helper()
	if err := json.Unmarshal(body, &value); err != nil {
		t.Fatal(err)
	}
	return value
}

func TestTheNodeServesTheDocumentInTheRepository(t *testing.T) {
	c := newChecker(t)
	want, err := os.ReadFile("openapi.json")
	if err != nil {
		t.Fatal(err)
	}
	res, got := c.send(c.request("GET /openapi.json", ""))
	if kind := res.Header.Get("Content-Type"); !bytes.Equal(got, want) || kind != "application/json" {
		t.Errorf("the node served %d bytes of %s, want the %d bytes of openapi.json", len(got), kind, len(want))
	}
}

func TestResponsesThatContradictTheDocumentAreFound(t *testing.T) {
	c := newChecker(t)
	input, header := c.match(c.request("GET /v1/jobs/report", "")), http.Header{"Content-Type": {"application/json"}}
	if err := c.validateResponse(input, 200, header, []byte(`{"version": "1", "state": "JOB_STATE_ACTIVE"}`)); err != nil {
		t.Fatal(err)
	}
	for body, status := range map[string]int{
		`{"version": 1}`: 200, `{"state": "active"}`: 200, `{"undocumented": true}`: 200, `{"createTime": "yesterday"}`: 200,
		`{"code": "not_found"}`: 404, `{"code": 5, "message": "m"}`: 404, `{"code": "aborted", "message": "m", "details": [{"@type": "x"}]}`: 409,
	} {
		if c.validateResponse(input, status, header, []byte(body)) == nil {
			t.Errorf("%s is valid as a response with status %d", body, status)
		}
	}
}

func TestEveryOperationRespondsAsDocumented(t *testing.T) {
	c := newChecker(t)
	for _, calls := range []func(*checker){callSettings, callJobs, callWorkers, callWorkflows, callViews, callEvents, callOperations, callBadly, callDeletes, callAccess} {
		calls(c)
	}
	for path, item := range c.doc.Paths.Map() {
		for verb, operation := range item.Operations() {
			if !c.called[operation.OperationID] {
				t.Errorf("this test does not call %s %s", verb, path)
			}
		}
	}
}

func callSettings(c *checker) {
	c.ok("POST /v1/queues", `{"name": "mail", "concurrency": 10, "labels": {"team": "a"}}`)
	c.ok("PATCH /v1/queues/mail?updateMask=retention", `{"retention": "86400s"}`)
	c.ok("POST /v1/tenants", `{"name": "acme", "maxPendingJobs": "1000"}`)
	c.ok("PATCH /v1/tenants/acme", `{"weight": 2}`)
	c.ok("POST /v1/pauses", `{"id": "freeze", "label": ["team=b"], "reason": "release"}`)
	for _, path := range []string{"queues", "queues/mail?withCounts=true", "tenants", "tenants/acme", "pauses", "pauses/freeze"} {
		c.ok("GET /v1/"+path, "")
	}
}

func callJobs(c *checker) {
	const hourly = `{"cron": {"lines": ["0 * * * *"], "zone": "Europe/Berlin"}}`
	c.ok("POST /v1/jobs", `{"id": "report", "schedule": `+hourly+`, "payloadJson": {"pages": [1, null]}}`, "Idempotency-Key", "first")
	c.ok("POST /v1/jobs", `{"id": ".."}`) // it gets a warning
	c.ok("POST /v1/calls:batch", `{"calls": [{"previewSchedule": {"schedule": {"delay": "1s"}}}, {"getJob": {"id": "missing"}}]}`)
	c.ok("POST /v1/schedule-sets/shop/sync", `{"tenant": "sets", "version": "1", "validateOnly": true}`)
	c.ok("POST /v1/jobs:batchCreate", `{"withDetails": true, "items": [{"job": {"id": "a", "payload": "AAE="}}, {"job": {"id": "b", "priority": 99}}]}`)
	c.ok("PUT /v1/jobs/poll", `{"schedule": {"every": {"interval": "1800s"}}, "payloadJson": null}`)
	c.ok("PATCH /v1/jobs/report?expectedVersion=1", `{"priority": 9}`)
	c.ok("POST /v1/jobs/poll/pause", `{"reason": "maintenance"}`)
	c.server.Advance(2 * time.Hour)
	c.ok("GET /v1/jobs/poll/resume-preview", "")
	c.ok("POST /v1/jobs/poll/resume", "")
	c.ok("POST /v1/jobs/report/trigger", "")
	c.ok("POST /v1/jobs/report/backfill", `{"backfillId": "december", "from": "2025-12-01T00:00:00Z", "to": "2025-12-01T03:00:00Z"}`)
	c.ok("POST /v1/jobs/report/backfill/cancel", `{"backfillId": "december"}`)
	c.ok("POST /v1/schedules:preview", `{"schedule": `+hourly+`, "count": 3}`)
}

func callWorkers(c *checker) {
	type lease struct{ ExecutionID, LeaseToken string }
	claim := func(id string) (path, fields string) {
		c.ok("POST /v1/jobs", `{"id": "`+id+`", "queue": "mail", "payloadJson": [1, "two"]}`)
		c.server.Advance(time.Second)
		body := c.ok("POST /v1/workers/claim", `{"worker": "w", "queues": ["mail"], "wait": "30s", "payloadFormat": "PAYLOAD_FORMAT_JSON"}`)
		leases := decode[struct{ Leases []lease }](c.t, body).Leases
		if len(leases) != 1 {
			c.t.Fatalf("the claim for %s returned %s", id, body)
		}
		return "/v1/executions/" + url.PathEscape(leases[0].ExecutionID), fmt.Sprintf(`"leaseToken": %q`, leases[0].LeaseToken)
	}

	execution, token := claim("succeeds")
	c.ok("POST "+execution+"/heartbeat", `{`+token+`, "extend": "60s", "logs": [{"number": "1", "level": "LOG_LEVEL_INFO", "text": "sent"}]}`)
	c.ok("GET "+execution+"/logs?attempt=1&tail=5", "")
	c.ok("POST /v1/workers/heartbeat", `{"worker": "w", "items": [{`+token+`}]}`)
	c.ok("POST "+execution+"/complete", `{`+token+`, "succeeded": {"resultJson": {"sent": true}}}`)
	c.ok("GET "+execution+"?withPayload=true&payloadFormat=PAYLOAD_FORMAT_JSON", "")
	c.ok("GET /v1/jobs/succeeds/wait?wait=1s", "")
	c.ok("GET /v1/jobs/succeeds/explain", "")

	c.ok("POST /v1/workers/exchange", `{"items": [{`+token+`, "released": {}}], "claim": {"worker": "w", "queues": ["idle"]}}`)

	execution, token = claim("sleeps")
	item := fmt.Sprintf(`{"executionId": %q, %s, `, strings.TrimPrefix(execution, "/v1/executions/"), token)
	c.ok("POST /v1/workers/journal", `{"items": [`+item+`"name": "a", "run": {"resultJson": [1]}}, `+item+`"name": "b", "sleep": {"duration": "86400s"}}]}`)
	c.ok("POST "+execution+"/load-journal", `{`+token+`, "payloadFormat": "PAYLOAD_FORMAT_JSON"}`)
	c.ok("POST "+execution+"/await-journal", `{`+token+`, "names": ["a", "b"], "payloadFormat": "PAYLOAD_FORMAT_JSON"}`)
	c.ok("POST "+execution+"/complete", `{`+token+`, "snoozed": {"awaits": ["b"]}}`)
	c.ok("POST "+execution+"/signal", `{"name": "approved", "payloadJson": true}`)
	c.ok("POST /v1/jobs/sleeps/signal", `{"name": "paid"}`)
	c.ok("GET "+execution+"/journal?pageSize=3&payloadFormat=PAYLOAD_FORMAT_JSON", "")
	c.ok("GET /v1/executions?suspended=true", "")

	_, token = claim("dies")
	c.ok("POST /v1/workers/complete", `{"worker": "w", "items": [{`+token+`, "failed": {"error": "no such user", "nonRetryable": true}}]}`)

	execution, token = claim("retries")
	c.ok("POST "+execution+"/complete", `{`+token+`, "failed": {"error": "timeout", "retryAfter": "600s"}}`)
	c.ok("POST "+execution+"/retry", "")
	c.ok("POST "+execution+"/cancel", `{"reason": "obsolete"}`)
}

func callWorkflows(c *checker) {
	c.ok("POST /v1/jobs", `{"queue": "flows", "sequenceKey": "k", "sequenceOnFailure": "SEQUENCE_ON_FAILURE_CONTINUE"}`)
	c.ok("POST /v1/jobs", `{"id": "flow", "queue": "flows", "schedule": {"every": {"interval": "3600s"}},
		"steps": [{"name": "a", "payloadJson": {"n": 1}}, {"name": "b", "after": ["a"], "forEach": "a", "when": "STEP_CONDITION_ALWAYS"}]}`)
	c.ok("GET /v1/jobs/flow?payloadFormat=PAYLOAD_FORMAT_JSON", "")
	run := decode[struct{ ExecutionID string }](c.t, c.ok("POST /v1/jobs/flow/trigger", ""))
	c.ok("GET /v1/executions/"+url.PathEscape(run.ExecutionID)+"/steps?step=a", "")
	c.ok("POST /v1/jobs", `{"id": "items", "queue": "items", "schedule": {"every": {"interval": "3600s"}}, "runTimeout": "3600s",
		"steps": [{"name": "a"}, {"name": "b", "after": ["a"], "when": "STEP_CONDITION_CLEANUP"}]}`)
	c.ok("POST /v1/jobs/items/trigger", "")
	for _, call := range [][2]string{{"/complete", `"succeeded": {}`}, {"/items", `"step": "a"`}} {
		body := c.ok("POST /v1/workers/claim", `{"worker": "w", "queues": ["items"], "wait": "30s"}`)
		lease := decode[struct {
			Leases [1]struct{ ExecutionID, LeaseToken string }
		}](c.t, body).Leases[0]
		c.ok("POST /v1/executions/"+url.PathEscape(lease.ExecutionID)+call[0], fmt.Sprintf(`{"leaseToken": %q, %s}`, lease.LeaseToken, call[1]))
	}
}

func callViews(c *checker) {
	const period = "from=2026-01-01T00:00:00Z&to=2026-01-01T02:00:00Z"
	for _, path := range []string{
		"jobs?withLastRun=true", "jobs?pageSize=1&state=JOB_STATE_ACTIVE", "jobs/report?payloadFormat=PAYLOAD_FORMAT_JSON", "jobs/report?stale=true",
		"jobs/poll?payloadFormat=PAYLOAD_FORMAT_JSON", "jobs/poll/history", "jobs/report/occurrences?" + period, "schedules/zone-changes",
		"executions", "executions?state=EXECUTION_STATE_DEAD&payloads=true", "dead-letters/groups", "workers", "upcoming", "upcoming/load",
		"failures", "throughput", "reconciliation?" + period, "queues?allStates=true", "queues/mail/demand",
		"task-figures", "task-figures/detail?task=(unnamed)",
	} {
		c.ok("GET /v1/"+path, "")
	}
}

func callEvents(c *checker) {
	page := decode[struct{ Cursor string }](c.t, c.ok("GET /v1/events?start.oldest=true", ""))
	created := decode[struct{ Consumer struct{ Version string } }](c.t, c.ok("POST /v1/event-consumers", `{"name": "mailer", "start": {"oldest": true}}`))
	c.ok("POST /v1/event-consumers/mailer/commit", fmt.Sprintf(`{"cursor": %q, "expectedVersion": %q}`, page.Cursor, created.Consumer.Version))
	c.ok("POST /v1/event-consumers/mailer/reset", `{"start": {"oldest": true}}`)
	c.ok("GET /v1/event-consumers", "")
	c.ok("GET /v1/event-consumers/mailer", "")
	c.ok("DELETE /v1/event-consumers/mailer", "")
}

func callOperations(c *checker) {
	c.ok("GET /v1/cluster?topTenants=5&topHot=5", "")
	c.ok("POST /v1/cluster/verify", "")
	c.ok("POST /v1/undelete", `{"tenant": "default", "dryRun": true}`)
	c.ok("POST /v1/cluster/repair/plan", "")
	c.ok("POST /v1/cluster/repair/apply", `{"shard": 1}`)
	c.ok("GET /v1/clock", "")
	c.ok("POST /v1/clock/advance", `{"by": "1s"}`)
	c.ok("GET /v1/backup/layout", "")
	c.ok("POST /v1/backup/shard/export", `{"shard": 1}`)
	c.ok("POST /v1/backup/control/export", "")
	c.ok("POST /v1/backup/record", `{"time": "2026-01-01T01:00:00Z"}`)
	c.ok("GET /v1/quarantine", "")
	c.ok("POST /v1/backup/shard/export", `{"shard": 1}`) // begins a backup, so that the split is not sealed before its cancellation
	c.ok("POST /v1/cluster/split", `{"shard": 1}`)
	c.ok("GET /v1/cluster/split", "")
	c.ok("POST /v1/cluster/split/cancel", `{"shard": 1}`)
	c.ok("PATCH /v1/cluster/auto-split", `{"maxJobs": "2000000"}`)
	c.ok("GET /v1/cluster/auto-split", "")
	c.ok("GET /v1/cluster/regions", "")
	// These succeed only in a restored cluster, or in one with more nodes.
	c.call(http.StatusPreconditionFailed, "POST /v1/cluster/regions", `{"home": "eu", "standby": "us"}`)
	c.call(http.StatusPreconditionFailed, "POST /v1/cluster/regions/switchover", `{"to": "us"}`)
	c.call(http.StatusPreconditionFailed, "POST /v1/cluster/regions/failover", `{"to": "us", "dryRun": true}`)
	c.call(http.StatusPreconditionFailed, "POST /v1/quarantine/release", `{"mode": "RELEASE_MODE_RUN", "oldClusterStopped": true}`)
	c.call(http.StatusPreconditionFailed, "POST /v1/cluster/transfer", `{"shards": [1], "to": "n9"}`)
	for _, action := range []string{"drain", "undrain", "remove", "replace-store"} {
		c.call(http.StatusPreconditionFailed, "POST /v1/cluster/nodes/n9/"+action, "")
	}
}

func callBadly(c *checker) {
	c.fails(http.StatusBadRequest, "FieldViolation", "POST /v1/jobs", `{"priority": 99, "schedule": {"cron": {"lines": ["never"]}}}`)
	c.fails(http.StatusBadRequest, "FieldViolation", "GET /v1/jobs?colour=red", "")
	c.fails(http.StatusConflict, "IdempotencyConflict", "POST /v1/jobs", `{"id": "a", "payloadText": "different"}`)
	c.fails(http.StatusConflict, "VersionConflict", "PATCH /v1/jobs/report?expectedVersion=99", `{"priority": 1}`)
	c.call(http.StatusBadRequest, "POST /v1/jobs", `{"id":`)
	c.call(http.StatusNotFound, "GET /v1/jobs/missing", "")
	c.call(http.StatusUnsupportedMediaType, "POST /v1/jobs", "id=a", "Content-Type", "text/plain")
	c.call(http.StatusForbidden, "GET /v1/jobs", "", "Origin", "https://other.example")
}

func callDeletes(c *checker) {
	c.ok("POST /v1/dead-letters/requeue", `{"requestId": "1", "filter": {"queue": "mail"}}`)
	c.ok("POST /v1/dead-letters/purge", `{"requestId": "2", "filter": {"queue": "mail"}}`)
	c.ok("POST /v1/executions:retry", `{"requestId": "3", "where": {"queue": "mail"}}`)
	c.ok("POST /v1/executions:cancel", `{"requestId": "3", "filter": {"queue": "mail"}}`)
	c.ok("POST /v1/jobs:delete", `{"requestId": "4", "filter": {"idPrefix": "po"}}`)
	for _, path := range []string{"jobs/report", "pauses/freeze", "queues/mail", "tenants/acme"} {
		c.ok("DELETE /v1/"+path, "")
	}
}

// callAccess ends with authentication enforced.
func callAccess(c *checker) {
	c.ok("PUT /v1/bindings/ops", `{"certificate": "ops", "grants": [{"role": "ROLE_OPERATOR", "tenants": ["*"], "queues": ["*"]}]}`)
	c.ok("GET /v1/bindings", "")
	c.ok("DELETE /v1/bindings/ops", "")
	c.ok("POST /v1/tokens", `{"name": "old", "grants": [{"role": "ROLE_VIEWER", "tenants": ["acme"], "queues": ["mail"]}]}`)
	c.ok("GET /v1/tokens", "")
	c.ok("DELETE /v1/tokens/old", "")
	c.ok("GET /v1/audit", "")
	admin := decode[struct{ Secret string }](c.t, c.ok("POST /v1/tokens", `{"name": "admin", "grants": [{"role": "ROLE_ADMIN"}]}`))
	c.ok("PUT /v1/auth/mode", `{"mode": "AUTH_MODE_ENFORCE"}`, "Authorization", "Bearer "+admin.Secret)
	c.ok("GET /v1/auth/whoami", "", "Authorization", "Bearer "+admin.Secret)
	c.call(http.StatusUnauthorized, "GET /v1/jobs", "")
	if res, _ := c.send(c.request("GET "+openapi.Path, "")); res.StatusCode != http.StatusUnauthorized {
		c.t.Errorf("an anonymous request for the document has the status %d", res.StatusCode)
	}
}
