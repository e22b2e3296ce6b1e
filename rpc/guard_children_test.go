package rpc

import (
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// startChild claims the next execution in a queue, lets it start a child, and returns its lease.
func (g *guardedScene) startChild(queue, child string) *carillonv1.Lease {
	g.t.Helper()
	g.b.pass(1)
	claimed := g.claimAs("admin", queue, "")[0]
	lease := &carillonv1.Lease{ExecutionId: claimed.ExecutionID, LeaseToken: claimed.LeaseToken}
	shows(g.t, g.as("admin", recordJournal, journalItems(lease, `"name":"x","child":`+child), 200), "childJobId")
	return lease
}

func (g *guardedScene) complete(lease *carillonv1.Lease, outcome string) {
	g.t.Helper()
	g.as("admin", "POST /v1/executions/"+lease.ExecutionId+"/complete", `{"leaseToken":"`+lease.LeaseToken+`",`+outcome+`}`, 200)
}

func TestEndingAParentNeedsTheQueuesOfItsDescendants(t *testing.T) {
	const byID, byFilter = `{"executionIds":["ID"]}`, `{"filter":{"tenant":"acme","queue":"mail"}}`
	const byWhere, inBilling = `{"where":{"tenant":"acme","queue":"mail","jobId":"a"}}`, `{"queue":"billing"}`
	families := map[string]struct {
		steps    string
		children []string
	}{
		"child":             {"", []string{inBilling}},
		"grandchild":        {"", []string{`{"queue":"mail"}`, inBilling}},
		"step of a child":   {"", []string{`{"queue":"mail2","steps":[{"name":"s","queue":"billing"}]}`}},
		"child of its step": {`,"steps":[{"name":"s"}]`, []string{inBilling}},
	}
	for name, family := range families {
		for _, c := range []struct{ state, call, body string }{
			{"running", "POST /v1/executions/ID/cancel", `{}`},
			{"suspended", "POST /v1/executions/ID/cancel", `{}`},
			{"suspended", "POST /v1/executions:cancel", byFilter},
			{"running", "POST /v1/executions:cancel", byWhere},
			{"suspended", "DELETE /v1/jobs/a?tenant=acme", ""},
			{"running", "POST /v1/jobs:delete", byFilter},
			{"running", "PATCH /v1/jobs/a?tenant=acme", `{"overlap":"OVERLAP_CANCEL_RUNNING"}`},
			{"running", "PUT /v1/jobs/a", `{` + hourlyInMail + `,"overlap":"OVERLAP_CANCEL_RUNNING"}`},
			{"dead", "POST /v1/dead-letters/purge", byID},
			{"dead", "POST /v1/dead-letters/purge", byFilter},
		} {
			t.Run(name+" "+c.state+" "+c.call, func(t *testing.T) {
				g := newGuardedScene(t)
				g.callers["both"] = []access.Grant{grant(access.Operator, "acme", "mail*"), grant(access.Operator, "acme", "billing")}
				g.as("admin", "PUT /v1/jobs/a", `{`+hourlyInMail+family.steps+`}`, 200)
				id := must(g.TriggerJob(t.Context(), &carillonv1.TriggerJobRequest{Tenant: "acme", Id: "a"})).ExecutionId
				parent := g.startChild("mail", family.children[0])
				for _, grandchild := range family.children[1:] {
					g.startChild("mail", grandchild)
				}
				switch c.state {
				case "suspended":
					g.complete(parent, `"snoozed":{"awaits":["x"]}`)
				case "dead":
					g.complete(parent, failsPermanently)
				}
				withID := strings.NewReplacer("ID", id).Replace
				denial := g.as("operator", withID(c.call), withID(c.body), 403)
				if !strings.Contains(denial, "unfinished child") || strings.Contains(denial, "billing") {
					t.Errorf("the denial is %s", denial)
				}
				g.as("both", withID(c.call), withID(c.body), 200)
			})
		}
	}
}

func TestSupersedingAParentNeedsTheQueuesOfItsChildren(t *testing.T) {
	const key = `{"tenant":"acme","queue":"mail","debounceKey":"k","schedule":{"delay":"0s"}`
	g := newGuardedScene(t)
	g.as("producer", "POST /v1/jobs", key+`}`, 200)
	g.complete(g.startChild("mail", `{"queue":"billing"}`), `"snoozed":{"awaits":["x"]}`)
	shows(t, g.as("producer", "POST /v1/jobs", key+`,"supersedeRetries":true}`, 403), "unfinished child")
	g.as("producer", "POST /v1/jobs", key+`}`, 200)
}

func TestACallThatCancelsNoChildDoesNotNeedItsQueue(t *testing.T) {
	g := newGuardedScene(t)
	g.as("producer", "POST /v1/jobs", `{"id":"a","tenant":"acme","queue":"mail"}`, 200)
	parent := g.startChild("mail", `{"queue":"billing"}`)
	path := "POST /v1/executions/" + parent.ExecutionId
	g.as("producer", path+"/signal", `{"name":"go"}`, 200)
	for _, filter := range []string{`"queue":"mail2"`, `"queue":"mail","idPrefix":"b"`, `"queue":"mail","label":["k"]`} {
		g.as("operator", "POST /v1/executions:cancel", `{"filter":{"tenant":"acme",`+filter+`}}`, 200)
	}
	g.complete(parent, failsPermanently)
	g.as("operator", "POST /v1/dead-letters/requeue", `{"executionIds":["`+parent.ExecutionId+`"]}`, 200)

	g.as("producer", path+"/cancel", `{}`, 403)
	g.runNext("billing", `"succeeded":{}`)
	g.as("producer", path+"/cancel", `{}`, 200)
}
