package rpc

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func (g *guardedScene) queuesSeenBy(caller string) (names []string) {
	g.t.Helper()
	var res struct{ Queues []struct{ Name string } }
	must(0, json.Unmarshal([]byte(g.as(caller, "GET /v1/queues?allStates=true", "", 200)), &res))
	for _, q := range res.Queues {
		names = append(names, q.Name)
	}
	return names
}

func TestAViewerOfATenantSeesOnlyTheQueuesThatItUsesAndTheirWorkers(t *testing.T) {
	g := newGuardedScene(t)
	g.callers["family"] = []access.Grant{grant(access.Viewer, "acme*", "*")}
	missing := g.as("viewer", "GET /v1/queues/secret?withCounts=true", "", 404)
	for _, job := range []string{
		`"tenant":"acme","queue":"shared"`, `"tenant":"acme","queue":"later","schedule":{"delay":"1h"}`,
		`"tenant":"acme","queue":"shared","id":"flow","schedule":{"every":{"interval":"1h"}},"steps":[{"name":"a","queue":"step"}]`,
		`"tenant":"acme2","queue":"sister"`, `"tenant":"globex","queue":"shared"`, `"tenant":"globex","queue":"secret"`,
		`"tenant":"globex","queue":"mail-globex"`,
	} {
		g.as("admin", "POST /v1/jobs", "{"+job+"}", 200)
	}
	g.b.pass(1)
	g.as("admin", "POST /v1/workers/claim", `{"worker":"both","queues":["shared","secret"],"maxExecutions":10}`, 200)
	g.as("admin", "POST /v1/workers/claim", `{"worker":"stranger","queues":["sister"]}`, 200)
	for _, queue := range []string{"shared", "secret", "mail"} {
		g.as("admin", "PATCH /v1/queues/"+queue, `{"paused":true,"pauseReason":"about `+queue+`"}`, 200)
	}

	for caller, want := range map[string][]string{
		"viewer": {"later", "shared", "step"}, "family": {"later", "shared", "sister", "step"},
		"operator": {"mail"}, // its grant names the queue
	} {
		if got := g.queuesSeenBy(caller); !slices.Equal(got, want) {
			t.Errorf("%s sees the queues %v, want %v", caller, got, want)
		}
	}
	shows(t, g.as("viewer", "GET /v1/queues/shared", "", 200), "about shared")
	g.as("viewer", "GET /v1/queues/later?withCounts=true", "", 200)
	for _, path := range []string{"", "?withCounts=true"} {
		if got := g.as("viewer", "GET /v1/queues/secret"+path, "", 404); got != missing {
			t.Errorf("another tenant's queue gives %s, and a missing one %s", got, missing)
		}
	}
	body := g.as("viewer", "GET /v1/workers", "", 200)
	if shows(t, body, "both"); strings.Contains(body, "secret") || strings.Contains(body, "stranger") {
		t.Errorf("the workers are %s", body)
	}
	if body := g.as("viewer", "GET /v1/workers?queue=secret", "", 200); strings.Contains(body, "both") {
		t.Errorf("the workers of another tenant's queue are %s", body)
	}
}

func TestAQueueIsInUseWhileItHasAnExecution(t *testing.T) {
	g := newGuardedScene(t)
	g.plant("aaa", "step", "first")
	g.as("admin", "POST /v1/jobs", `{"tenant":"acme","queue":"run","steps":[{"name":"a","queue":"step"}]}`, 200)
	g.b.pass(1)
	g.b.pass(1)
	for _, state := range []string{"ready", "running"} {
		if got := g.queuesSeenBy("viewer"); !slices.Equal(got, []string{"run", "step"}) {
			t.Errorf("with a %s execution, the queues are %v", state, got)
		}
		g.as("admin", "POST /v1/workers/claim", `{"worker":"w","queues":["step"],"maxExecutions":10}`, 200)
	}
}

func TestListsByTimeRevealNoEventsOfOtherQueues(t *testing.T) {
	g := newGuardedScene(t)
	lists := func() (bodies []string) {
		for _, path := range []string{"jobs?newestFirst=true&", "executions?newestFirst=true&", "failures?"} {
			bodies = append(bodies, g.as("producer", "GET /v1/"+path+"tenant=acme&pageSize=1", "", 200))
		}
		return bodies
	}
	addHidden := func(n int) {
		for range n {
			g.as("admin", "POST /v1/jobs", `{"tenant":"acme","queue":"billing"}`, 200)
		}
		g.runNext("billing", failsPermanently)
	}
	empty := lists()
	if addHidden(2_100); !slices.Equal(lists(), empty) {
		t.Errorf("the lists of an empty queue have changed from %v to %v", empty, lists())
	}
	g.plantDead("acme", "mail", "a")
	addHidden(300)
	for _, body := range lists() {
		if shows(t, body, `"mail"`); strings.Contains(body, "nextPageToken") {
			t.Errorf("the only item is followed by another page: %s", body)
		}
	}
	g.plantDead("acme", "mail", "b")
	for _, body := range lists() {
		if shows(t, body, "nextPageToken"); strings.Contains(body, "searchedTo") {
			t.Errorf("the page has the time of another queue's event: %s", body)
		}
	}
}

func TestAConsumersLagCountsOnlyTheEventsThatTheCallerMayRead(t *testing.T) {
	g := newGuardedScene(t)
	var start struct{ Cursor string }
	must(0, json.Unmarshal([]byte(g.as("viewer", "GET /v1/events", "", 200)), &start))
	filter := &carillonv1.EventFilter{Tenant: "acme"}
	records := fixedRecords{consumer: &carillonv1.EventConsumer{Name: "c", Filter: filter, Cursor: start.Cursor}}
	g.handler = withHandlers(must(assembleOn(g.b, Options{Logger: testLogger(t), Authenticator: g, Consumers: records, Access: records})))
	for i, tenant := range []string{"globex", "acme"} {
		g.as("admin", "POST /v1/jobs", fmt.Sprintf(`{"tenant":%q,"schedule":{"delay":"1h"}}`, tenant), 200)
		g.b.pass(5_000)
		shows(t, g.as("viewer", "GET /v1/event-consumers/c", "", 200), fmt.Sprintf(`"lag":"%ds"`, 5*i))
		shows(t, g.as("admin", "GET /v1/event-consumers/c", "", 200), fmt.Sprintf(`"lag":"%ds"`, 5*i+5))
	}
}
