package rpc

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	"github.com/carillon-scheduler/carillon/rpc/internal/guard"
	"github.com/carillon-scheduler/carillon/shard"
)

// marker is planted in protected fields. It is valid base64, so it looks the same in bytes and in text.
const marker = "MARKER00"

// plant creates a job with markers that is due at once and has one attempt.
func (g *guardedScene) plant(tenant, queue, id string) {
	g.t.Helper()
	g.as("admin", "POST /v1/jobs", fmt.Sprintf(`{"tenant":%q,"queue":%q,"id":%q,"schedule":{"delay":"0s"},"payload":%[4]q,
		"headers":{"h":%[4]q},"retry":{"maxAttempts":1}}`, tenant, queue, id, marker), 200)
	g.b.pass(1)
}

type restLease struct{ ExecutionID, LeaseToken string }

func (g *guardedScene) claimAs(caller, queue, claimID string) []restLease {
	g.t.Helper()
	var res struct{ Leases []restLease }
	body := g.as(caller, "POST /v1/workers/claim", fmt.Sprintf(`{"worker":"w","queues":[%q],"claimId":%q}`, queue, claimID), 200)
	if err := json.Unmarshal([]byte(body), &res); err != nil {
		g.t.Fatal(err)
	}
	return res.Leases
}

// plantDead plants a job and fails it with a marker. It returns the id of the dead letter.
func (g *guardedScene) plantDead(tenant, queue, id string) string {
	g.t.Helper()
	g.plant(tenant, queue, id)
	lease := g.claimAs("admin", queue, "")[0]
	path := "POST /v1/executions/" + lease.ExecutionID
	g.as("admin", path+"/heartbeat", fmt.Sprintf(`{"leaseToken":%q,"progress":%q}`, lease.LeaseToken, marker), 200)
	g.as("admin", path+"/complete", fmt.Sprintf(`{"leaseToken":%q,"failed":{"error":%q}}`, lease.LeaseToken, marker), 200)
	return lease.ExecutionID
}

func TestOnlyHealthChecksAreAnonymous(t *testing.T) {
	g := newGuardedScene(t)
	for _, call := range []string{
		"GET /v1/jobs", "GET /metrics", "GET /v1/nothing", "GET /", "POST /grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
		"POST /grpc.health.v1.Health/../carillon.v1.JobService/ListJobs/x",
	} {
		want := 401
		if strings.Contains(call, "..") {
			want = 404
		}
		g.as("", call, "{}", want)
	}
	g.as("", "POST /grpc.health.v1.Health/Check", "{}", 200)
	g.as("viewer", "GET /metrics", "", 403)
	g.as("admin", "GET /metrics", "", 404) // the scene's page
}

func TestProtectedFieldsNeedTheirOwnPermission(t *testing.T) {
	g := newGuardedScene(t)
	dead := g.plantDead("acme", "mail", "a")
	for _, path := range []string{
		"/v1/jobs/a?", "/v1/jobs/a/history?", "/v1/jobs/a/occurrences?", "/v1/executions?",
	} {
		for caller, shown := range map[string]bool{"viewer": false, "operator": false, "reader": true, "producer": true} {
			body := g.as(caller, "GET "+path+"tenant=acme", "", 200)
			if strings.Contains(body, marker) != shown || strings.Contains(body, `"redacted":true`) == shown {
				t.Errorf("%s as %s: %s", path, caller, body)
			}
		}
	}
	g.plant("acme", "mail", "b")
	for _, body := range []string{
		g.as("viewer", "GET /v1/executions/"+dead, "", 200),
		g.as("viewer", "GET /v1/jobs?tenant=acme", "", 200),
		g.as("operator", "POST /v1/jobs/b/pause", `{"tenant":"acme"}`, 200),
		g.as("operator", "DELETE /v1/jobs/b?tenant=acme", "", 200),
	} {
		if strings.Contains(body, marker) {
			t.Errorf("not redacted: %s", body)
		}
	}
	for _, query := range []string{"executions?payloads=true", "executions?error_contains=M", "jobs?for_export=true"} {
		g.as("viewer", "GET /v1/"+query+"&tenant=acme", "", 403)
		g.as("reader", "GET /v1/"+query+"&tenant=acme", "", 200)
	}
	g.as("operator", "POST /v1/dead-letters/purge", `{"filter":{"tenant":"acme","queue":"mail","errorContains":"M"}}`, 403)
}

func TestAGrantEndsAtItsQueues(t *testing.T) {
	g := newGuardedScene(t)
	mine, other := g.plantDead("acme", "mail", "mine"), g.plantDead("acme", "billing", "other")
	g.records = nil
	const tenant, later = `{"tenant":"acme"}`, `"schedule":{"delay":"60s"}`
	for call, body := range map[string]string{
		"GET /v1/jobs/other?tenant=acme": "", "GET /v1/jobs/other/history?tenant=acme": "", "GET /v1/executions/" + other: "",
		"GET /v1/jobs?tenant=acme&queue=billing": "", "DELETE /v1/jobs/other?tenant=acme": "", "POST /v1/jobs/other/trigger": tenant,
		"POST /v1/executions/" + other + "/cancel": "{}", "PATCH /v1/jobs/mine?tenant=acme": `{"queue":"billing"}`,
		"PUT /v1/jobs/other?tenant=acme": `{"queue":"mail",` + later + `}`, "PUT /v1/jobs/mine?tenant=acme": `{` + later + `}`,
		"POST /v1/jobs":                 `{"tenant":"acme",` + later + `}`,
		"POST /v1/dead-letters/purge":   fmt.Sprintf(`{"executionIds":[%q,%q]}`, mine, other),
		"POST /v1/dead-letters/purge?":  `{"filter":{"tenant":"acme"}}`,
		"POST /v1/dead-letters/requeue": fmt.Sprintf(`{"executionIds":[%q],"toQueue":"billing"}`, mine),
		"PATCH /v1/queues/mail":         `{"paused":true}`, "POST /v1/pauses": `{"tenant":"acme","label":["a"]}`,
	} {
		got := g.as("operator", call, body, 403)
		if strings.Contains(got, "billing") && !strings.Contains(call+body, "billing") {
			t.Errorf("%s reveals the job's queue: %s", call, got)
		}
	}
	g.as("operator", "POST /v1/dead-letters/requeue", fmt.Sprintf(`{"executionIds":[%q],"toQueue":"mail2"}`, mine), 200)
}

func TestAJobRevealsNothingOfItsRunsInOtherQueues(t *testing.T) {
	g := newGuardedScene(t)
	g.as("admin", "PUT /v1/jobs/a", `{"tenant":"acme","queue":"billing","schedule":{"every":{"interval":"60s"}},"retry":{"maxAttempts":1}}`, 200)
	g.b.pass(60_001)
	lease := g.claimAs("admin", "billing", "")[0]
	g.as("admin", "POST /v1/executions/"+lease.ExecutionID+"/complete",
		fmt.Sprintf(`{"leaseToken":%q,"failed":{"error":%q}}`, lease.LeaseToken, marker), 200)
	g.as("admin", "PATCH /v1/jobs/a?tenant=acme", `{"queue":"mail"}`, 200)
	for _, path := range []string{"", "/history", "/occurrences"} {
		for caller, shown := range map[string]bool{"producer": false, "reader": true} {
			body := g.as(caller, "GET /v1/jobs/a"+path+"?tenant=acme", "", 200)
			if strings.Contains(body, marker) != shown || strings.Contains(body, lease.ExecutionID) != shown {
				t.Errorf("%s as %s: %s", path, caller, body)
			}
		}
	}
}

func TestAConflictConfirmsNoGuessAboutAnotherQueue(t *testing.T) {
	g := newGuardedScene(t)
	g.as("admin", "POST /v1/jobs", `{"tenant":"acme","queue":"billing","id":"a","schedule":{"every":{"interval":"60s"}},"payload":"AAAA"}`, 200)
	const guess = `{"tenant":"acme","queue":"mail","id":"a","schedule":{"every":{"interval":"60s"}}}`
	for caller, shown := range map[string]bool{"producer": false, "admin": true} {
		single, batch := g.as(caller, "POST /v1/jobs", guess, 409), g.as(caller, "POST /v1/jobs:batchCreate", `{"items":[{"job":`+guess+`}]}`, 200)
		if strings.Contains(single, "payload") != shown || strings.Contains(batch, `"field"`) != shown {
			t.Errorf("as %s: %s %s", caller, single, batch)
		}
	}
}

func TestAProducerCanRetryADelete(t *testing.T) {
	g := newGuardedScene(t)
	g.as("producer", "PUT /v1/jobs/a", `{"tenant":"acme","queue":"mail","schedule":{"every":{"interval":"60s"}}}`, 200)
	const remove = "DELETE /v1/jobs/a?tenant=acme&idempotency_key=k"
	if first, second := g.as("producer", remove, "", 200), g.as("producer", remove, "", 200); first != second || !strings.Contains(first, "DELETED") {
		t.Errorf("got %s, then %s", first, second)
	}
}

func TestPatternsInRequestsAreNotNames(t *testing.T) {
	g := newGuardedScene(t)
	for _, name := range []string{access.All, access.Any} {
		g.as("viewer", "GET /v1/jobs?tenant="+url.QueryEscape(name), "", 400)
		g.as("worker", "POST /v1/workers/claim", fmt.Sprintf(`{"worker":"w","queues":[%q]}`, name), 400)
	}
}

func TestListsRevealNothingOutsideTheGrants(t *testing.T) {
	g := newGuardedScene(t)
	for _, name := range []string{"acme", "hidden"} {
		g.as("admin", "POST /v1/tenants", fmt.Sprintf(`{"name":%q,"maxPendingJobs":10}`, name), 200)
		g.as("admin", "POST /v1/pauses", fmt.Sprintf(`{"id":%q,"tenant":%[1]q,"label":["a"]}`, name), 200)
	}
	g.as("admin", "POST /v1/pauses", `{"id":"hidden-all","label":["a"]}`, 200)
	g.plant("acme", "hidden", "a-hidden")
	g.plant("acme", "hidden", "b-hidden")
	g.plant("acme", "mail", "c")
	g.plant("hidden", "mail", "d")
	for path, want := range map[string]string{
		"jobs?tenant=acme&": `"c"`, "executions?tenant=acme&": `"c"`, "tenants?": `"acme"`, "queues?": `"mail"`, "pauses?": `"acme"`,
	} {
		var all strings.Builder
		for token, more := "", true; more; more = token != "" {
			body := g.as("operator", "GET /v1/"+path+"page_size=1&page_token="+token, "", 200)
			var page struct{ NextPageToken string }
			if err := json.Unmarshal([]byte(body), &page); err != nil {
				t.Fatal(err)
			}
			if token = page.NextPageToken; token != "" && !strings.HasPrefix(token, guard.SealedPrefix) {
				t.Errorf("%s: the page token %q is readable", path, token)
			}
			all.WriteString(body)
		}
		got := all.String()
		if !strings.Contains(got, want) || strings.Contains(got, "hidden") || strings.Contains(got, "backlog") || strings.Contains(got, "usage") {
			t.Errorf("%s: %s", path, got)
		}
	}
	g.as("operator", "GET /v1/pauses/hidden-all", "", 403)
	g.as("operator", "GET /v1/jobs?tenant=acme&page_token="+shard.ListOf("jobs", "acme", "", "", "0").Token(shard.Position{Shard: 1}), "", 400)
}

func TestBatchItemsAreCheckedOneByOne(t *testing.T) {
	g := newGuardedScene(t)
	g.tenantLimit = 2
	var items []string
	for _, place := range [][2]string{{"acme", "mail"}, {"other", "mail"}, {"acme", ""}, {"acme", "mail2"}, {"acme", "mail"}} {
		items = append(items, fmt.Sprintf(`{"job":{"tenant":%q,"queue":%q,"schedule":{"delay":"9s"}}}`, place[0], place[1]))
	}
	var res struct {
		Results []struct {
			Error struct{ Code, RetryAfter string }
		}
	}
	body := g.as("producer", "POST /v1/jobs:batchCreate", `{"items":[`+strings.Join(items, ",")+`]}`, 200)
	if err := json.Unmarshal([]byte(body), &res); err != nil {
		t.Fatal(err)
	}
	if got, want := fmt.Sprint(res.Results), "[{{ }} {{permission_denied }} {{permission_denied }} {{ }} {{resource_exhausted 2s}}]"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	if g.charged["other"] != 0 || !slices.Equal(g.incidents, []access.Incident{access.Denied}) {
		t.Errorf("charged %v, incidents %v", g.charged, g.incidents)
	}
}

func TestLeaseTokensCannotBeForged(t *testing.T) {
	g := newGuardedScene(t)
	g.plant("acme", "mail", "a")
	g.plant("acme", "billing", "b")
	victim, own := g.claimAs("worker", "mail", "")[0], g.claimAs("worker2", "billing", "")[0]
	real, stolen := must(guard.ParseLeaseToken(victim.LeaseToken)), must(guard.ParseLeaseToken(own.LeaseToken))
	stolen.Fencing = real.Fencing
	unsigned := guard.LeaseToken{Shard: real.Shard, Fencing: real.Fencing}.String()
	beat := func(caller, token string, status int) {
		t.Helper()
		g.as(caller, "POST /v1/executions/"+victim.ExecutionID+"/heartbeat", fmt.Sprintf(`{"leaseToken":%q}`, token), status)
	}
	for _, token := range []string{unsigned, stolen.String(), own.LeaseToken} {
		beat("worker2", token, 400)
	}
	beat("viewer", victim.LeaseToken, 403)
	beat("worker", victim.LeaseToken, 200)
	g.mode = access.Report // a lease from before the upgrade
	beat("worker", unsigned, 200)
}

func TestClaimAndTaskIDsBelongToTheirCaller(t *testing.T) {
	g := newGuardedScene(t)
	g.plant("acme", "mail", "a")
	first := g.claimAs("worker", "mail", "c1")
	if again := g.claimAs("worker", "mail", "c1"); len(first) != 1 || !slices.Equal(first, again) {
		t.Errorf("claimed %v, then %v", first, again)
	}
	if other := g.claimAs("worker2", "billing", "c1"); len(other) != 0 {
		t.Errorf("another caller got %v", other)
	}
	const purge = `{"requestId":"r","filter":{"tenant":"acme","queue":%q}}`
	g.as("admin", "POST /v1/dead-letters/purge", fmt.Sprintf(purge, "billing"), 200)
	g.as("admin", "POST /v1/dead-letters/purge", fmt.Sprintf(purge, "mail"), 409)
	g.as("operator", "POST /v1/dead-letters/purge", fmt.Sprintf(purge, "mail"), 200)
}

func TestAClaimThatOutlivesItsTokenDeliversNothing(t *testing.T) {
	g := newGuardedScene(t)
	g.plant("acme", "mail", "a")
	g.authenticated = func() { delete(g.callers, "worker") }
	if body := g.as("worker", "POST /v1/workers/claim", `{"worker":"w","queues":["mail"]}`, 401); strings.Contains(body, marker) {
		t.Error(body)
	}
	if len(g.b.released) != 1 {
		t.Errorf("released %v", g.b.released)
	}
}

func TestValidReportsAreNeverRateLimited(t *testing.T) {
	g := newGuardedScene(t)
	g.plant("acme", "mail", "a")
	lease := g.claimAs("worker", "mail", "")[0]
	g.limited = true
	item := fmt.Sprintf(`"executionId":%q,"leaseToken":%q`, lease.ExecutionID, lease.LeaseToken)
	g.as("worker", "GET /v1/clock", "", 200) // after a failover, an SDK checks the node's version first
	g.as("worker", "POST /v1/workers/heartbeat", `{"items":[{`+item+`}]}`, 200)
	g.as("worker", "POST /v1/workers/complete", `{"items":[{`+item+`,"succeeded":{}}]}`, 200)
	g.as("worker", "POST /v1/workers/heartbeat", fmt.Sprintf(`{"items":[{"executionId":%q,"leaseToken":"x"}]}`, lease.ExecutionID), 429)
	if body := g.as("worker", "POST /v1/workers/claim", `{"worker":"w","queues":["mail"]}`, 429); !strings.Contains(body, `"retryAfter":"2s"`) {
		t.Errorf("no retry hint: %s", body)
	}
}

func TestTheEmptyItemsOfASplitBatchAreNotDenied(t *testing.T) {
	g := newGuardedScene(t)
	body := g.as("producer", "POST /carillon.v1.JobService/BatchCreateJobs", `{"items":[{},{}]}`, 200)
	if !strings.Contains(body, "is required") || len(g.records)+len(g.incidents) > 0 {
		t.Errorf("response %s, audit records %v, incidents %v", body, g.records, g.incidents)
	}
}

func TestPrivilegedCallsAreAudited(t *testing.T) {
	g := newGuardedScene(t)
	dead := g.plantDead("acme", "mail", "a")
	g.as("producer", "GET /v1/jobs/a?tenant=acme", "", 200)
	g.as("producer", "POST /v1/jobs/a/trigger", `{"tenant":"acme"}`, 200)
	g.as("viewer", "GET /v1/jobs/a?tenant=acme", "", 200)
	g.as("reader", "GET /v1/jobs/a?tenant=acme", "", 200)
	g.as("reader", "GET /v1/executions?tenant=acme&payloads=true", "", 200)
	g.as("operator", "POST /v1/dead-letters/purge", fmt.Sprintf(`{"executionIds":[%q]}`, dead), 200)
	g.as("operator", "DELETE /v1/jobs/a?tenant=acme", "", 200)
	g.as("admin", "DELETE /v1/queues/none", "", 404)
	g.as("viewer", "DELETE /v1/jobs/a?tenant=acme", "", 403)
	g.as("", "GET /v1/jobs", "", 401)
	want := []string{
		"reader 5 GetJob job/acme/a ok", "reader 4 ListExecutions executions/acme ok", "operator 3 PurgeDeadLetters dead-letters/acme ok",
		"operator 1 DeleteJob job/acme/a ok", "admin 1 DeleteQueue queue/none not_found", "viewer 7 DeleteJob job/acme/a permission_denied",
		"anonymous 7 ListJobs  unauthenticated",
	}
	if !slices.Equal(g.records, want) {
		t.Errorf("got:\n%s\nwant:\n%s", strings.Join(g.records, "\n"), strings.Join(want, "\n"))
	}
	if want := []access.Incident{access.NotFound, access.Denied, access.Unauthenticated}; !slices.Equal(g.incidents, want) {
		t.Errorf("incidents %v, want %v", g.incidents, want)
	}
}

func TestACallerCanChooseRedactionInsteadOfAnAuditRecord(t *testing.T) {
	g := newGuardedScene(t)
	dead := g.plantDead("acme", "mail", "a")
	for _, path := range []string{"/v1/jobs/a?tenant=acme", "/v1/jobs/a/occurrences?tenant=acme", "/v1/executions/" + dead + "?withPayload=true"} {
		for caller, shown := range map[string]bool{"reader": false, "producer": true} {
			r, w := httptest.NewRequest("GET", path, nil), httptest.NewRecorder()
			r.Header.Set("Authorization", caller)
			r.Header.Set(guard.RedactHeader, "audited")
			g.handler.ServeHTTP(w, r)
			if body := w.Body.String(); strings.Contains(body, marker) != shown || strings.Contains(body, `"redacted":true`) == shown {
				t.Errorf("%s as %s: %s", path, caller, body)
			}
		}
	}
	if len(g.records) > 0 {
		t.Errorf("audit records: %q", g.records)
	}
}

func TestUnderEnforceACallThatCannotBeAuditedIsRefused(t *testing.T) {
	g := newGuardedScene(t)
	g.plant("acme", "mail", "a")
	g.auditErr = errors.New("no quorum")
	g.as("operator", "DELETE /v1/jobs/a?tenant=acme", "", 503)
	if body := g.as("reader", "GET /v1/jobs/a?tenant=acme", "", 503); strings.Contains(body, marker) {
		t.Error(body)
	}
	g.as("producer", "GET /v1/jobs/a?tenant=acme", "", 200)
	g.mode = access.Off
	g.as("operator", "DELETE /v1/jobs/a?tenant=acme", "", 200)
}

func TestReportModeServesWhatEnforceWouldDeny(t *testing.T) {
	for mode, reports := range map[access.Mode]int{access.Off: 0, access.Report: 4} {
		g := newGuardedScene(t)
		g.plant("acme", "mail", "a")
		g.mode = mode
		for _, caller := range []string{"", "worker", "viewer", "reader"} {
			if body := g.as(caller, "GET /v1/jobs/a?tenant=acme", "", 200); !strings.Contains(body, marker) {
				t.Errorf("%s as %q: %s", mode, caller, body)
			}
		}
		g.as("admin", "POST /v1/pauses", `{"id":"all","label":["a"]}`, 200)
		g.as("viewer", "GET /v1/pauses/all", "", 200)
		if !slices.Equal(g.incidents, slices.Repeat([]access.Incident{access.WouldDeny}, reports)) {
			t.Errorf("%s: incidents %v", mode, g.incidents)
		}
	}
}
