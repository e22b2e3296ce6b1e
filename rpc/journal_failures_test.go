package rpc

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
)

// failure returns the fields of an item for a failed call of the function "ship".
func failure(attempt int, fields string) string {
	return fmt.Sprintf(`"name":"ship","failure":{"attempt":%d,"error":"no truck",%s}`, attempt, fields)
}

func (s *scene) loadEntries(lease *carillonv1.Lease) *carillonv1.LoadJournalResponse {
	req := &carillonv1.LoadJournalRequest{Id: lease.ExecutionId, LeaseToken: lease.LeaseToken, UnderstandsFailures: true}
	return must(s.LoadJournal(s.t.Context(), req))
}

func (s *scene) requeueAndClaim(lease *carillonv1.Lease) *carillonv1.Lease {
	must(s.RequeueDeadLetters(s.t.Context(), &carillonv1.RequeueDeadLettersRequest{ExecutionIds: []string{lease.ExecutionId}}))
	return s.claimAll()[0]
}

func TestAFailedFunctionIsRetriedUnderItsPolicy(t *testing.T) {
	const policy = `"policy":{"maxAttempts":6,"initialBackoff":"2s","maxBackoff":"5s"}`
	s := newJobScene(t, bound.MaxLevel)
	lease := s.claimOne(&carillonv1.JobSpec{})
	for i, c := range []struct {
		fields string
		delay  time.Duration
	}{{policy, 2 * time.Second}, {policy, 4 * time.Second}, {policy, 5 * time.Second}, {policy + `,"retryAfter":"60s"`, time.Minute}} {
		results := s.recordEntries(lease, failure(i+1, c.fields), failure(i+1, c.fields))
		e := results[1].Entry
		if results[0].Duplicate || !results[1].Duplicate || e.Failures != uint32(i+1) || e.FinishOrder != 0 || results[1].Status.LastOrder != 1 {
			t.Fatalf("failure %d gives %v", i+1, results)
		}
		must(s.finish(lease, &carillonv1.Snoozed{Awaits: []string{"ship"}, ReceivedOrder: new(uint32(0))}))
		s.b.pass(c.delay.Milliseconds() - 1)
		if early := s.claimAll(); len(early) > 0 {
			t.Fatalf("failure %d is retried before %v", i+1, c.delay)
		}
		s.b.pass(1)
		lease = s.claimAll()[0]
		if res := must(s.awaitEntries(lease, 0, "ship")); len(res.Entries) > 0 {
			t.Fatalf("the deadline has finished the entry: %v", res)
		}
	}
	if lease.Level != bound.SafeDefaultsLevel || lease.Attempt != 5 || lease.UncountedAttempts != 4 || lease.ReceivedOrder == nil {
		t.Errorf("the lease is %v", lease)
	}
	res := must(s.finish(lease, &carillonv1.Snoozed{Awaits: []string{"ship"}}))
	if res.State != carillonv1.ExecutionState_EXECUTION_STATE_READY {
		t.Errorf("a suspension on a retry that is due gives %v", res.State)
	}
	lease = s.claimAll()[0]
	results := s.recordEntries(lease, `"name":"ship","run":{"resultText":"ok","runTime":"0.000250s"}`, failure(5, policy))
	e := results[1].Entry
	isDone := e.State == carillonv1.JournalState_JOURNAL_STATE_DONE && string(e.Result) == "ok" && e.FinishOrder == 2 && e.Deadline == nil
	if results[0].Duplicate || !isDone || e.Failures != 4 || e.Policy.MaxAttempts != 6 || e.RunTime.AsDuration() != 250*time.Microsecond {
		t.Errorf("the result gives %v", results)
	}
}

func TestAFunctionThatHasFailedStaysFailed(t *testing.T) {
	for _, calls := range [][]string{
		{failure(1, `"policy":{}`), failure(2, `"policy":{}`), failure(3, `"policy":{},"errorType":"Timeout","timedOut":true`)},
		{failure(1, `"policy":{},"errorType":"Timeout","timedOut":true,"nonRetryable":true`)},
	} {
		s := newJobScene(t, bound.MaxLevel)
		results := s.recordEntries(s.claimOne(&carillonv1.JobSpec{}), append(calls, `"name":"ship","run":{}`)...)
		last := results[len(calls)]
		e, p := last.Entry, last.Entry.Policy
		hasFailed := e.State == carillonv1.JournalState_JOURNAL_STATE_FAILED && e.Error == "no truck" && e.ErrorType == "Timeout" && e.TimedOut
		if !last.Duplicate || !hasFailed || int(e.Failures) != len(calls) || e.FinishOrder != last.Status.LastOrder {
			t.Errorf("after %d failures, a result gives %v", len(calls), last)
		}
		if p.MaxAttempts != 3 || p.InitialBackoff.AsDuration() != time.Second || p.MaxBackoff.AsDuration() != time.Hour || p.Timeout != nil {
			t.Errorf("the default policy is %v", p)
		}
	}
}

func TestTheLimitsOfAFailure(t *testing.T) {
	s := newJobScene(t, bound.MaxLevel)
	lease := s.claimOne(&carillonv1.JobSpec{})
	for _, c := range [][2]string{
		{"failure.attempt", failure(0, `"policy":{}`)},
		{"failure.attempt", failure(2, `"policy":{}`)},
		{"failure.policy", failure(1, `"timedOut":true`)},
		{"failure.policy.max_attempts", failure(1, `"policy":{"maxAttempts":1000001}`)},
		{"failure.policy.initial_backoff", failure(1, `"policy":{"initialBackoff":"604800.001s"}`)},
		{"failure.policy.max_backoff", failure(1, `"policy":{"maxBackoff":"604800.001s"}`)},
		{"failure.policy.timeout", failure(1, `"policy":{"timeout":"0s"}`)},
		{"failure.policy.timeout", failure(1, `"policy":{"timeout":"2592000.001s"}`)},
		{"failure.retry_after", failure(1, `"policy":{},"retryAfter":"604800.001s"`)},
		{"failure.run_time", failure(1, `"policy":{},"runTime":"-1s"`)},
		{"run.policy.max_attempts", `"name":"a","run":{"policy":{"maxAttempts":1000001}}`},
	} {
		if err := s.recordEntries(lease, c[1])[0].Error; err.GetCode() != "invalid_argument" || err.Field != c[0] {
			t.Errorf("%s: got %v, want a violation of %s", c[1], err, c[0])
		}
	}
	long := strings.Repeat("é", limits.MaxErrorBytes)
	result := s.recordEntries(lease, `"name":"a","failure":{"attempt":1,"error":"`+long+`","errorType":"`+long+
		`","retryAfter":"604800s","policy":{"maxAttempts":1000000,"initialBackoff":"604800s","timeout":"2592000s"}}`)[0]
	if e := result.Entry; len(e.GetError()) != 4096 || len(e.ErrorType) != 128 || e.Policy.MaxBackoff.AsDuration() != limits.MaxRetryDelay {
		t.Errorf("the largest failure gives %.300s", result)
	}
	wantViolation(t, errorAlone(s.finish(lease, &carillonv1.Failed{FailedStep: "a\n"})), "failed.failed_step")
}

func TestAFunctionThatHadRoomIsRecordedWithinTheMargin(t *testing.T) {
	large := `"run":{"resultText":"` + strings.Repeat("x", limits.MaxResultBytes) + `"}`
	for _, c := range []struct {
		run           string
		limit, margin int
	}{{`"run":{}`, 2000, 100}, {large, 32, 32}} {
		s := newScene(t, 1)
		lease := s.claimOne(&carillonv1.JobSpec{})
		s.recordEntries(lease, numberedTexts(`"name":"a%d",`+c.run, c.limit/2)...)
		s.recordEntries(lease, numberedTexts(`"name":"b%d",`+c.run, c.limit/2)...)
		refused := s.recordEntries(lease, `"name":"plain",`+c.run, `"name":"wait","hadRoom":true,"wait":{"signals":["go"]}`)
		results := s.recordEntries(lease, numberedTexts(`"name":"c%d","hadRoom":true,`+c.run, c.margin+1)...)
		if st := results[c.margin-1].Status; st == nil || min(st.FreeEntries, st.FreeBytes) != 0 {
			t.Errorf("the last function within the margin of %d gives %v", c.margin, results[c.margin-1])
		}
		for _, r := range append(refused, results[c.margin]) {
			if r.Error.GetCode() != "invalid_argument" {
				t.Errorf("beyond the limit of %d, got %v", c.limit, r)
			}
		}
	}
}

func TestARequeueForgetsOnlyTheFailureThatEndedTheJob(t *testing.T) {
	const fails, refunds = `"policy":{"maxAttempts":1}`, `"name":"refund","run":{}`
	for name, c := range map[string]struct {
		end  func(*scene, *carillonv1.Lease)
		want string
	}{
		"unhandled": {func(s *scene, l *carillonv1.Lease) {
			must(s.finish(l, &carillonv1.Failed{NonRetryable: true, FailedStep: "ship"}))
		}, "charge:1"},
		"handled": {func(s *scene, l *carillonv1.Lease) {
			s.recordEntries(l, refunds)
			must(s.finish(l, &carillonv1.Failed{NonRetryable: true}))
		}, "charge:1 ship:2 refund:3"},
		"a function that succeeded": {func(s *scene, l *carillonv1.Lease) {
			must(s.finish(l, &carillonv1.Failed{NonRetryable: true, FailedStep: "charge"}))
		}, "charge:1 ship:2"},
		"handled by a later attempt that is lost": {func(s *scene, l *carillonv1.Lease) {
			must(s.finish(l, &carillonv1.Failed{FailedStep: "ship", RetryAfter: in(0).GetDelay()}))
			s.recordEntries(s.claimAll()[0], refunds)
			for s.execution(l.ExecutionId).State != carillonv1.ExecutionState_EXECUTION_STATE_DEAD {
				s.b.pass(time.Hour.Milliseconds())
				s.claimAll()
			}
		}, "charge:1 ship:2 refund:3"},
	} {
		s := newJobScene(t, bound.MaxLevel)
		lease := s.claimOne(&carillonv1.JobSpec{})
		s.recordEntries(lease, `"name":"charge","run":{}`, failure(1, fails))
		c.end(s.scene, lease)
		if got := outcomesOf(s.loadEntries(s.requeueAndClaim(lease)).Entries); got != c.want {
			t.Errorf("%s: the journal has %s, want %s", name, got, c.want)
		}
	}
}

func TestAJournalWithAFailureWaitsForAWorkerThatUnderstandsIt(t *testing.T) {
	for _, policy := range []string{`"policy":{}`, `"policy":{"maxAttempts":1}`} {
		s := newJobScene(t, bound.MaxLevel)
		lease := s.claimOne(&carillonv1.JobSpec{Retry: &carillonv1.RetryPolicy{MaxAttempts: 1}})
		s.recordEntries(lease, failure(1, policy))
		for range 10 {
			_, err := s.LoadJournal(t.Context(), &carillonv1.LoadJournalRequest{Id: lease.ExecutionId, LeaseToken: lease.LeaseToken})
			wantCode(t, err, connect.CodeFailedPrecondition)
			_, _ = s.finish(lease, &carillonv1.Failed{NonRetryable: true}) // whatever the worker reports is too late
			e := s.execution(lease.ExecutionId)
			if e.State != carillonv1.ExecutionState_EXECUTION_STATE_RETRYING || !strings.Contains(e.Error, "0.5.0") {
				t.Fatalf("the execution is %v", e)
			}
			s.b.pass(48 * time.Hour.Milliseconds())
			lease = s.claimAll()[0]
		}
		if res := s.loadEntries(lease); lease.Attempt != 1 || len(res.Entries) != 1 || res.Status.LastOrder != 1 {
			t.Errorf("attempt %d loads %v", lease.Attempt, res)
		}
	}
}

func TestAnInterruptionIsRecordedOnceAndItsMistakesAreNamed(t *testing.T) {
	naming := func(n int) string {
		return `"interruption":{"names":["` + strings.Join(numberedTexts("%0128d", n), `","`) + `"]}`
	}
	s := newJobScene(t, bound.MaxLevel)
	lease := s.claimOne(&carillonv1.JobSpec{CleanupTimeout: durationpb.New(time.Hour)})
	shows(t, s.recordEntries(lease, naming(1))[0].Error.GetMessage(), "the journal has no cancellation")
	must(s.CancelExecution(t.Context(), &carillonv1.CancelExecutionRequest{Id: lease.ExecutionId}))
	for item, want := range map[string]string{
		`"interruption":{}`: "is required", naming(0): "has an empty name", naming(limits.MaxInterruptedNames + 1): "at most 2000",
		`"name":"x",` + naming(1): "must be empty",
	} {
		shows(t, s.recordEntries(lease, item)[0].Error.GetMessage(), want)
	}
	results := s.recordEntries(lease, naming(limits.MaxInterruptedNames), naming(1))
	for i, entry := range []*carillonv1.JournalEntry{results[0].Entry, results[1].Entry, s.loadEntries(lease).Entries[0]} {
		if len(entry.GetInterrupted()) != limits.MaxInterruptedNames || entry.Position != 1 || entry.FinishOrder != 2 {
			t.Errorf("entry %d is %.200v", i, entry)
		}
	}
	if results[0].Duplicate || !results[1].Duplicate || len(results[1].Status.Cancellation.Interrupted) > 0 {
		t.Errorf("the results are %.200v", results)
	}
}
