package rpc

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// failedCall returns a journal item for a failed call of a step that may be called three times. more is added to the failure.
func failedCall(name string, attempt int, more string) string {
	const policy = `{"maxAttempts":3,"initialBackoff":"60s","maxBackoff":"3600s","timeout":"30s"}`
	const item = `"name":%q,"failure":{"attempt":%d,"error":"card 4242","errorType":"Declined","policy":%s%s}`
	return fmt.Sprintf(item, name, attempt, policy, more)
}

// explainedAs compares the reasons of the job "j", and returns its messages and commands.
func (s jobScene) explainedAs(reasons string) string {
	s.t.Helper()
	var got, texts []string
	for _, e := range s.explain("j").Explanations {
		got = append(got, strings.TrimPrefix(e.Reason.String(), "REASON_"))
		texts = append(texts, fmt.Sprintf("%s <%s>", e.Message, e.Command))
	}
	text := strings.Join(texts, "\n")
	if strings.Join(got, " ") != reasons {
		s.t.Errorf("got %s, want %s:\n%s", got, reasons, text)
	}
	if strings.Contains(text, "4242") || strings.Contains(text, "Declined") {
		s.t.Errorf("an explanation quotes an error:\n%s", text)
	}
	return text
}

func TestAStepIsExplainedFromItsFirstFailureToItsLast(t *testing.T) {
	s := newJobScene(t, bound.MaxLevel)
	lease := s.claimOne(&carillonv1.JobSpec{Id: "j"})
	s.recordEntries(lease, failedCall("ship", 1, `,"timedOut":true`))
	shows(t, s.explainedAs("RUNNING STEP_RETRY"),
		`retries its step "ship" at 2026-01-01T00:01:00Z, after attempt 1 of 3. That attempt timed out.`,
		"Its policy: backoff 1m to 1h, timeout 30s. <carillon executions journal "+lease.ExecutionId)
	must(s.finish(lease, &carillonv1.Snoozed{Awaits: []string{"ship"}}))
	s.explainedAs("STEP_RETRY")

	s.minutes(1)
	lease = s.wantLeases(1)[0]
	shows(t, s.explainedAs("RUNNING STEP_RETRY"), `has been due to retry its step "ship" since 2026-01-01T00:01:00Z`)
	s.recordEntries(lease, failedCall("ship", 2, `,"nonRetryable":true`))
	shows(t, s.explainedAs("RUNNING STEP_FAILED"),
		`failure of its step "ship" at 2026-01-01T00:01:00Z, after attempt 2 of 3. The error was not retryable.`)
	must(s.finish(lease, &carillonv1.Succeeded{}))
	s.explainedAs("SUCCEEDED STEP_FAILED")
}

func TestTheAdviceForAFailedStepSaysWhatARequeueDoes(t *testing.T) {
	s := newJobScene(t, bound.MaxLevel)
	lease := s.claimOne(&carillonv1.JobSpec{Id: "j"})
	s.recordEntries(lease, failedCall("ship", 1, `,"nonRetryable":true`), failedCall("refund", 1, `,"nonRetryable":true`))
	must(s.finish(lease, &carillonv1.Failed{NonRetryable: true, FailedStep: "refund"}))
	text := s.explainedAs("DEAD_LETTER STEP_FAILED STEP_FAILED")
	shows(t, text, `Its step "refund" failed, and a requeue runs that step again.`, `keeps the recorded failure of the step "ship"`,
		"<carillon dead-letters requeue "+lease.ExecutionId)
	if strings.Contains(text, "child") {
		t.Errorf("a step is taken for a child: %s", text)
	}

	s.warningsOfRequeue(lease.ExecutionId)
	s.wantLeases(1)
	shows(t, s.explainedAs("RUNNING STEP_FAILED"), `failure of its step "ship"`)
}

func TestOnlyTheLatestFailedStepsAreExplained(t *testing.T) {
	s := newJobScene(t, bound.MaxLevel)
	lease := s.claimOne(&carillonv1.JobSpec{Id: "j"})
	for _, name := range numberedTexts("part %d", 6) {
		s.recordEntries(lease, failedCall(name, 1, ""))
	}
	shows(t, s.explainedAs("RUNNING"+strings.Repeat(" STEP_RETRY", 5)), `"part 5"`, "The journal has 1 earlier step in the same state.")
}

func TestASuspensionIsExplainedByTheTimerThatEndsFirst(t *testing.T) {
	for sleep, want := range map[string]string{"30s": "SLEEPING STEP_RETRY", "90s": "STEP_RETRY"} {
		s := newJobScene(t, bound.MaxLevel)
		lease := s.claimOne(&carillonv1.JobSpec{Id: "j"})
		s.recordEntries(lease, failedCall("ship", 1, ""), `"name":"nap","sleep":{"duration":"`+sleep+`"}`)
		must(s.finish(lease, &carillonv1.Snoozed{Awaits: []string{"ship", "nap"}}))
		if text := s.explainedAs(want); strings.Contains(text, `sleeping at "ship"`) {
			t.Errorf("a step is taken for a sleep: %s", text)
		}
	}
}

func TestAWaitIsExplainedWhileTheWorkerKeepsItsLease(t *testing.T) {
	const wait, sleep = `"name":"ok","wait":{"signals":["ok"]}`, `"name":"timer","sleep":{"duration":"20s"}`
	s := newJobScene(t, bound.MaxLevel)
	lease := s.claimOne(&carillonv1.JobSpec{Id: "j"})
	s.recordEntries(lease, `"name":"charge","run":{}`)
	s.explainedAs("RUNNING")
	s.recordEntries(lease, wait, sleep)
	shows(t, s.explainedAs("RUNNING SIGNAL"), `keeps its worker, and is waiting for the signal "ok", at most until 2026-01-01T00:00:20Z.`,
		"<carillon jobs signal --tenant default j ok>")

	s.warningsOfSignal("ok", "")
	s.recordEntries(lease, wait)
	shows(t, s.explainedAs("RUNNING SLEEPING"), `may be sleeping at "timer"`) // or the timer has lost a race
	s.b.pass(20_000)
	s.explainedAs("RUNNING")
	s.recordEntries(lease, `"name":"a","child":{}`, `"name":"b","child":{}`)
	shows(t, s.explainedAs("RUNNING CHILDREN"), "may be waiting for all of 2 child jobs")
	s.recordEntries(lease, `"name":"first","wait":{"children":["a","b"]}`)
	shows(t, s.explainedAs("RUNNING CHILDREN"), "is waiting for the first of 2 child jobs")
}

func TestACleanupIsExplainedWithoutTheCallsThatItInterrupted(t *testing.T) {
	for isForced, outcome := range map[bool]string{false: "ran to its end", true: "did not finish cleaning up"} {
		s := newJobScene(t, bound.MaxLevel)
		lease := s.claimOne(&carillonv1.JobSpec{Id: "j", CleanupTimeout: durationpb.New(time.Hour)})
		id := lease.ExecutionId
		s.recordEntries(lease, failedCall("ship", 1, ""), `"name":"ok","wait":{"signals":["ok"]}`)
		must(s.CancelExecution(t.Context(), &carillonv1.CancelExecutionRequest{Id: id}))
		shows(t, s.explainedAs("CLEANING_UP RUNNING STEP_RETRY"), "until 2026-01-01T01:00:00Z. <carillon executions cancel --skip-cleanup "+id)
		s.recordEntries(lease, `"interruption":{"names":["ship","ok","unlock"]}`)
		shows(t, s.explainedAs("CLEANING_UP RUNNING"), `interrupted the durable calls "ok", "ship", "unlock", which`)
		s.recordEntries(lease, `"name":"unlock","run":{}`)
		if isForced {
			must(s.CancelExecution(t.Context(), &carillonv1.CancelExecutionRequest{Id: id, SkipCleanup: true}))
			shows(t, s.explainedAs("RUNNING"), "has been asked to stop")
		}
		must(s.finish(lease, &carillonv1.Failed{NonRetryable: true}))
		shows(t, s.explainedAs("CANCELLED"), outcome, `interrupted the durable calls "ok", "ship", which the handler has not completed`)
	}
}

func TestACompensationThatOutlastsTheCleanupIsNamed(t *testing.T) {
	s := newJobScene(t, bound.MaxLevel)
	lease := s.claimOne(&carillonv1.JobSpec{Id: "j", CleanupTimeout: durationpb.New(time.Hour)})
	s.recordEntries(lease, failedCall("refund", 1, ""))
	must(s.finish(lease, &carillonv1.Snoozed{Awaits: []string{"refund"}}))
	must(s.CancelExecution(t.Context(), &carillonv1.CancelExecutionRequest{Id: lease.ExecutionId}))
	s.b.pass(time.Hour.Milliseconds())
	s.claimAll()
	shows(t, s.explainedAs("CANCELLED"), `did not finish cleaning up. It was still retrying the step "refund".`)
}
