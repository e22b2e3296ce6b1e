package rpc

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

func (s *scene) explain(id string) *carillonv1.ExplainJobResponse {
	return must(s.services.activity.ExplainJob(s.t.Context(), &carillonv1.ExplainJobRequest{Id: id}))
}

func (s *scene) wantReasons(id string, want ...carillonv1.Reason) {
	s.t.Helper()
	res := s.explain(id)
	if !slices.EqualFunc(res.Explanations, want, func(e *carillonv1.Explanation, r carillonv1.Reason) bool { return e.Reason == r }) {
		s.t.Errorf("got %v, want %v", res, want)
	}
}

func TestAnExplanationShowsNothingOutsideTheGrants(t *testing.T) {
	g := newGuardedScene(t)
	g.plantDead("acme", "billing", "invoice")
	g.as("operator", "GET /v1/jobs/invoice/explain?tenant=acme", "", 403)
	g.as("viewer", "GET /v1/jobs/invoice/explain?tenant=other", "", 403)
	if body := g.as("reader", "GET /v1/jobs/invoice/explain?tenant=acme", "", 200); !strings.Contains(body, "DEAD_LETTER") || strings.Contains(body, marker) {
		t.Errorf("a dead letter is explained as %s", body)
	}

	g.as("admin", "POST /v1/jobs", `{"id":"moved","tenant":"acme","queue":"billing","labels":{"db":"x"},"schedule":{"every":{"interval":"60s"}}}`, 200)
	g.b.pass(60_000)
	lease := must(g.Claim(t.Context(), &carillonv1.ClaimRequest{Worker: "billing-1", Queues: []string{"billing"}})).Leases[0]
	g.as("admin", "PATCH /v1/jobs/moved?tenant=acme", `{"queue":"mail"}`, 200)
	g.as("admin", "POST /v1/pauses", `{"id":"upgrade","label":["db"],"reason":"secret plan"}`, 200)
	const call = "GET /v1/jobs/moved/explain?tenant=acme"
	shows(t, g.as("admin", call, "", 200), "billing-1", "secret plan")
	if body := g.as("operator", call, "", 200); !strings.Contains(body, "rule:upgrade") || strings.Contains(body, "billing") || strings.Contains(body, "secret") {
		t.Errorf("an operator of mail gets %s", body)
	}
	g.as("operator", call+"&executionId="+lease.ExecutionId, "", 403)
}

func TestAWorkersLeasesAreCountedOnlyWithinTheGrants(t *testing.T) {
	g := newGuardedScene(t)
	g.create(&carillonv1.JobSpec{Tenant: "other", Queue: "mail"})
	g.b.pass(1)
	must(g.Claim(t.Context(), &carillonv1.ClaimRequest{Worker: "w", Queues: []string{"mail"}}))
	shows(t, g.as("admin", "GET /v1/workers", "", 200), "BUSY", `"running":1`)
	if body := g.as("operator", "GET /v1/workers", "", 200); !strings.Contains(body, "BUSY") || strings.Contains(body, "running") {
		t.Errorf("an operator of another tenant gets %s", body)
	}
}

func TestAShardWithoutALeaderIsExplainedToACallerOfOneQueue(t *testing.T) {
	g := newGuardedScene(t)
	g.b.failView = &shard.Unavailable{Reason: "no leader"}
	shows(t, g.as("operator", "GET /v1/jobs/any/explain?tenant=acme", "", 200), "REASON_NO_LEADER")
}

func TestATimerThatDoesNotFireIsExplainedAsOverdue(t *testing.T) {
	s := newScene(t, 1)
	s.create(&carillonv1.JobSpec{Id: "once", Schedule: in(time.Minute)})
	every := &carillonv1.Every{Interval: durationpb.New(time.Minute)}
	s.create(&carillonv1.JobSpec{Id: "tick", Schedule: &carillonv1.Schedule{When: &carillonv1.Schedule_Every{Every: every}}})
	s.b.now += 70_000
	s.wantReasons("once", carillonv1.Reason_REASON_OVERDUE)
	s.wantReasons("tick", carillonv1.Reason_REASON_OVERDUE)
}

func TestARateThatIsNeverSeenUsedUpIsBlamedWhileAWorkerWaits(t *testing.T) {
	s := newScene(t, 1)
	s.create(&carillonv1.JobSpec{Id: "a"})
	s.b.pass(1)
	s.b.onPoll = func(backend.PollRequest) {
		s.wantReasons("a", carillonv1.Reason_REASON_READY)
		s.b.pass(10_000)
		s.wantReasons("a", carillonv1.Reason_REASON_READY)
		limits := &storagev1.Limits{Era: 1, Concurrency: 50, Rate: &storagev1.Rate{Starts: 5000, PerMs: 1000}}
		must(s.b.PutQueue(t.Context(), &storagev1.QueueSettings{Name: "default", Limits: limits}, 0))
		s.wantReasons("a", carillonv1.Reason_REASON_QUEUE_RATE)
	}
	must(s.Claim(t.Context(), &carillonv1.ClaimRequest{Worker: "w", Queues: []string{"default"}, Wait: durationpb.New(time.Minute)}))
}

func TestAnExplanationIsIncompleteBeyondAHundredExecutions(t *testing.T) {
	s := newScene(t, 1)
	s.create(&carillonv1.JobSpec{Id: "a", Schedule: hourly()})
	for n := 1; n <= 101; n++ {
		must(s.TriggerJob(t.Context(), &carillonv1.TriggerJobRequest{Id: "a", IdempotencyKey: fmt.Sprint(n)}))
		if got := s.explain("a").Incomplete; got != (n > 100) {
			t.Fatalf("with %d executions, incomplete is %t", n, got)
		}
	}
	s.wantReasons("a", carillonv1.Reason_REASON_NO_WORKER, carillonv1.Reason_REASON_NOT_DUE)
}

func TestARunFromBeforeAChangeOfTheScheduleIsExplainedWithItsOwnSettings(t *testing.T) {
	for _, change := range []struct{ patch, path string }{
		{`{"schedule": {"spread": "20s"}}`, "schedule.spread"},
		{`{"schedule": {"every": {"interval": "7200s"}}}`, "schedule.every.interval"},
	} {
		t.Run(change.path, func(t *testing.T) {
			s := newJobScene(t, bound.MaxLevel)
			s.add(`{"schedule": {"every": {"interval": "3600s"}, "spread": "10s"}}`)
			s.minutes(62)
			s.change(change.patch, change.path)
			s.wantReasons("j", carillonv1.Reason_REASON_NO_WORKER, carillonv1.Reason_REASON_NOT_DUE)
			shows(t, s.adviceFor("j"), "No worker is serving queue default.", "--queue default")

			id := s.failNextLease().ExecutionId
			shows(t, s.adviceFor("j"), "<carillon dead-letters requeue "+id)
			s.change(`{"priority": 9}`)
			shows(t, s.adviceFor("j"), "The job has changed since: priority.")
		})
	}
}

func TestTheLastRunFromBeforeAChangeOfTheScheduleIsShownToACallerOfItsQueue(t *testing.T) {
	g := newGuardedScene(t)
	g.as("admin", "POST /v1/jobs", `{"id":"j","tenant":"acme","queue":"mail","schedule":{"every":{"interval":"3600s"}}}`, 200)
	g.b.pass(3_600_000)
	g.b.pass(60_000)
	g.as("admin", "PATCH /v1/jobs/j?tenant=acme&update_mask=schedule.spread", `{"schedule":{"spread":"20s"}}`, 200)
	shows(t, g.as("operator", "GET /v1/jobs/j?tenant=acme", "", 200), "executionId", "EXECUTION_STATE_READY")
}

func TestAReplacedJobIsExplainedByItsReplacement(t *testing.T) {
	s := newScene(t, 1)
	old := s.create(debounced("old")).Id
	s.b.pass(60_000)
	newer := s.create(debounced("new")).Id
	if got := s.explain(old).Explanations[0]; !strings.Contains(got.Message, newer) || !strings.Contains(got.Command, "jobs explain") {
		t.Errorf("got %v, want the replacement and no advice to run the job", got)
	}
}

func TestAnExplanationNamesAStrictTimeLimit(t *testing.T) {
	s := newScene(t, 1)
	retry := &carillonv1.RetryPolicy{MaxElapsed: durationpb.New(time.Minute), StrictMaxElapsed: new(true)}
	must(s.finish(s.claimOne(&carillonv1.JobSpec{Id: "j", Retry: retry}), &carillonv1.Failed{}))
	s.b.pass(10_000)
	s.b.pass(60_000)
	for _, want := range []string{"will become a dead letter", "allowed no more"} {
		if got := s.explain("j").Explanations[0]; !strings.Contains(got.Message, want) {
			t.Errorf("got %v, want %q", got, want)
		}
		s.claimAll()
	}
}
