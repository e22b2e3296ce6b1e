package rpc

import (
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/fsm"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func debounced(payload string) *carillonv1.JobSpec {
	return &carillonv1.JobSpec{DebounceKey: "k", Schedule: in(time.Minute), Payload: []byte(payload)}
}

func TestANewerJobSupersedesTheRetriesOfItsKey(t *testing.T) {
	fail := func(s *scene, lease *carillonv1.Lease) { must(s.finish(lease, &carillonv1.Failed{})) }
	nothing := func(*scene, *carillonv1.Lease) {}
	for name, c := range map[string]struct {
		before, after func(*scene, *carillonv1.Lease)
	}{
		"waiting for a retry": {fail, nothing},
		"ready for a retry":   {func(s *scene, lease *carillonv1.Lease) { fail(s, lease); s.b.pass(10_000) }, nothing},
		"fails later":         {nothing, fail},
		"loses its lease":     {nothing, func(s *scene, _ *carillonv1.Lease) { s.b.pass(40_000) }},
		"is released":         {nothing, func(s *scene, lease *carillonv1.Lease) { must(s.finish(lease, &carillonv1.Released{})) }},
	} {
		t.Run(name, func(t *testing.T) {
			s := newKeyScene(t, 1)
			s.create(debounced("old"))
			old := s.startDueKeyed()
			c.before(s, old)
			newer := debounced("new")
			newer.SupersedeRetries = true
			id := s.create(newer).Id
			c.after(s, old)
			if e := s.execution(old.ExecutionId); e.State != carillonv1.ExecutionState_EXECUTION_STATE_CANCELLED || e.ReplacedBy != id {
				t.Errorf("the old execution is %v, want it replaced by %s", e, id)
			}
			if lease := s.startDueKeyed(); lease.JobId != id {
				t.Errorf("job %s ran, want %s", lease.JobId, id)
			}
		})
	}
}

func TestASupersededJobCanStillSucceedOrBeRequeued(t *testing.T) {
	for _, outcome := range []any{&carillonv1.Succeeded{}, &carillonv1.Failed{NonRetryable: true}} {
		s := newKeyScene(t, 1)
		s.create(debounced("old"))
		old := s.startDueKeyed()
		s.create(&carillonv1.JobSpec{DebounceKey: "k", Schedule: in(time.Hour), SupersedeRetries: true})
		must(s.finish(old, outcome))
		want := carillonv1.ExecutionState_EXECUTION_STATE_SUCCEEDED
		if _, hasFailed := outcome.(*carillonv1.Failed); hasFailed {
			must(s.RequeueDeadLetters(t.Context(), &carillonv1.RequeueDeadLettersRequest{ExecutionIds: []string{old.ExecutionId}}))
			want = carillonv1.ExecutionState_EXECUTION_STATE_READY
		}
		if got := s.execution(old.ExecutionId).State; got != want {
			t.Errorf("after %T, the state is %v, want %v", outcome, got, want)
		}
	}
}

func TestADebounceWarnsOfAPendingRetry(t *testing.T) {
	s := newKeyScene(t, 1)
	s.create(debounced("old"))
	old := s.startDueKeyed()
	must(s.finish(old, &carillonv1.Failed{}))
	if got := s.warningsOfCreate(debounced("new"), ""); !strings.Contains(got, "debounce_retry_pending") || !strings.Contains(got, old.JobId) {
		t.Errorf("the warnings are %q", got)
	}
	if got := s.warningsOfCreate(debounced("newer"), ""); got != "" {
		t.Errorf("replacing a waiting job warned: %s", got)
	}
	advised := debounced("newest")
	advised.SupersedeRetries = true
	if id := s.create(advised).Id; s.execution(old.ExecutionId).ReplacedBy != id {
		t.Error("following the warning's advice did not cancel the retry")
	}
}

func TestADebounceWarnsOfARunningJobUnlessItSupersedesItsRetries(t *testing.T) {
	for _, supersedes := range []bool{false, true} {
		s := newKeyScene(t, 1)
		s.create(debounced("old"))
		old, newer := s.startDueKeyed(), debounced("new")
		newer.SupersedeRetries = supersedes
		got := s.warningsOfCreate(newer, "")
		if warned := strings.Contains(got, "debounce_retry_pending") && strings.Contains(got, old.JobId); warned == supersedes {
			t.Errorf("with supersede_retries %t, the warnings are %q", supersedes, got)
		}
	}
}

func TestAMaximumWaitDoesNotShortenAStartDeadline(t *testing.T) {
	s := newKeyScene(t, 1)
	spec := debounced("x")
	spec.DebounceMaxWait, spec.StartDeadline = durationpb.New(time.Minute), durationpb.New(time.Minute)
	s.create(spec)
	s.b.pass(119_000)
	s.create(spec)
	s.b.pass(30_000)
	if leases := s.claimAll(); len(leases) != 1 {
		t.Errorf("claimed %d executions 30 s after the last request, want 1", len(leases))
	}
}

func TestSteadyDebouncingEndsAtTheMaximumWait(t *testing.T) {
	s := newKeyScene(t, 1)
	began, firstID := s.b.now, ""
	// No worker claims the job for the last minute, in which it is due.
	for step, wantDue := range []int64{60_000, 80_000, 90_000, 90_000, 90_000, 90_000, 90_000, 90_000} {
		spec := debounced(strings.Repeat("x", step))
		spec.DebounceMaxWait = durationpb.New(90 * time.Second)
		receipt := s.create(spec)
		if step == 0 {
			firstID = receipt.Id
		}
		if due := receipt.NextTime.AsTime().UnixMilli() - began; due != wantDue || receipt.Id != firstID {
			t.Fatalf("create %d: job %s is due after %d ms, want %s after %d ms", step, receipt.Id, due, firstID, wantDue)
		}
		s.b.pass(20_000)
	}
	if leases := s.claimAll(); len(leases) != 1 || string(leases[0].Payload) != "xxxxxxx" {
		t.Fatalf("claimed %v, want one lease with the last payload", leases)
	}
	next := s.create(&carillonv1.JobSpec{DebounceKey: "k", Schedule: in(time.Hour), DebounceMaxWait: durationpb.New(time.Minute)})
	if wait := next.NextTime.AsTime().UnixMilli() - s.b.now; wait != 60_000 {
		t.Errorf("the key's next job is due after %d ms, want a minute", wait)
	}
}

func TestDebounceOptionsNeedAKeyAndTheirLevel(t *testing.T) {
	s, older := newKeyScene(t, 1), newJobScene(t, fsm.KeyOptionsLevel-1)
	for field, spec := range map[string]*carillonv1.JobSpec{
		"job.debounce_max_wait": {DebounceMaxWait: durationpb.New(time.Minute)},
		"job.supersede_retries": {SupersedeRetries: true},
	} {
		s.refusedAt(field, spec)
		spec.DebounceKey = "k"
		_, err := older.CreateJob(t.Context(), &carillonv1.CreateJobRequest{Job: spec})
		wantCode(t, err, connect.CodeFailedPrecondition)
	}
}

func TestAUniqueKeyWarnsOfAClashBetweenHandlers(t *testing.T) {
	unique := func(handler string) *carillonv1.JobSpec {
		return &carillonv1.JobSpec{UniqueKey: "42", Schedule: in(time.Minute), Headers: map[string]string{"handler": handler}}
	}
	for _, stage := range keyStages {
		if stage.unique != outcomeExists {
			continue
		}
		s := newKeyScene(t, 1)
		id := s.create(unique("email")).Id
		stage.reach(s, t.Context(), id)
		if got := s.warningsOfCreate(unique("email"), ""); got != "" {
			t.Errorf("%s: the same handler warned: %s", stage.name, got)
		}
		if got := s.warningsOfCreate(unique("invoice"), ""); !strings.Contains(got, "unique_key_clash") || !strings.Contains(got, id) {
			t.Errorf("%s: the warnings are %q", stage.name, got)
		}
		batch := must(s.BatchCreateJobs(t.Context(), &carillonv1.BatchCreateJobsRequest{
			Items: []*carillonv1.CreateJobRequest{{Job: unique("")}}, WithDetails: true,
		}))
		if got := batch.Results[0].Warnings; len(got) != 1 || got[0].Code != "unique_key_clash" {
			t.Errorf("%s: the warnings of a batch's item are %v", stage.name, got)
		}
	}
}
