package rpc

import (
	"context"
	"fmt"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// adviceFor returns the first explanation of a job, with its command in angle brackets.
func (s jobScene) adviceFor(jobID string) string {
	first := s.explain(jobID).Explanations[0]
	return fmt.Sprintf("%s <%s>", first.Message, first.Command)
}

func (s jobScene) failNextLease() *carillonv1.Lease {
	s.b.pass(1)
	lease := s.wantLeases(1)[0]
	must(s.finish(lease, &carillonv1.Failed{NonRetryable: true}))
	return lease
}

func (s jobScene) warningsOfRequeue(id string, forget ...string) string {
	return s.step(func(ctx context.Context) error {
		return errorAlone(s.RequeueDeadLetters(ctx, &carillonv1.RequeueDeadLettersRequest{ExecutionIds: []string{id}, Forget: forget}))
	})
}

func (s jobScene) warningsOfSignal(name, payload string) string {
	return s.step(func(ctx context.Context) error {
		return errorAlone(s.SignalJob(ctx, &carillonv1.SignalJobRequest{Id: "j", Name: name, Payload: []byte(payload)}))
	})
}

func TestTheAdviceForAFailedChildIsToRequeueBoth(t *testing.T) {
	s := newJobScene(t, bound.MaxLevel)
	parent := s.suspendAt("j", `"child":{}`)
	child := s.failNextLease()
	s.failNextLease()
	shows(t, s.adviceFor("j"), "requeue this execution afterwards", "<carillon dead-letters requeue '"+child.ExecutionId)
	shows(t, s.adviceFor(child.JobId), "its parent gets the result", "<carillon dead-letters requeue '"+child.ExecutionId)
	s.wantWarning(s.warningsOfRequeue(child.ExecutionId))
	shows(t, s.adviceFor("j"), "<carillon dead-letters requeue "+parent)
}

func TestTheAdviceForAChildThatWasRequeuedWhileItsParentRanIsAPlainRequeue(t *testing.T) {
	s := newJobScene(t, bound.MaxLevel)
	parent := s.suspendAt("j", `"child":{}`)
	child := s.failNextLease()
	lease := s.wantLeases(1)[0]
	s.wantWarning(s.warningsOfRequeue(child.ExecutionId))
	must(s.finish(lease, &carillonv1.Failed{NonRetryable: true}))
	shows(t, s.adviceFor("j"), "Once it has succeeded", "<carillon dead-letters requeue "+parent)
}

func TestRequeueingAChildEndsTheWaitOfItsLingeringParent(t *testing.T) {
	s := newJobScene(t, bound.MaxLevel)
	parent := s.claimOne(&carillonv1.JobSpec{Id: "j"})
	s.recordEntries(parent, `"name":"ship","child":{}`, `"name":"paid","wait":{"signals":["paid"]}`)
	s.warningsOfRequeue(s.failNextLease().ExecutionId)
	res := must(s.AwaitJournal(t.Context(), &carillonv1.AwaitJournalRequest{
		Id: parent.ExecutionId, LeaseToken: parent.LeaseToken, Names: []string{"paid"}, Wait: durationpb.New(time.Minute),
		WatchesMustSuspend: true,
	}))
	if !res.Status.MustSuspend {
		t.Errorf("got %v", res)
	}
}

func TestAWorkerNamesTheChildrenThatLostARace(t *testing.T) {
	s := newJobScene(t, bound.MaxLevel)
	parent := s.claimOne(&carillonv1.JobSpec{Id: "j"})
	s.recordEntries(parent, `"name":"slow","child":{}`, `"name":"mail","child":{"payloadText":"mail"}`)
	must(s.finish(parent, &carillonv1.Succeeded{LostChildren: []uint32{1}}))
	s.b.pass(1)
	shows(t, string(s.wantLeases(1)[0].Payload), "mail")
}

func TestTheAdviceForACompensatedChildDoesNotRunItTwice(t *testing.T) {
	s := newJobScene(t, bound.MaxLevel)
	parent := s.suspendAt("j", `"child":{}`)
	child := s.failNextLease()
	lease := s.wantLeases(1)[0]
	s.recordEntries(lease, `"name":"refund","run":{}`)
	must(s.finish(lease, &carillonv1.Failed{NonRetryable: true}))
	shows(t, s.adviceFor("j"), "after 1 attempt, not counting suspensions", `the child "x" is recorded`, "requeue --forget x "+parent)
	shows(t, s.adviceFor(child.JobId), "does not reach the parent", "<carillon jobs explain --tenant default --execution "+parent+" j>")

	requeue := &carillonv1.RequeueDeadLettersRequest{ExecutionIds: []string{child.ExecutionId}}
	shows(t, fmt.Sprint(errorAlone(s.RequeueDeadLetters(t.Context(), requeue))), "--detach", parent)
	requeue.Detach = true
	must(s.RequeueDeadLetters(t.Context(), requeue))
	shows(t, s.adviceFor("j"), "twice", "<carillon executions journal")
	s.failNextLease()
	shows(t, s.adviceFor("j"), "requeue --forget x "+parent)
	s.warningsOfRequeue(child.ExecutionId)
	must(s.finish(s.wantLeases(1)[0], &carillonv1.Succeeded{}))
	shows(t, s.adviceFor("j"), "twice", "<carillon executions journal")
	s.wantWarning(s.warningsOfRequeue(parent, "x"))
}

func TestTheAdviceForCancelledChildrenIsBounded(t *testing.T) {
	for n, want := range map[int]string{2: "requeue --forget 'c 0' --forget 'c 1' ", 11: `requeued the child "c 10". <carillon executions journal`} {
		s := newJobScene(t, bound.MaxLevel)
		parent := s.claimOne(&carillonv1.JobSpec{Id: "j"})
		s.recordEntries(parent, numberedTexts(`"name":"c %d","child":{}`, n)...)
		s.b.pass(1)
		for _, child := range s.wantLeases(n) {
			must(s.finish(child, &carillonv1.Failed{}))
			must(s.CancelExecution(t.Context(), &carillonv1.CancelExecutionRequest{Id: child.ExecutionId}))
			shows(t, s.adviceFor(child.JobId), "was cancelled", "<carillon jobs explain")
		}
		must(s.finish(parent, &carillonv1.Failed{NonRetryable: true}))
		shows(t, s.adviceFor("j"), "after 1 attempt.", want)
	}
}

func TestASignalThatIsNotJSONGetsAWarningWhoseRepairWorks(t *testing.T) {
	const wait = `"wait":{"signals":["approved"]}`
	s := newJobScene(t, bound.MaxLevel)
	id := s.suspendAt("j", wait)
	s.wantWarning(s.warningsOfSignal("approved", "yes"), "signal_not_json", "--forget")
	lease := s.wantLeases(1)[0]
	s.recordEntries(lease, `"name":"x",`+wait)
	must(s.finish(lease, &carillonv1.Failed{NonRetryable: true}))
	s.wantWarning(s.warningsOfRequeue(id, "x"))
	s.wantWarning(s.warningsOfSignal("approved", `"yes"`))
}

func TestAMisspeltSignalIsPointedOut(t *testing.T) {
	const wait = `"wait":{"signals":["approved"]}`
	s := newJobScene(t, bound.MaxLevel)
	s.suspendAt("j", wait)
	s.wantWarning(s.warningsOfSignal("aproved", ""), "signal_not_awaited", "approved")
	s.wantWarning(s.warningsOfSignal("approved", ""))
	lease := s.wantLeases(1)[0]
	s.recordEntries(lease, `"name":"x",`+wait, `"name":"y","wait":{"signals":["paid"]}`)
	must(s.finish(lease, &carillonv1.Snoozed{Awaits: []string{"y"}}))
	s.wantWarning(s.warningsOfSignal("approved", ""))
	shows(t, s.adviceFor("j"), `No wait has received the stored signal "aproved".`)
	for _, name := range numberedTexts("%d", 6) {
		s.warningsOfSignal(name, "")
	}
	shows(t, s.adviceFor("j"), `signals "aproved", "0", "1", "2", "3" and 2 more.`)
}
