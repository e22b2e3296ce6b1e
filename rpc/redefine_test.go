package rpc

import (
	"fmt"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	requeueCall = "POST /v1/dead-letters/requeue"
	patchOfA    = "PATCH /v1/jobs/a?tenant=acme"
	onceInMail  = `"tenant":"acme","queue":"mail"`
	listAndEach = `"steps":[{"name":"list"},{"name":"each","after":["list"],"forEach":"list"}]`
)

// forEachSelection starts the job "a" twice, and passes on the fields that select its execution, by id and by filter.
func forEachSelection(t *testing.T, job string, test func(g *guardedScene, id, selection string)) {
	for _, selection := range []string{`"executionIds":["ID"]`, `"filter":{` + onceInMail + `}`} {
		g := newGuardedScene(t)
		g.as("admin", "PUT /v1/jobs/a", "{"+job+"}", 200)
		if strings.HasPrefix(job, hourlyInMail) {
			g.as("admin", "POST /v1/jobs/a/trigger", `{"tenant":"acme"}`, 200)
		}
		g.b.pass(1)
		e := must(g.ListExecutions(t.Context(), &carillonv1.ListExecutionsRequest{Tenant: "acme", JobId: "a"})).Executions[0]
		id := e.Id
		if e.RunId != "" {
			id = e.RunId
		}
		test(g, id, strings.ReplaceAll(selection, "ID", id))
	}
}

func TestARequeueWarnsOfAChangedDefinitionAndCanAdoptIt(t *testing.T) {
	for _, job := range []string{hourlyInMail, hourlyInMail + "," + listAndEach} {
		forEachSelection(t, job, func(g *guardedScene, id, selection string) {
			g.runNext("mail", failsPermanently)
			g.as("admin", patchOfA, `{"attemptTimeout":"60s","queue":"mail2"}`, 200)
			plain := "{" + selection + `,"requestId":"r"`
			for range 2 {
				shows(t, g.as("operator", requeueCall, plain+"}", 200), "definition_changed", "queue, attempt_timeout", "--use-current-definition")
			}
			g.runNext("mail", failsPermanently)
			explained := g.as("admin", "GET /v1/jobs/a/explain?tenant=acme&executionId="+id, "", 200)
			shows(t, explained, "dead-letters requeue --use-current-definition")
			shows(t, g.as("operator", requeueCall, plain+`,"useCurrentDefinition":true,"repeatSteps":["list"]}`, 409), "use_current_definition", "repeat_steps")
			g.as("operator", requeueCall, "{"+selection+`,"useCurrentDefinition":true}`, 200)
			g.runNext("mail2", `"succeeded":{}`)
			e := must(g.GetExecution(t.Context(), &carillonv1.GetExecutionRequest{Id: id})).Execution
			if e.State != carillonv1.ExecutionState_EXECUTION_STATE_SUCCEEDED || e.Requeues[0].JobVersion != 0 || e.Requeues[1].JobVersion != 2 {
				t.Errorf("got %v", e)
			}
		})
	}
}

// wantRefusedRequeue returns the response to a requeue that leaves its one dead letter.
func (g *guardedScene) wantRefusedRequeue(fields string) string {
	g.t.Helper()
	if strings.Contains(fields, "executionIds") {
		return g.as("operator", requeueCall, "{"+fields+"}", 412)
	}
	body := g.as("operator", requeueCall, "{"+fields+"}", 200)
	shows(g.t, body, "not_requeued", `"refusedCount"`)
	return body
}

func TestARequeueAfterACleanupMustNameTheStepsThatItRepeatsOrKeeps(t *testing.T) {
	forEachSelection(t, onceInMail+","+stepsWithCleanup, func(g *guardedScene, id, selection string) {
		g.runNext("mail", `"succeeded":{}`)
		for _, decision := range []string{`"keepSteps":["a"]`, `"repeatSteps":["a"]`} {
			g.runNext("mail", failsPermanently)
			g.runNext("mail", `"succeeded":{}`)
			shows(t, g.as("admin", "GET /v1/jobs/a/explain?tenant=acme", "", 200), "Step c has already run", "executions steps")
			shows(t, g.wantRefusedRequeue(selection), "say what becomes of a", "--keep-step")
			if body := g.as("operator", requeueCall, "{"+selection+","+decision+"}", 200); strings.Contains(body, "message") {
				t.Errorf("got %s", body)
			}
		}
		shows(t, g.as("admin", "GET /v1/executions/"+id, "", 200), "keptSteps", "repeatedSteps")
		shows(t, g.as("operator", requeueCall, "{"+selection+`,"keepSteps":["a"],"repeatSteps":["a"]}`, 400), "only one of them")
	})
}

func TestARequeueWarnsOfTheResultsThatItKeeps(t *testing.T) {
	forEachSelection(t, hourlyInMail+","+listAndEach, func(g *guardedScene, id, selection string) {
		first := g.runNext("mail", `"succeeded":{"result":"e30="}`)
		shows(t, g.as("operator", requeueCall, "{"+selection+"}", 200), "result_unusable", "--repeat-step list")
		g.as("admin", patchOfA, `{"payloadText":"new"}`, 200)
		shows(t, g.wantRefusedRequeue(selection+`,"useCurrentDefinition":true`), "another payload", "--keep-step list")
		g.as("operator", requeueCall, "{"+selection+`,"useCurrentDefinition":true,"keepSteps":["list"]}`, 200)
		if body := g.as("operator", requeueCall, "{"+selection+`,"repeatSteps":["list"]}`, 200); strings.Contains(body, "message") {
			t.Errorf("got %s", body)
		}
		if g.runNext("mail", `"succeeded":{}`) == first {
			t.Error("the repeated step has its old id")
		}
		shows(t, g.as("admin", "GET /v1/executions/"+id, "", 200), "SUCCEEDED", `["list"]`)
	})
}

func TestAdoptingADefinitionNeedsItsQueues(t *testing.T) {
	for _, c := range []struct{ job, change, option string }{
		{hourlyInMail, `{"queue":"billing"}`, `,"useCurrentDefinition":true`},
		{hourlyInMail + "," + listAndEach, `{"steps":[{"name":"list","queue":"billing"}]}`, `,"useCurrentDefinition":true`},
		{onceInMail, `{"queue":"billing"}`, ""},
		{onceInMail + "," + listAndEach, `{"steps":[{"name":"list","queue":"billing"}]}`, ""},
	} {
		forEachSelection(t, c.job, func(g *guardedScene, _, selection string) {
			g.runNext("mail", failsPermanently)
			g.as("admin", patchOfA, c.change, 200)
			shows(t, g.as("operator", requeueCall, "{"+selection+c.option+"}", 403), "current definition")
			g.as("admin", requeueCall, "{"+selection+c.option+"}", 200)
			g.runNext("billing", `"succeeded":{}`)
		})
	}
}

func TestADeadOneShotJobCanChangeExceptForItsTimeAndKind(t *testing.T) {
	g := newGuardedScene(t)
	const job = "{" + onceInMail + "," + listAndEach
	g.as("admin", "PUT /v1/jobs/a", job+"}", 200)
	g.runNext("mail", failsPermanently)
	for _, put := range []string{"PUT /v1/jobs/a?validateOnly=true", "PUT /v1/jobs/a"} {
		shows(t, g.as("admin", put, job+`,"schedule":{"delay":"60s"}}`, 412), "requeue it")
		shows(t, g.as("admin", put, "{"+onceInMail+"}", 412), "plain job")
		shows(t, g.as("admin", put, job+`,"lease":"77s"}`, 200), "PUT_OUTCOME_CHANGED")
	}
	shows(t, g.as("admin", patchOfA, `{"attemptTimeout":"88s"}`, 200), "requeue_needed")
	shows(t, g.as("admin", "GET /v1/jobs/a?tenant=acme", "", 200), "77s", "88s")
}

func TestTheStepsToRepeatAreLimitedAndAudited(t *testing.T) {
	g := newGuardedScene(t)
	g.plantDead("acme", "mail", "a")
	body := func(n int, name string) string {
		return fmt.Sprintf(`{"filter":{%s},"useCurrentDefinition":true,"repeatSteps":[%s%q]}`, onceInMail, strings.Repeat(`"x",`, n-1), name)
	}
	shows(t, g.as("operator", requeueCall, body(bound.MaxSteps, chars(64)), 200), "not_requeued", "not a workflow run")
	g.wantRecords(`use_current_definition=true repeat_steps="x,x`, "operator 1 RequeueDeadLetters dead-letters/acme ok")
	for _, invalid := range []string{body(bound.MaxSteps+1, "x"), body(1, chars(65)), body(1, "")} {
		shows(t, g.as("operator", requeueCall, invalid, 400), "repeat_steps")
	}
}
