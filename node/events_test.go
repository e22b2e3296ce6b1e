package node

import (
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// eventAPI makes REST calls to a node that has a virtual clock, with fixed headers.
type eventAPI struct {
	*running
	header http.Header
}

func runEventNode(t *testing.T, dir string, change func(*Config)) eventAPI {
	t.Helper()
	return eventAPI{header: http.Header{"Content-Type": {"application/json"}}, running: runNode(t, dir, func(c *Config) {
		if c.VirtualClock = march; change != nil {
			change(c)
		}
	})}
}

// runSecuredEventNode returns the admin's view of a node that enforces authentication.
func runSecuredEventNode(t *testing.T) eventAPI {
	t.Helper()
	file, secret := filepath.Join(t.TempDir(), "token"), rand.Text()
	if err := os.WriteFile(file, []byte(secret), 0o600); err != nil {
		t.Fatal(err)
	}
	return runEventNode(t, t.TempDir(), func(c *Config) { c.Security.AdminTokenFile = file }).with("Authorization", "Bearer "+secret)
}

func (a eventAPI) with(name, value string) eventAPI {
	a.header = a.header.Clone()
	a.header.Set(name, value)
	return a
}

// as creates a token with one grant, and returns its holder's view.
func (a eventAPI) as(name, role, tenant, queue string) eventAPI {
	a.t.Helper()
	var created carillonv1.CreateTokenResponse
	a.ok("POST /v1/tokens", fmt.Sprintf(`{"name":%q,"grants":[{"role":%q,"tenants":[%q],"queues":[%q]}]}`, name, role, tenant, queue), &created)
	return a.with("Authorization", "Bearer "+created.Secret)
}

// send makes a request such as "GET /v1/events". It may be called on any goroutine.
func (a eventAPI) send(request, body string) (status int, response string, header http.Header) {
	method, path, _ := strings.Cut(request, " ")
	req, err := http.NewRequestWithContext(a.t.Context(), method, "http://"+a.addr+path, strings.NewReader(body))
	if err != nil {
		return 0, err.Error(), nil
	}
	req.Header, req.Close = a.header, true
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		return 0, err.Error(), nil
	}
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	if err != nil {
		return 0, err.Error(), nil
	}
	return res.StatusCode, string(text), res.Header
}

// ok makes a request that must succeed, decodes the response into out unless that is nil, and returns the call's request id.
func (a eventAPI) ok(request, body string, out proto.Message) (requestID string) {
	a.t.Helper()
	status, text, header := a.send(request, body)
	if status != http.StatusOK || out != nil && protojson.Unmarshal([]byte(text), out) != nil {
		a.t.Fatalf("%s: %d %s", request, status, text)
	}
	return header.Get("X-Request-Id")
}

// fails makes a request that must fail with a code and with a message that contains text.
func (a eventAPI) fails(request, body, code, text string) {
	a.t.Helper()
	var failure struct{ Code, Message string }
	_, response, _ := a.send(request, body)
	if json.Unmarshal([]byte(response), &failure) != nil || failure.Code != code || !strings.Contains(failure.Message, text) {
		a.t.Errorf("%.200s: %.500s; want %s with %q", request, response, code, text)
	}
}

func (a eventAPI) read(query string) *carillonv1.ReadEventsResponse {
	a.t.Helper()
	var page carillonv1.ReadEventsResponse
	a.ok("GET /v1/events?"+query, "", &page)
	return &page
}

// expect checks the events that a query returns, as "job:type" in any order.
func (a eventAPI) expect(query string, want ...string) {
	a.t.Helper()
	if got := eventNames(a.read(query).Events); !slices.Equal(slices.Sorted(slices.Values(got)), slices.Sorted(slices.Values(want))) {
		a.t.Errorf("%s: %q, want %q", query, got, want)
	}
}

func eventNames(events []*carillonv1.Event) (names []string) {
	for _, e := range events {
		names = append(names, e.JobId+":"+strings.ToLower(strings.TrimPrefix(e.Type.String(), "EVENT_TYPE_")))
	}
	return names
}

// createLater creates a job that is not due during the test.
func (a eventAPI) createLater(tenant, queue, id string) {
	a.t.Helper()
	a.ok("POST /v1/jobs", fmt.Sprintf(`{"tenant":%q,"queue":%q,"id":%q,"schedule":{"delay":"99999999s"}}`, tenant, queue, id), nil)
}

func (a eventAPI) advanceBy(d time.Duration) {
	a.t.Helper()
	a.ok("POST /v1/clock/advance", fmt.Sprintf(`{"by":"%ds"}`, int(d.Seconds())), nil)
}

// attempt claims one execution of a queue as worker w1, and reports an outcome, which is a JSON field.
func (a eventAPI) attempt(queue, outcome string) (executionID string) {
	a.t.Helper()
	var claim carillonv1.ClaimResponse
	if a.ok("POST /v1/workers/claim", fmt.Sprintf(`{"worker":"w1","queues":[%q],"wait":"30s"}`, queue), &claim); len(claim.Leases) != 1 {
		a.t.Fatalf("claimed %v", claim.Leases)
	}
	lease := claim.Leases[0]
	a.ok("POST /v1/executions/"+lease.ExecutionId+"/complete", fmt.Sprintf(`{"leaseToken":%q,%s}`, lease.LeaseToken, outcome), nil)
	return lease.ExecutionId
}

func afterMarch(d time.Duration) string { return march.Add(d).Format(time.RFC3339) }

func TestEventsNameTheirJobAndTheCallThatCausedThem(t *testing.T) {
	const trace, secret = "4bf92f3577b34da6a3ce929d0e0e4736", "c2VjcmV0"
	admin := runSecuredEventNode(t)
	producer := admin.as("shop", "ROLE_PRODUCER", "acme", "*").with("Traceparent", "00-"+trace+"-00f067aa0ba902b7-01")
	producer.with("X-Request-Id", "r-1").ok("POST /v1/jobs", `{"tenant":"acme","queue":"mail","id":"j","schedule":{"delay":"1s"},
		"payload":"`+secret+`","headers":{"h":"`+secret+`"},"retry":{"maxAttempts":2,"firstDelay":"1s"}}`, nil)
	var execution string
	for range 2 {
		admin.advanceBy(10 * time.Second)
		execution = admin.as("w"+rand.Text()[:4], "ROLE_WORKER", "*", "*").attempt("mail", `"failed":{"error":"`+secret+`"}`)
	}
	generated := producer.ok("DELETE /v1/jobs/j?tenant=acme", "", nil)

	events := admin.read("start.oldest=true").Events
	want := []string{"j:job_created", "j:ready", "j:leased", "j:retrying", "j:ready", "j:leased", "j:dead", "j:job_deleted"}
	if !slices.Equal(eventNames(events), want) {
		t.Fatalf("the events are %q, want %q", eventNames(events), want)
	}
	ids := map[string]bool{}
	for i, e := range events {
		ofExecution := i > 0 && i < 7
		if ids[e.Id] = true; e.SchemaVersion != 1 || e.Tenant != "acme" || e.Queue != "mail" || e.Time == nil || ofExecution != (e.ExecutionId == execution) {
			t.Errorf("event %d is %v", i, e)
		}
	}
	var shop carillonv1.WhoAmIResponse
	producer.ok("GET /v1/auth/whoami", "", &shop)
	created, ready, dead, deleted := events[0], events[1], events[6], events[7]
	for what, holds := range map[string]bool{
		"ids are unique":                   len(ids) == len(events),
		"a given request id is kept":       created.RequestId == "r-1" && created.TraceId == trace && created.Actor == shop.Identity,
		"a generated request id is kept":   deleted.RequestId == generated && generated != "" && deleted.Actor == shop.Identity,
		"a timer has no caller":            ready.RequestId+ready.TraceId+ready.Actor == "",
		"firing exhausts a one-shot job":   created.JobState == carillonv1.JobState_JOB_STATE_ACTIVE && ready.JobState == carillonv1.JobState_JOB_STATE_EXHAUSTED,
		"a dead letter names its attempt":  dead.Worker == "w1" && dead.Attempt == 2 && dead.Fencing == events[5].Fencing && dead.Reason == "failed",
		"a report names the worker's call": dead.Actor != "" && dead.Actor != shop.Identity && dead.RequestId != "",
	} {
		if !holds {
			t.Errorf("not true that %s: %v", what, events)
		}
	}
	if _, text, _ := admin.send("GET /v1/events?start.oldest=true", ""); strings.Contains(text, secret) {
		t.Errorf("the events contain a payload, a header or an error: %s", text)
	}
}

func TestEventsOfABulkOperationNameTheCallThatStartedIt(t *testing.T) {
	a := runEventNode(t, t.TempDir(), nil)
	a.ok("POST /v1/jobs", `{"id":"dead","queue":"q","schedule":{"delay":"0s"},"retry":{"maxAttempts":1}}`, nil)
	a.advanceBy(time.Second)
	a.attempt("q", `"failed":{}`)
	a.createLater("default", "cancel", "cancelled")
	a.createLater("default", "delete", "deleted")
	for _, c := range []struct{ request, body, event string }{
		{"POST /v1/dead-letters/requeue", `{"filter":{"queue":"q"},"requestId":"r"}`, "REQUEUED"},
		{"POST /v1/executions:cancel", `{"filter":{"queue":"cancel"}}`, "CANCELLED"},
		{"POST /v1/jobs:delete", `{"filter":{"queue":"delete"}}`, "JOB_DELETED"},
	} {
		cursor := a.read("").Cursor
		a.with("X-Request-Id", "r").ok(c.request, c.body, nil)
		events := a.read("wait=30s&filter.types=EVENT_TYPE_" + c.event + "&cursor=" + cursor).Events
		if len(events) != 1 || events[0].RequestId != "r" || events[0].Actor != "anonymous" {
			t.Errorf("%s: %v", c.request, events)
		}
	}
}

func TestSkippedOccurrencesAreOneEventWithTheirReason(t *testing.T) {
	a := runEventNode(t, t.TempDir(), nil)
	a.ok("POST /v1/jobs", `{"id":"j","queue":"q","catchUp":"CATCH_UP_NONE",
		"schedule":{"every":{"interval":"3600s","anchor":"`+afterMarch(30*time.Minute)+`"}}}`, nil)
	a.ok("POST /v1/jobs/j/pause", "{}", nil)
	a.advanceBy(3 * time.Hour)
	a.ok("POST /v1/jobs/j/resume", "{}", nil)
	events := a.read("start.oldest=true&wait=30s&filter.types=EVENT_TYPE_SKIPPED").Events
	if len(events) != 1 || events[0].Reason != "skipped_paused" || events[0].SkippedCount != 3 || events[0].Queue != "q" ||
		events[0].SkippedUntil.AsTime().Sub(events[0].ScheduledTime.AsTime()) != 2*time.Hour {
		t.Errorf("the events are %v", events)
	}
}

func TestEventFiltersAndStarts(t *testing.T) {
	a := runEventNode(t, t.TempDir(), nil)
	a.createLater("acme", "mail", "a")
	a.advanceBy(time.Hour)
	a.createLater("acme", "sms", "b")
	a.createLater("other", "mail", "a")
	a.ok("DELETE /v1/jobs/b?tenant=acme", "", nil)
	const oldest = "start.oldest=true&"
	a.expect("")
	a.expect(oldest+"filter.tenant=other", "a:job_created")
	a.expect(oldest+"filter.queue=sms", "b:job_created", "b:cancelled", "b:job_deleted")
	a.expect(oldest+"filter.job_id=a", "a:job_created", "a:job_created")
	a.expect(oldest+"filter.job_id=a&filter.tenant=acme", "a:job_created")
	a.expect(oldest+"filter.types=EVENT_TYPE_JOB_DELETED&filter.types=EVENT_TYPE_CANCELLED", "b:cancelled", "b:job_deleted")
	a.expect("filter.queue=mail&start.time="+afterMarch(0), "a:job_created", "a:job_created")
	a.expect("filter.queue=mail&start.time="+afterMarch(time.Hour), "a:job_created")

	none := a.read(oldest + "filter.queue=none")
	if len(none.Events) != 0 || !none.CaughtUp {
		t.Errorf("a filter that matches nothing gives %v", none)
	}
	a.expect("cursor=" + none.Cursor)

	future := a.read("start.time=" + afterMarch(2*time.Hour)).Cursor
	a.createLater("acme", "mail", "early")
	a.advanceBy(time.Hour)
	a.createLater("acme", "mail", "late")
	a.expect("cursor="+future, "late:job_created")
}

func TestEventPagesOfAnySizeGiveTheSameEventsInEachJobsOrder(t *testing.T) {
	dir := t.TempDir()
	a := runEventNode(t, dir, nil)
	const jobs = 40
	for i := range jobs {
		a.createLater("default", "q", fmt.Sprint(i))
	}
	a.ok("POST /v1/jobs:delete", `{"filter":{"queue":"q"}}`, nil) // many events in one record
	whole := map[string]*carillonv1.Event{}
	for _, e := range a.read("start.oldest=true&page_size=1000").Events {
		whole[e.Id] = e
	}
	a.stop()
	a = runEventNode(t, dir, nil)
	for _, size := range []int{1, 7, 100} {
		byJob := map[string][]*carillonv1.Event{}
		for query, more := "start.oldest=true", true; more; {
			page := a.read(fmt.Sprint(query, "&page_size=", size))
			for _, e := range page.Events {
				if byJob[e.JobId] = append(byJob[e.JobId], e); !proto.Equal(e, whole[e.Id]) || len(page.Events) > size {
					t.Fatalf("a page of %d has %d events, with %v instead of %v", size, len(page.Events), e, whole[e.Id])
				}
			}
			query, more = "cursor="+page.Cursor, !page.CaughtUp
		}
		for i := range jobs {
			id := fmt.Sprint(i)
			if got := eventNames(byJob[id]); !slices.Equal(got, []string{id + ":job_created", id + ":cancelled", id + ":job_deleted"}) {
				t.Fatalf("pages of %d give %q", size, got)
			}
		}
	}
}

func TestALongPollEndsWithAMatchingEventATimeoutOrAShutdown(t *testing.T) {
	a := runEventNode(t, t.TempDir(), nil)
	poll := func() <-chan string {
		result, cursor := make(chan string, 1), a.read("").Cursor
		go func() {
			_, text, _ := a.send("GET /v1/events?wait=60s&filter.queue=mail&cursor="+cursor, "")
			result <- text
		}()
		began := time.Now()
		a.createLater("default", "sms", rand.Text())
		if page := a.read("wait=0.3s&filter.queue=mail&cursor=" + cursor); len(page.Events) != 0 || !page.CaughtUp || page.Cursor == cursor ||
			time.Since(began) < 300*time.Millisecond {
			t.Errorf("after %v, a poll that times out gives %v", time.Since(began), page)
		}
		return result
	}
	result := poll()
	a.createLater("default", "mail", "awaited")
	if text := <-result; !strings.Contains(text, "awaited") {
		t.Errorf("the poll gives %s", text)
	}
	result = poll()
	a.stop()
	if text := <-result; strings.Contains(text, "caughtUp\":true") {
		t.Errorf("the poll outlasted the shutdown: %s", text)
	}
}

func TestInvalidEventRequestsNameTheCause(t *testing.T) {
	a := runEventNode(t, t.TempDir(), nil)
	a.createLater("default", "q", "j")
	cursor := a.read("").Cursor
	a.read("start.oldest=true&page_size=1000&wait=60s")
	for query, text := range map[string]string{
		"page_size=1001":                                "page_size",
		"page_size=-1":                                  "page_size",
		"wait=60.001s":                                  "wait",
		"wait=-1s":                                      "wait",
		"filter.types=99":                               "must be one of job-created",
		"filter.types=EVENT_TYPE_UNSPECIFIED":           "filter.types",
		"filter.tenant=a%00b":                           "filter.tenant",
		"start.time=1970-01-01T00:00:00Z":               "start.time",
		"start.oldest=true&cursor=" + cursor:            "cannot be combined with cursor",
		"cursor=nonsense":                               "is not a cursor",
		"cursor=" + cursor[:len(cursor)-4]:              "is not a cursor",
		"cursor=" + strings.ToLower(cursor):             "is not a cursor",
		"start.oldest=true&start.time=" + afterMarch(0): "cannot be combined with start.oldest",
	} {
		a.fails("GET /v1/events?"+query, "", "invalid_argument", text)
	}
	foreign := runEventNode(t, t.TempDir(), nil).read("").Cursor
	a.fails("GET /v1/events?cursor="+foreign, "", "out_of_range", "from another cluster")
	created := a.consumer("POST /v1/event-consumers", `{"name":"c"}`)
	a.fails("POST /v1/event-consumers/c/commit", commitBody(foreign, created.Version), "out_of_range", "from another cluster")
	a.fails("POST /v1/event-consumers/c/commit", commitBody("nonsense", created.Version), "invalid_argument", "is not a cursor")
	a.fails("POST /v1/event-consumers/c/commit", commitBody(cursor, 0), "invalid_argument", "expected_version")
	a.fails("POST /v1/event-consumers", `{"name":""}`, "invalid_argument", "name")
	a.fails("GET /v1/event-consumers/none", "", "not_found", "none")
}

func TestAGrantSeesOnlyItsOwnEvents(t *testing.T) {
	admin := runSecuredEventNode(t)
	admin.createLater("acme", "mail", "a")
	admin.createLater("acme", "sms", "b")
	admin.createLater("other", "mail", "c")
	admin.ok("PATCH /v1/queues/mail", `{"paused":true}`, nil) // concerns every tenant
	admin.read("start.oldest=true&wait=30s&filter.types=EVENT_TYPE_PAUSE_BEGAN")
	acme, acmeMail := admin.as("acme", "ROLE_VIEWER", "acme", "*"), admin.as("acme-mail", "ROLE_VIEWER", "acme", "mail")
	acme.expect("start.oldest=true", "a:job_created", "b:job_created")
	acmeMail.expect("start.oldest=true", "a:job_created")
	acme.expect("start.oldest=true&filter.job_id=c")
	acme.fails("GET /v1/events?filter.tenant=other", "", "permission_denied", "other")
	acmeMail.fails("GET /v1/events?filter.queue=sms", "", "permission_denied", "sms")
	admin.with("Authorization", "").fails("GET /v1/events", "", "unauthenticated", "")

	all := admin.consumer("POST /v1/event-consumers", `{"name":"all","start":{"oldest":true}}`)
	acme.expect("cursor="+all.Cursor, "a:job_created", "b:job_created")
	acme.fails("POST /v1/event-consumers", `{"name":"x","filter":{"tenant":"other"}}`, "permission_denied", "other")
	acme.fails("POST /v1/event-consumers", `{"name":"all"}`, "already_exists", "another identity")
	for _, request := range []string{"GET /v1/event-consumers/all", "DELETE /v1/event-consumers/all"} {
		acme.fails(request, "", "permission_denied", "may not use")
	}
	acme.fails("POST /v1/event-consumers/all/reset", "{}", "permission_denied", "may not use")
	acme.fails("POST /v1/event-consumers/all/commit", commitBody(acme.read("").Cursor, all.Version), "permission_denied", "may not use")
	acme.consumer("POST /v1/event-consumers", `{"name":"own"}`)
	var list carillonv1.ListEventConsumersResponse
	if acme.ok("GET /v1/event-consumers", "", &list); len(list.Consumers) != 1 || list.Consumers[0].Name != "own" {
		t.Errorf("the tenant sees %v", list.Consumers)
	}
	admin.ok("DELETE /v1/event-consumers/own", "", nil)
}
