package rpc

import (
	"strings"
	"testing"
	"time"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// explained returns the messages and commands that explain a job or one of its executions.
func (s *scene) explained(id, executionID string) (text string) {
	res := must(s.services.activity.ExplainJob(s.t.Context(), &carillonv1.ExplainJobRequest{Id: id, ExecutionId: executionID}))
	for _, e := range res.Explanations {
		text += e.Message + "\n" + e.Command + "\n"
	}
	return text
}

func TestABlockedJobIsExplainedByItsHead(t *testing.T) {
	s := newScene(t, 1)
	head := s.create(&carillonv1.JobSpec{SequenceKey: "k", Schedule: in(time.Minute)}).Id
	next := s.create(&carillonv1.JobSpec{SequenceKey: "k"}).Id
	wantHead := func(texts ...string) {
		t.Helper()
		s.wantReasons(next, carillonv1.Reason_REASON_SEQUENCE)
		shows(t, s.explained(next, ""), append(texts, head)...)
	}
	s.b.pass(1)
	wantHead("is not due until", "jobs explain")
	must(s.PauseJob(t.Context(), &carillonv1.PauseJobRequest{Id: head}))
	wantHead("is paused")
	must(s.ResumeJob(t.Context(), &carillonv1.ResumeJobRequest{Id: head}))
	s.b.pass(60_000)
	wantHead("waiting to start")
	lease := s.claimAll()[0]
	wantHead("is running")
	must(s.finish(lease, &carillonv1.Failed{}))
	wantHead("next attempt")
	s.b.pass(60_000)
	s.finishReady(&carillonv1.Failed{NonRetryable: true})
	wantHead("is a dead letter", "dead-letters requeue", lease.ExecutionId)
	shows(t, s.explained(head, ""), `Later jobs of sequence "k" wait`)

	must(s.CancelExecution(t.Context(), &carillonv1.CancelExecutionRequest{Id: s.onlyExecutionID(next)}))
	if got := s.explained(next, ""); strings.Contains(got, "trigger") {
		t.Errorf("a job in a sequence cannot be triggered: %s", got)
	}
}

func TestADeletedHeadIsExplained(t *testing.T) {
	s := newScene(t, 1)
	head := s.claimOne(&carillonv1.JobSpec{SequenceKey: "k"}).JobId
	next := s.create(&carillonv1.JobSpec{SequenceKey: "k"}).Id
	s.b.pass(1)
	must(s.DeleteJob(t.Context(), &carillonv1.DeleteJobRequest{Id: head}))
	shows(t, s.explained(next, ""), head, "was deleted")
}

func TestARunIsExplainedOnceForAllItsItems(t *testing.T) {
	const workflow, notDue = carillonv1.Reason_REASON_WORKFLOW, carillonv1.Reason_REASON_NOT_DUE
	s := newScene(t, 1)
	s.startFanOut(150)
	s.b.pass(10_000)
	s.wantReasons("flow", carillonv1.Reason_REASON_NO_WORKER, workflow, notDue)
	shows(t, s.explained("flow", ""), "finished 1 of 3 steps", "charge (0 of 150 items succeeded, 0 failed)", "executions steps")
	if s.explain("flow").Incomplete {
		t.Error("the items make the explanation incomplete")
	}
	s.finishReady(&carillonv1.Failed{})
	s.wantReasons("flow", carillonv1.Reason_REASON_BACKOFF, workflow, notDue)
	s.b.pass(60_000)
	s.finishReady(&carillonv1.Succeeded{})
	for _, queue := range []string{"default", "mail"} {
		must(s.b.PutQueue(t.Context(), &storagev1.QueueSettings{Name: queue, Paused: true}, 0))
	}
	got := s.explained("flow", s.job("flow").LastRun.ExecutionId)
	if shows(t, got, "Queue mail is paused", "In progress: report."); strings.Contains(got, "Queue default") {
		t.Errorf("no step waits in the run's own queue: %s", got)
	}
}

func TestADeadRunIsExplainedByItsStepsWithoutTheirErrors(t *testing.T) {
	s := newScene(t, 1)
	s.startFanOut(1)
	item := s.claimAll()[0]
	must(s.finish(item, &carillonv1.Failed{Error: marker, NonRetryable: true}))
	run, step := s.explained("flow", ""), s.explained("flow", item.ExecutionId)
	shows(t, run, "it failed in charge", "dead-letters requeue")
	shows(t, step, "Item 0 of step charge", "executions steps", s.job("flow").LastRun.ExecutionId)
	if strings.Contains(run+step, marker) || strings.Contains(step, "dead-letters") {
		t.Errorf("got %s%s", run, step)
	}
}

func TestARunThatIsBeingCancelledIsExplained(t *testing.T) {
	s := newScene(t, 1)
	s.claimOne(fanOutJob())
	must(s.CancelExecution(t.Context(), &carillonv1.CancelExecutionRequest{Id: s.job("flow").LastRun.ExecutionId}))
	shows(t, s.explained("flow", ""), "is being cancelled")
}

func TestStepsOutsideTheGrantsAreNotExplained(t *testing.T) {
	g := newGuardedScene(t)
	g.as("admin", "POST /v1/jobs", `{"id":"flow","tenant":"acme","queue":"mail","steps":[{"name":"a","queue":"billing"}]}`, 200)
	g.b.pass(1)
	const call = "GET /v1/jobs/flow/explain?tenant=acme"
	shows(t, g.as("admin", call, "", 200), "queue:billing")
	if body := g.as("operator", call, "", 200); !strings.Contains(body, "REASON_WORKFLOW") || strings.Contains(body, "billing") {
		t.Errorf("an operator of mail gets %s", body)
	}
}

func TestARunWithInvalidInputNeedsItsSourceRepeated(t *testing.T) {
	s := newScene(t, 1)
	s.startFanOut(-1)
	shows(t, s.explained("flow", ""), "neither a JSON array", "dead-letters requeue --repeat-step list")
}
