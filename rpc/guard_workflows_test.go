package rpc

import (
	"slices"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// startWorkflowInTwoQueues triggers the job "a" in the queue mail, whose step "charge" runs in billing. It returns the id of the run.
func (g *guardedScene) startWorkflowInTwoQueues(moreSteps string) string {
	g.callers["both"] = []access.Grant{withPayloads(grant(access.Operator, "acme", "mail")), withPayloads(grant(access.Operator, "acme", "billing"))}
	g.as("both", "PUT /v1/jobs/a", `{`+hourlyInMail+`,"steps":[{"name":"list","payloadText":"own payload"},
		{"name":"charge","after":["list"],"queue":"billing","payloadText":"secret payload","headers":{"h":"secret header"}}`+moreSteps+`]}`, 200)
	return must(g.TriggerJob(g.t.Context(), &carillonv1.TriggerJobRequest{Tenant: "acme", Id: "a"})).ExecutionId
}

func TestAChangeToAWorkflowNeedsTheQueuesOfItsSteps(t *testing.T) {
	const acme, byID, byFilter = `{"tenant":"acme"}`, `{"executionIds":["RUN"]}`, `{"filter":{"tenant":"acme","queue":"mail"}}`
	for _, c := range []struct{ run, call, body string }{
		{"dead", "PATCH /v1/jobs/a?tenant=acme", `{"payloadText":"new"}`},
		{"dead", "PUT /v1/jobs/a", `{` + hourlyInMail + `}`},
		{"dead", "POST /v1/jobs/a/trigger", acme},
		{"dead", "POST /v1/jobs/a/resume", acme},
		{"dead", "POST /v1/jobs/a/backfill", `{"tenant":"acme","from":"2025-12-31T23:00:00Z","to":"2026-01-01T00:00:00Z"}`},
		{"dead", "POST /v1/dead-letters/requeue", byID},
		{"dead", "POST /v1/dead-letters/requeue", byFilter},
		{"dead", "POST /v1/dead-letters/purge", byID},
		{"dead", "POST /v1/dead-letters/purge", byFilter},
		{"running", "POST /v1/executions/RUN/cancel", `{}`},
		{"running", "POST /v1/executions:cancel", byFilter},
		{"running", "POST /v1/jobs/a/pause", acme},
		{"running", "DELETE /v1/jobs/a?tenant=acme", ""},
		{"running", "POST /v1/jobs:delete", byFilter},
	} {
		t.Run(c.call, func(t *testing.T) {
			g := newGuardedScene(t)
			withRun := strings.NewReplacer("RUN", g.startWorkflowInTwoQueues("")).Replace
			if c.run == "dead" {
				g.runNext("mail", failsPermanently)
			} else { // the run keeps its steps
				g.as("both", "PATCH /v1/jobs/a?tenant=acme&updateMask=steps", `{}`, 200)
			}
			shows(t, g.as("operator", withRun(c.call), withRun(c.body), 403), `step \"charge\"`)
			g.as("both", withRun(c.call), withRun(c.body), 200)
		})
	}
}

func TestDeletingAMovedWorkflowByItsNewQueueNeedsTheQueuesOfItsRun(t *testing.T) {
	g := newGuardedScene(t)
	g.startWorkflowInTwoQueues("")
	g.as("admin", "PATCH /v1/jobs/a?tenant=acme&updateMask=steps,queue", `{"queue":"mail2"}`, 200)
	const byNewQueue = `{"filter":{"tenant":"acme","queue":"mail2"}}`
	shows(t, g.as("operator", "POST /v1/jobs:delete", byNewQueue, 403), `step \"charge\"`)
}

func TestAFinishedOneShotWorkflowCannotBeTriggeredIntoAForbiddenQueue(t *testing.T) {
	g := newGuardedScene(t)
	g.as("admin", "POST /v1/jobs", `{"id":"a","tenant":"acme","queue":"mail","steps":[{"name":"charge","queue":"billing"}]}`, 200)
	g.runNext("billing", `"succeeded":{}`)
	shows(t, g.as("producer", "POST /v1/jobs/a/trigger", `{"tenant":"acme"}`, 403), "charge")
}

func TestAFilterThatMissesAWorkflowDoesNotNeedItsQueues(t *testing.T) {
	g := newGuardedScene(t)
	g.startWorkflowInTwoQueues("")
	for _, filter := range []string{`"queue":"mail2"`, `"queue":"mail","idPrefix":"b"`, `"queue":"mail","label":["k"]`} {
		g.as("operator", "POST /v1/executions:cancel", `{"filter":{"tenant":"acme",`+filter+`}}`, 200)
	}
	g.runNext("mail", failsPermanently)
	for _, filter := range []string{`"queue":"mail2"`, `"queue":"mail","jobId":"b"`, `"queue":"mail","deadBefore":"2025-01-01T00:00:00Z"`} {
		g.as("operator", "POST /v1/dead-letters/requeue", `{"filter":{"tenant":"acme",`+filter+`}}`, 200)
	}
}

func TestAChangeToAWorkflowIsAuditedIfAStepNeedsAnOperator(t *testing.T) {
	for role, want := range map[access.Role]int{access.Producer: 0, access.Operator: 1} {
		g := newGuardedScene(t)
		g.startWorkflowInTwoQueues("")
		g.records, g.callers["mixed"] = nil, []access.Grant{grant(access.Producer, "acme", "mail"), grant(role, "acme", "billing")}
		if g.as("mixed", "PATCH /v1/jobs/a?tenant=acme", `{"priority":1}`, 200); len(g.records) != want {
			t.Errorf("as %s of the step's queue, the records are %q", role, g.records)
		}
	}
}

func TestAWorkflowStepIsProtectedByItsOwnQueue(t *testing.T) {
	g := newGuardedScene(t)
	// The last step keeps the run from finishing, which would give it the error of "charge".
	run := g.startWorkflowInTwoQueues(`,{"name":"alert","after":["charge"],"when":"failed"}`)
	g.runNext("mail", `"succeeded":{"resultText":"own result"}`)
	charge := g.runNext("billing", failsPermanently)
	all := []string{"own payload", "own result", "secret payload", "secret header", "secret error", charge}
	for caller, visible := range map[string][]string{"both": all, "producer": all[:2], "viewer": {charge}, "operator": nil} {
		got := g.as(caller, "GET /v1/jobs/a?tenant=acme&payloadFormat=text", "", 200) + g.as(caller, "GET /v1/jobs?tenant=acme", "", 200) +
			g.as(caller, "GET /v1/executions/"+run+"/steps?payloadFormat=text", "", 200)
		for _, part := range all {
			if want := slices.Contains(visible, part); strings.Contains(got, part) != want {
				t.Errorf("%s sees %q: %t, in %s", caller, part, !want, got)
			}
		}
		if strings.Contains(got, `"redacted":true`) == (caller == "both") {
			t.Errorf("redacted is wrong for %s: %s", caller, got)
		}
	}
	g.callers["billing"] = []access.Grant{grant(access.Viewer, "acme", "billing")}
	for _, path := range []string{run + "/steps", run + "/steps?step=unknown", charge + "/steps"} {
		g.as("billing", "GET /v1/executions/"+path, "", 403)
	}
}

func TestADebounceNeedsTheQueuesOfTheWorkflowThatItReplacesOrCancels(t *testing.T) {
	const key = `{"tenant":"acme","queue":"mail","debounceKey":"k"`
	const later, steps = `,"schedule":{"delay":"60s"}`, `,"steps":[{"name":"list"},{"name":"charge","after":["list"],"queue":"billing"}]}`
	const plain, superseding = key + later + `}`, key + later + `,"supersedeRetries":true}`
	for _, state := range []string{"waiting", "due", "running", "running before a successor", "finished"} {
		t.Run(state, func(t *testing.T) {
			g, create := newGuardedScene(t), superseding
			g.callers["both"] = []access.Grant{grant(access.Producer, "acme", "mail"), grant(access.Producer, "acme", "billing")}
			if g.as("both", "POST /v1/jobs", key+later+steps, 200); state != "waiting" {
				if g.b.pass(60_000); state != "due" {
					g.runNext("mail", `"succeeded":{}`)
				}
			}
			switch state {
			case "waiting", "due":
				create = plain
			case "running before a successor":
				g.as("producer", "POST /v1/jobs", plain, 200) // leaves the run alone
			case "finished":
				g.runNext("billing", `"succeeded":{}`)
				g.as("producer", "POST /v1/jobs", create, 200)
				return
			}
			shows(t, g.as("producer", "POST /v1/jobs", create, 403), `step \"charge\"`, "debounce key")
			batch := `{"items":[{"job":` + create + `},{"job":{"tenant":"acme","queue":"mail","debounceKey":"other"}}]}`
			shows(t, g.as("producer", "POST /carillon.v1.JobService/BatchCreateJobs", batch, 200), `step \"charge\"`, "receipt")
			g.as("both", "POST /v1/jobs", create, 200)
		})
	}
}
