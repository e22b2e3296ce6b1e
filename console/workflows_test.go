package console

import (
	"html"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"path"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// cannedAPI maps the names of calls to their responses. A nil response is an error, and other calls get an empty one.
type cannedAPI map[string]proto.Message

func (a cannedAPI) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	res, isListed := a[path.Base(r.URL.Path)]
	w.Header().Set("Content-Type", "application/proto")
	if isListed && res == nil {
		w.WriteHeader(http.StatusServiceUnavailable)
	}
	body, _ := proto.Marshal(res)
	_, _ = w.Write(body)
}

// expect checks that a page has each of the texts, and lacks those that begin with "!".
func (a cannedAPI) expect(t *testing.T, address string, texts ...string) {
	t.Helper()
	expectPage(t, a, address, texts...)
}

func expectPage(t *testing.T, api http.Handler, address string, texts ...string) {
	t.Helper()
	h := New(Config{Access: openAccess{}, SignIn: access.NoSignIn{}, Logger: slog.New(slog.NewTextHandler(t.Output(), nil)), API: handlerAPI(api)})
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequest(http.MethodGet, Path+address, nil))
	for _, text := range texts {
		if part, isUnwanted := strings.CutPrefix(text, "!"); strings.Contains(html.UnescapeString(w.Body.String()), part) == isUnwanted {
			t.Errorf("%s, with status %d, does not match %q", address, w.Code, text)
		}
	}
}

func failedRun() *v1.ListStepsResponse {
	const dead = v1.ExecutionState_EXECUTION_STATE_DEAD
	return &v1.ListStepsResponse{
		Run: &v1.Execution{Id: "run", Tenant: "acme", State: dead, StepCount: 3},
		Steps: []*v1.StepStatus{
			{Name: "list", State: v1.StepState_STEP_STATE_SUCCEEDED, ExecutionId: "first"},
			{
				Name: "charge", State: v1.StepState_STEP_STATE_FAILED, After: []string{"list"}, ForEach: "list",
				Items: 1000, Succeeded: 999, Failed: 1, Error: "declined",
			},
			{Name: "report", State: v1.StepState_STEP_STATE_SKIPPED, After: []string{"charge"}},
		},
		Executions: []*v1.Execution{{
			Id: "item", Tenant: "acme", Kind: v1.ExecutionKind_EXECUTION_KIND_STEP, State: dead, RunId: "run", Step: "charge", Item: new(uint32(0)),
			HasLogs: true,
		}},
	}
}

func TestARunShowsItsStepsInsteadOfAttempts(t *testing.T) {
	steps := failedRun()
	api := cannedAPI{"GetExecution": &v1.GetExecutionResponse{Execution: steps.Run}, "ListSteps": steps}
	api.expect(t, "execution?id=run", ">Skipped</text>", "999 of 1,000 items succeeded, 1 failed", "declined", "execution?id=first&tenant=acme#logs",
		"step-items?id=run&state=failed&step=charge", "execution-requeue", "!Attempts", `!id="logs"`, "!data-live")

	steps.Run.State = v1.ExecutionState_EXECUTION_STATE_RUNNING
	api.expect(t, "execution?id=run", "data-live", "execution-cancel", "!execution-requeue")
	steps.Run.CancelRequested = true
	api.expect(t, "execution?id=run", "cancel requested", "!execution-cancel")
	api["ListSteps"] = nil
	api.expect(t, "execution?id=run", "Run for", "The cluster is not responding", "!<svg")
}

func TestARunShowsItsTimeoutAndOffersToSkipItsCleanup(t *testing.T) {
	steps := failedRun()
	steps.Run.State, steps.Run.Error = v1.ExecutionState_EXECUTION_STATE_RUNNING, "run timed out after 2h"
	steps.Steps[1].When, steps.Steps[1].State = v1.StepCondition_STEP_CONDITION_CLEANUP, v1.StepState_STEP_STATE_RUNNING
	api := cannedAPI{"GetExecution": &v1.GetExecutionResponse{Execution: steps.Run}, "ListSteps": steps}
	api.expect(t, "execution?id=run", "run timed out after 2h", "cleanup, after", "!Skip the cleanup")
	steps.Run.CancelRequested = true
	api.expect(t, "execution?id=run", "Skip the cleanup")
}

func TestAStepInAForbiddenQueueShowsOnlyItsProgress(t *testing.T) {
	steps := failedRun()
	steps.Run.Queue, steps.Steps[1].Queue, steps.Steps[1].Error = "billing", "cards", ""
	who := &v1.WhoAmIResponse{Mode: v1.AuthMode_AUTH_MODE_ENFORCE, Grants: []*v1.Grant{
		{Role: v1.Role_ROLE_VIEWER, Tenants: []string{"acme"}, Queues: []string{"billing"}, ReadPayloads: true},
	}}
	api := cannedAPI{"WhoAmI": who, "GetExecution": &v1.GetExecutionResponse{Execution: steps.Run}, "ListSteps": steps}
	api.expect(t, "execution?id=run", "999 of 1,000", "Messages are hidden", "!step-items", "!execution-requeue")
}

func TestAFailedStepLeadsToItsRunAndCannotBeRequeued(t *testing.T) {
	api := cannedAPI{"GetExecution": &v1.GetExecutionResponse{Execution: failedRun().Executions[0]}}
	api.expect(t, "execution?id=item", "Step charge, item 0", "execution?id=run", "step-items?id=run&step=charge", "Attempts", "!execution-requeue")
}

func TestTheNextPageOfItemsKeepsTheFilterAndTheRunsTenant(t *testing.T) {
	steps := failedRun()
	steps.NextPageToken = "next"
	api := cannedAPI{"ListSteps": steps}
	api.expect(t, "step-items?id=run&step=charge&state=failed", "Logs of item 0", "step-items?id=run&page=next&state=failed&step=charge&tenant=acme")
	api.expect(t, "step-items?id=run&step=other", `The run has no step "other"`)
}

func TestABlockedExecutionLinksToTheHeadOfItsSequence(t *testing.T) {
	e := &v1.Execution{Id: "e", Tenant: "default", State: v1.ExecutionState_EXECUTION_STATE_BLOCKED, BlockedBy: "head"}
	api := cannedAPI{"GetExecution": &v1.GetExecutionResponse{Execution: e}, "ListExecutions": &v1.ListExecutionsResponse{Executions: []*v1.Execution{e}}}
	api.expect(t, "execution?id=e", "job?id=head", "execution-cancel", "data-live")
	api.expect(t, "executions?state=blocked", "job?id=head", "!Newest first")
}

func TestAJobOffersOnlyWhatItsSequenceAndStepsAllow(t *testing.T) {
	job := &v1.Job{
		Id: "j", Queue: "q", Schedule: &v1.Schedule{},
		Steps: []*v1.Step{{Name: "list"}, {Name: "charge", After: []string{"list"}, ForEach: "list"}},
	}
	api := cannedAPI{"GetJob": &v1.GetJobResponse{Job: job}}
	api.expect(t, "job-edit", `name="sequence_key"`, `name="sequence_on_failure"`, `name="steps"`)
	api.expect(t, "job?id=j", "Workflow of 2 steps", "each item of list", "Run now")
	api.expect(t, "job-edit?id=j", `{"name":"list"}`, "!readonly", `!name="sequence_key"`)

	job.SequenceKey, job.Redacted = "account-42", true
	api.expect(t, "job?id=j", "account-42", "later jobs wait", "job-delete", "!Run now")
	api.expect(t, "job-edit?id=j", `name="queue" placeholder="default" readonly`, `name="steps" readonly`)
}

func TestTheBacklogCountsSequencesAndWorkflows(t *testing.T) {
	backlog := &v1.Backlog{Blocked: 1234, RunningWorkflows: 5678, StalledSequences: 2}
	api := cannedAPI{"GetCluster": &v1.GetClusterResponse{Backlog: backlog, Shards: []*v1.Shard{{Leader: "n1", Backlog: backlog}}}, "GetThroughput": nil}
	for _, page := range []string{"", "cluster"} {
		api.expect(t, page, "1,234", "5,678", "2 stalled sequences")
	}
}
