package rpc

import (
	"slices"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/fsm/check"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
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
			id := s.create(debounced("new")).Id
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

func TestASupersededJobCanStillSucceed(t *testing.T) {
	s := newKeyScene(t, 1)
	s.create(debounced("old"))
	old := s.startDueKeyed()
	s.create(&carillonv1.JobSpec{DebounceKey: "k", Schedule: in(time.Hour)})
	must(s.finish(old, &carillonv1.Succeeded{}))
	if got := s.execution(old.ExecutionId).State; got != carillonv1.ExecutionState_EXECUTION_STATE_SUCCEEDED {
		t.Errorf("the state is %v", got)
	}
}

// requeueTo requeues a dead letter, and returns the reason if that is refused.
func (s *scene) requeueTo(queue string, lease *carillonv1.Lease) string {
	req := &carillonv1.RequeueDeadLettersRequest{ExecutionIds: []string{lease.ExecutionId}, ToQueue: queue}
	if _, err := s.RequeueDeadLetters(s.t.Context(), req); err != nil {
		return err.Error()
	}
	return ""
}

func TestTheDeadLetterOfADebouncedJobIsNotRequeuedAfterANewerJob(t *testing.T) {
	for name, isNewerFirst := range map[string]bool{"created during the last attempt": true, "created later": false} {
		t.Run(name, func(t *testing.T) {
			s := newKeyScene(t, 1)
			s.create(debouncedNow("old"))
			old, newerID := s.wantPayloads("old")[0], ""
			if isNewerFirst {
				newerID = s.create(debouncedNow("new")).Id
			}
			must(s.finish(old, &carillonv1.Failed{NonRetryable: true}))
			if !isNewerFirst {
				newerID = s.create(debouncedNow("new")).Id
			}
			newer := s.wantPayloads("new")[0]
			shows(t, s.requeueTo("", old), newerID, "same debounce key")
			shows(t, s.explain(old.JobId).String(), newerID, "cannot be requeued")
			must(s.finish(newer, &carillonv1.Succeeded{}))
			shows(t, s.requeueTo("", old), newerID)
			s.passAndSweep(30 * 24 * time.Hour)
			if n := s.storedJobs(); n != 1 {
				t.Fatalf("%d jobs are stored, want only the dead letter's", n)
			}
			shows(t, s.requeueTo("", old), newerID)
			s.wantPayloads()
		})
	}
}

func TestTheDeadLetterOfTheNewestDebouncedJobIsRequeuedUnderItsKey(t *testing.T) {
	s := newKeyScene(t, 1)
	s.create(debouncedNow("old"))
	old := s.wantPayloads("old")[0]
	must(s.finish(old, &carillonv1.Failed{NonRetryable: true}))
	shows(t, s.requeueTo("other", old), "cannot be moved to another queue")
	if reason := s.requeueTo("", old); reason != "" {
		t.Fatal(reason)
	}
	old = s.wantPayloads("old")[0]
	s.create(debouncedNow("new"))
	s.wantPayloads()
	must(s.finish(old, &carillonv1.Succeeded{}))
	s.wantPayloads("new")
}

func TestADebouncedDeadLetterFromBeforeTheUpgradeCanStillBeRequeued(t *testing.T) {
	s := sceneBeforeUpgrade(t)
	s.create(debouncedNow("old"))
	old := s.wantPayloads("old")[0]
	must(s.finish(old, &carillonv1.Failed{NonRetryable: true}))
	s.upgrade()
	s.create(debouncedNow("new"))
	must(s.finish(s.wantPayloads("new")[0], &carillonv1.Succeeded{}))
	s.requeueTo("", old)
	s.wantPayloads("old")
}

// debouncedNow is a job of the key "k" that is due at once.
func debouncedNow(payload string) *carillonv1.JobSpec {
	return &carillonv1.JobSpec{DebounceKey: "k", Payload: []byte(payload), Lease: durationpb.New(time.Hour)}
}

func (s *scene) wantPayloads(want ...string) []*carillonv1.Lease {
	s.t.Helper()
	s.b.pass(10)
	leases := s.claimAll()
	var got []string
	for _, lease := range leases {
		got = append(got, string(lease.Payload))
	}
	if !slices.Equal(got, want) {
		s.t.Fatalf("claimed the payloads %q, want %q", got, want)
	}
	return leases
}

func TestADebouncedJobWaitsForItsRunningPredecessor(t *testing.T) {
	for name, end := range map[string]func(*scene, *carillonv1.Lease){
		"succeeds":          func(s *scene, l *carillonv1.Lease) { must(s.finish(l, &carillonv1.Succeeded{})) },
		"fails":             func(s *scene, l *carillonv1.Lease) { must(s.finish(l, &carillonv1.Failed{})) },
		"fails permanently": func(s *scene, l *carillonv1.Lease) { must(s.finish(l, &carillonv1.Failed{NonRetryable: true})) },
		"loses its lease":   func(s *scene, _ *carillonv1.Lease) { s.b.pass(2 * time.Hour.Milliseconds()) },
		"is deleted": func(s *scene, l *carillonv1.Lease) {
			must(s.DeleteJob(t.Context(), &carillonv1.DeleteJobRequest{Id: l.JobId}))
			s.wantPayloads()
			must(s.finish(l, &carillonv1.Released{}))
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newKeyScene(t, 1)
			s.create(debouncedNow("old"))
			old := s.wantPayloads("old")[0]
			var id string
			for _, payload := range []string{"deleted", "replaced", "replaced again", "newest"} {
				id = s.create(debouncedNow(payload)).Id
				s.wantPayloads()
				if payload == "deleted" {
					must(s.DeleteJob(t.Context(), &carillonv1.DeleteJobRequest{Id: id}))
				}
			}
			if e := s.newest(id); e.State != carillonv1.ExecutionState_EXECUTION_STATE_BLOCKED || e.BlockedBy != old.JobId {
				t.Errorf("the successor is %v, want it blocked by %s", e, old.JobId)
			}
			shows(t, s.explain(id).String(), "the previous job of its debounce key, which is running")
			check.Shard(s.b.shard(1).state, func(v check.Violation) { t.Error(v) })
			end(s, old)
			must(s.finish(s.wantPayloads("newest")[0], &carillonv1.Succeeded{}))
			s.b.pass(time.Hour.Milliseconds())
			s.wantPayloads()
		})
	}
}

func TestASuccessorStartsWhenTheTombstoneOfItsRunningPredecessorIsSwept(t *testing.T) {
	s := newKeyScene(t, 1)
	s.create(debouncedNow("old"))
	old := s.wantPayloads("old")[0]
	s.create(debouncedNow("new"))
	s.wantPayloads()
	must(s.DeleteJob(t.Context(), &carillonv1.DeleteJobRequest{Id: old.JobId}))
	s.b.now += (25 * time.Hour).Milliseconds() // without firing timers, so the lease outlives the tombstone
	must(s.b.Do(t.Context(), 1, &storagev1.Command{Housekeep: &storagev1.Housekeep{Limit: 1000}}))
	s.wantPayloads("new")
}

func TestASuccessorThatWillNeverRunSupersedesNothing(t *testing.T) {
	for name, end := range map[string]func(*scene, string){
		"deleted": func(s *scene, id string) { must(s.DeleteJob(t.Context(), &carillonv1.DeleteJobRequest{Id: id})) },
		"cancelled": func(s *scene, id string) {
			must(s.CancelExecution(t.Context(), &carillonv1.CancelExecutionRequest{Id: s.newest(id).Id}))
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newKeyScene(t, 1)
			s.create(debouncedNow("old"))
			old := s.wantPayloads("old")[0]
			successor := s.create(debouncedNow("new")).Id
			s.wantPayloads()
			end(s, successor)
			must(s.finish(old, &carillonv1.Failed{}))
			s.b.pass(time.Minute.Milliseconds())
			s.wantPayloads("old")
		})
	}
}

func TestADebouncedJobLetsAWorkflowFinishUnlessItSupersedesIt(t *testing.T) {
	for _, supersedes := range []bool{false, true} {
		s := newKeyScene(t, 1)
		old := debouncedNow("old")
		old.Steps = []*carillonv1.Step{{Name: "a"}, {Name: "b", After: []string{"a"}}}
		s.create(old)
		first, newer := s.wantPayloads("old")[0], debouncedNow("new")
		newer.SupersedeRetries = supersedes
		s.create(newer)
		s.wantPayloads()
		if supersedes {
			must(s.finish(first, &carillonv1.Released{}))
		} else {
			must(s.finish(first, &carillonv1.Succeeded{}))
			must(s.finish(s.wantPayloads("old")[0], &carillonv1.Succeeded{}))
		}
		s.wantPayloads("new")
	}
}

func TestAJobCannotEscapeItsKey(t *testing.T) {
	for _, spec := range []*carillonv1.JobSpec{{UniqueKey: "k"}, {DebounceKey: "k"}} {
		s := newKeyScene(t, 1)
		id := s.create(spec).Id
		_, err := s.UpdateJob(t.Context(), &carillonv1.UpdateJobRequest{Id: id, Job: &carillonv1.JobPatch{Queue: new("other")}})
		wantCode(t, err, connect.CodeFailedPrecondition)
		must(s.finish(s.wantPayloads("")[0], &carillonv1.Succeeded{}))
		_, err = s.TriggerJob(t.Context(), &carillonv1.TriggerJobRequest{Id: id})
		wantCode(t, err, connect.CodeFailedPrecondition)
		shows(t, err.Error(), "create a new job with the key")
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

func TestDebounceOptionsNeedAKey(t *testing.T) {
	s := newKeyScene(t, 1)
	for field, spec := range map[string]*carillonv1.JobSpec{
		"job.debounce_max_wait": {DebounceMaxWait: durationpb.New(time.Minute)},
		"job.supersede_retries": {SupersedeRetries: true},
	} {
		s.refusedAt(field, spec)
	}
}

func TestAUniqueKeyThatAnotherHandlerHoldsIsRefused(t *testing.T) {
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
		if got := s.create(unique("email")); got.Id != id {
			t.Errorf("%s: the same handler got %v", stage.name, got)
		}
		_, err := s.CreateJob(t.Context(), &carillonv1.CreateJobRequest{Job: unique("invoice")})
		wantCode(t, err, connect.CodeFailedPrecondition)
		shows(t, err.Error(), id, "begin it with the handler's name")
		batch := must(s.BatchCreateJobs(t.Context(), &carillonv1.BatchCreateJobsRequest{
			Items: []*carillonv1.CreateJobRequest{{Job: unique("")}},
		}))
		if batch.Results[0].GetError() == nil {
			t.Errorf("%s: the result of a batch's item is %v", stage.name, batch.Results[0])
		}
	}
}
