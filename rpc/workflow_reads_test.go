package rpc

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/fsm/query"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/shard/reads"
)

// fanOutJob returns a workflow whose last step is in the queue mail.
func fanOutJob() *carillonv1.JobSpec {
	return &carillonv1.JobSpec{Id: "flow", Steps: []*carillonv1.Step{
		{Name: "list"},
		{Name: "charge", After: []string{"list"}, ForEach: "list", Parallelism: 200},
		{Name: "report", After: []string{"charge"}, Queue: "mail"},
	}}
}

// startFanOut runs an hourly fanOutJob until n items are ready.
func (s *scene) startFanOut(n int) {
	job := fanOutJob()
	job.Overlap = carillonv1.Overlap_OVERLAP_SKIP
	job.Schedule = &carillonv1.Schedule{When: &carillonv1.Schedule_Every{Every: &carillonv1.Every{Interval: durationpb.New(time.Hour)}}}
	s.create(job)
	s.b.pass(time.Hour.Milliseconds())
	must(s.finish(s.claimAll()[0], &carillonv1.Succeeded{Result: fmt.Append(nil, n)}))
}

func (s *scene) finishReady(outcome any) {
	for _, lease := range s.claimAll() {
		must(s.finish(lease, outcome))
	}
}

func TestStepsAreNotOccurrences(t *testing.T) {
	s := newScene(t, 1)
	s.startFanOut(3)
	allow := &carillonv1.JobPatch{Overlap: new(carillonv1.Overlap_OVERLAP_ALLOW)}
	must(s.UpdateJob(t.Context(), &carillonv1.UpdateJobRequest{Id: "flow", Job: allow}))
	must(s.TriggerJob(t.Context(), &carillonv1.TriggerJobRequest{Id: "flow", IdempotencyKey: "k"}))
	for _, steps := range []string{"ready", "leased"} {
		page, _ := query.ReadOccurrences(s.b.shard(1).state, query.OccurrenceQuery{Tenant: "default", JobID: "flow", AllKinds: true}, nil, 10)
		if len(page.List) != 3 || page.List[0].Execution.GetState() != storagev1.ExecutionState_EXECUTION_STATE_RUNNING {
			t.Errorf("with %s steps: %v, want two runs and the next time", steps, page.List)
		}
		if last := s.job("flow").LastRun; last.GetState() != carillonv1.ExecutionState_EXECUTION_STATE_RUNNING {
			t.Errorf("with %s steps, the last run is %v", steps, last)
		}
		s.claimAll()
	}
}

func TestAResumePreviewCountsStepsButNotTheirRun(t *testing.T) {
	s := newScene(t, 1)
	s.startFanOut(3)
	must(s.PauseJob(t.Context(), &carillonv1.PauseJobRequest{Id: "flow"}))
	for _, steps := range []string{"ready", "set aside"} {
		if got := must(s.PreviewResume(t.Context(), &carillonv1.PreviewResumeRequest{Id: "flow"})); got.Held != 3 {
			t.Errorf("with three steps %s: %v", steps, got)
		}
		s.claimAll()
	}
}

func TestAQueueIsNotDrainedBeforeTheStepsOfARunReachIt(t *testing.T) {
	s := newScene(t, 1)
	s.startFanOut(1)
	left := must(reads.CountLeft(t.Context(), s.b, []string{"default", "mail", "other"}, reads.CountMode{}, s.b.now))
	if left["default"].Waiting != 1 || left["mail"].Waiting != 1 || left["other"].Waiting != 0 {
		t.Errorf("got %v", left)
	}
}

func TestARunIsLeftBehindOnlyWhileItsStepsNeedTheOldQueue(t *testing.T) {
	s := newScene(t, 1)
	s.startFanOut(2)
	move := func(queue string) string {
		return s.warningsDuring(func(ctx context.Context) {
			must(s.UpdateJob(ctx, &carillonv1.UpdateJobRequest{Id: "flow", Job: &carillonv1.JobPatch{Queue: &queue}}))
		})
	}
	if got := move("new"); !strings.Contains(got, s.job("flow").LastRun.ExecutionId) || strings.Contains(got, "more of") {
		t.Errorf("got %q, want only the run", got)
	}
	s.finishReady(&carillonv1.Succeeded{})
	if got := move("newer"); strings.Contains(got, "still waiting") {
		t.Errorf("with only a step in its own queue: %q", got)
	}
}

func TestAStepInAnotherQueueIsElsewhere(t *testing.T) {
	s := newScene(t, 1)
	must(s.finish(s.claimOne(fanOutJob()), &carillonv1.Succeeded{Result: []byte("0")}))
	rows := s.b.shard(1).state
	inDefault := &storagev1.Selection{Tenant: "default", Queue: "default"}
	if !query.HasExecutionElsewhere(rows, inDefault, func(q string) bool { return q == "mail" }) {
		t.Error("the step in mail was not found")
	}
}

func TestAFailedStepIsOneFailureAndIsListedOnlyByItsKind(t *testing.T) {
	s := newScene(t, 1)
	s.startFanOut(1)
	s.finishReady(&carillonv1.Failed{Error: "no"})
	s.b.pass(60_000)
	s.finishReady(&carillonv1.Failed{Error: "never", NonRetryable: true})
	s.wantFailures(&carillonv1.ListFailuresRequest{}, "flow 2 FAILED_FINAL never", "flow 1 FAILED no")
	for kind, want := range map[carillonv1.ExecutionKind][]string{
		carillonv1.ExecutionKind_EXECUTION_KIND_UNSPECIFIED: {""},
		carillonv1.ExecutionKind_EXECUTION_KIND_STEP:        {"charge", "list"},
	} {
		got := must(s.ListExecutions(t.Context(), &carillonv1.ListExecutionsRequest{NewestFirst: true, Kind: kind})).Executions
		if !slices.EqualFunc(got, want, func(e *carillonv1.Execution, step string) bool { return e.Step == step }) {
			t.Errorf("%v: got %v, want the steps %q", kind, got, want)
		}
	}
}

func TestTheEndOfAStepEndsOnlyTheWaitForThatStep(t *testing.T) {
	inWaitScene(t, func(t *testing.T, s *waitScene) {
		list := s.claimOne(fanOutJob())
		job := s.waitForJob("flow")
		must(s.finish(list, &carillonv1.Succeeded{Result: []byte("2")}))
		items := s.claimAll()
		item := s.waitForExecution(items[0].ExecutionId)
		s.wantWaiting(job, item)
		must(s.finish(items[0], &carillonv1.Failed{NonRetryable: true}))
		s.wantEnd(item, carillonv1.ExecutionState_EXECUTION_STATE_DEAD)
		s.wantWaiting(job)
		must(s.finish(items[1], &carillonv1.Succeeded{}))
		s.wantEnd(job, carillonv1.ExecutionState_EXECUTION_STATE_DEAD)
	})
}

func TestAWaitForADeletedWorkflowLastsUntilItsStepHasStopped(t *testing.T) {
	inWaitScene(t, func(t *testing.T, s *waitScene) {
		list := s.claimOne(fanOutJob())
		job := s.waitForJob("flow")
		must(s.DeleteJob(t.Context(), &carillonv1.DeleteJobRequest{Id: "flow"}))
		s.wantWaiting(job)
		must(s.finish(list, &carillonv1.Failed{}))
		s.wantEnd(job, carillonv1.ExecutionState_EXECUTION_STATE_CANCELLED)
	})
}
