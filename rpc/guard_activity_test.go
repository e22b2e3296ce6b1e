package rpc

import (
	"strings"
	"testing"
)

func TestTheActivityViewsShowNothingOutsideTheGrants(t *testing.T) {
	g := newGuardedScene(t)
	for _, queue := range []string{"mail", "billing"} {
		g.plantDead("acme", queue, "dead-"+queue)
		g.as("admin", "POST /v1/jobs", `{"tenant":"acme","queue":"`+queue+`","schedule":{"delay":"1h"}}`, 200)
	}
	for _, path := range []string{"GET /v1/failures?tenant=acme", "GET /v1/upcoming?tenant=acme", "GET /v1/workers"} {
		shows(t, g.as("admin", path, "", 200), `"mail"`, `"billing"`)
		body := g.as("operator", path, "", 200)
		if shows(t, body, `"mail"`); strings.Contains(body, "billing") || strings.Contains(body, marker) {
			t.Errorf("%s as an operator of mail: %s", path, body)
		}
	}
	shows(t, g.as("reader", "GET /v1/failures?tenant=acme", "", 200), marker)
	g.as("operator", "GET /v1/workers?queue=billing", "", 403)
	g.as("operator", "GET /v1/jobs/dead-billing/wait?tenant=acme", "", 403)
	if body := g.as("operator", "GET /v1/jobs?tenant=acme&withLastRun=true", "", 200); strings.Contains(body, marker) {
		t.Errorf("the list shows the last run's error: %s", body)
	}
}

func TestATaskByFilterNeedsEveryQueueThatItCanTouch(t *testing.T) {
	g := newGuardedScene(t)
	g.as("admin", "POST /v1/jobs", `{"id":"secret","tenant":"acme","queue":"billing","schedule":{"delay":"1h"}}`, 200)
	for _, call := range []string{"POST /v1/jobs:delete", "POST /v1/executions:cancel"} {
		if body := g.as("operator", call, `{"filter":{"tenant":"acme","queue":"mail","idPrefix":"sec"}}`, 200); strings.Contains(body, "Count") {
			t.Errorf("%s counts a job in another queue: %s", call, body)
		}
		g.as("operator", call, `{"filter":{"tenant":"acme","idPrefix":"a"},"dryRun":true}`, 403)
		g.as("producer", call, `{"filter":{"tenant":"acme","queue":"mail"}}`, 403)
	}
}

func TestATokenThatIsRevokedDuringAWaitGetsNoResult(t *testing.T) {
	g := newGuardedScene(t)
	g.plantDead("acme", "mail", "a")
	g.authenticated = func() { delete(g.callers, "reader") }
	g.as("reader", "GET /v1/jobs/a/wait?tenant=acme", "", 401)
}
