package fsm

import (
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// expectFinishOrder checks which of the named entries of an execution have finished, and in which order.
func (r durableShard) expectFinishOrder(e *storagev1.Execution, names []string, want string) {
	r.t.Helper()
	found, _, _ := query.Find(r.s, keys.ExecutionID(e))
	var got []string
	for _, entry := range query.ReadAwaitedEntries(r.s, found, names, r.now).Finished {
		got = append(got, entry.Name)
	}
	if strings.Join(got, " ") != want {
		r.t.Errorf("the entries have finished in the order %q, want %q", got, want)
	}
}

func TestATimerOrSignalBeatsALaterChildWhileTheParentHasNoWorker(t *testing.T) {
	for _, c := range []struct {
		afterMS        int64
		signals, bytes int
		want           string
	}{
		{999, 1, 0, "s0 child"},
		{1000, 1, 0, "s0 timer child"},
		{1000, 14, 4096, "s0 timer child"},
		{1000, 15, 0, "child"},
		{1000, 1, 4097, "child"},
	} {
		r, e := startOrder(t, nil)
		r.write(e, durableChild("child"), "pending")
		child := r.leaseOnly()
		r.write(e, durableSleep("timer", 1000), "pending")
		r.write(e, durableWait("s0", 0, entryNames("s", c.signals)[1:]...), "pending")
		names := []string{"child", "timer", "s0"}
		r.await(e, "retrying", names...)
		r.signal(keys.ExecutionID(e), "s0", strings.Repeat("x", c.bytes))
		r.now += c.afterMS
		r.must(reportCommand(&storagev1.Completion{
			ExecutionId: keys.ExecutionID(child), Fencing: child.Fencing, Outcome: storagev1.Outcome_OUTCOME_SUCCEEDED,
		}))
		r.expectFinishOrder(e, names, c.want)
	}
}

func TestARequeuedWorkflowForgetsTheFailedFunctionOfItsStep(t *testing.T) {
	r, e := startOrder(t, func(c *storagev1.CreateJob) {
		c.Template.Steps = []*storagev1.Step{{Name: "only"}}
	})
	r.write(e, durableRun("charge", ""), "done")
	r.write(e, durableFailure("ship", 1, true), "failed no truck")
	r.must(reportCommand(failedStepReport(e, "ship")))
	r.requeueByID(r.executionOf("order"))
	r.expectFinishOrder(r.leaseOnly(), []string{"charge", "ship"}, "charge")
}

func TestAnUndeletedDeadLetterKeepsAFailureThatWasCompensatedAfterTheBackup(t *testing.T) {
	r, e := startOrder(t, nil)
	r.write(e, durableFailure("ship", 1, true), "failed no truck")
	r.must(reportCommand(failedStepReport(e, "ship")))
	parts := r.backUp()
	r.requeueByID(keys.ExecutionID(e))
	e = r.leaseOnly()
	r.write(e, durableFailure("ship", 1, true), "failed no truck")
	r.write(e, durableRun("refund", ""), "done")
	r.must(reportCommand(&storagev1.Completion{ExecutionId: keys.ExecutionID(e), Fencing: e.Fencing,
		Outcome: storagev1.Outcome_OUTCOME_RELEASED}))
	r.deleteAllJobs()
	r.undelete("RESTORED", parts...)
	r.requeueByID(keys.ExecutionID(e))
	r.expectFinishOrder(r.leaseOnly(), []string{"ship", "refund"}, "ship refund")
}

func TestMalformedOutcomesAreRefused(t *testing.T) {
	r, e := startOrder(t, nil)
	changed := func(change func(*storagev1.JournalWrite)) *storagev1.JournalWrite {
		w := durableFailure("ship", 1, false)
		change(w)
		return w
	}
	for _, w := range []*storagev1.JournalWrite{
		durableFinish("a", "a"), durableFinish(""), {Finish: []string{"a"}}, {Finish: []string{"a"}, FinishRows: bound.MaxBatch + 1},
		durableFailure("ship", 0, false), durableFailure("ship", 2, false),
		changed(func(w *storagev1.JournalWrite) { w.Policy = nil }),
		changed(func(w *storagev1.JournalWrite) { w.Policy.MaxAttempts = bound.MaxStepAttempts + 1 }),
		changed(func(w *storagev1.JournalWrite) { w.Policy.InitialBackoffMs = -1 }),
		changed(func(w *storagev1.JournalWrite) { w.RunTimeUs = -1 }),
		changed(func(w *storagev1.JournalWrite) {
			w.Failure.ErrorType = strings.Repeat("x", bound.MaxStepErrorTypeBytes+1)
		}),
	} {
		if item := r.do(writesUnder(e, w)).Items[0]; item.Refusal == nil || item.Refusal.Code != result.InvalidArgument {
			t.Errorf("{%v} got %+v", w, item)
		}
	}
	requireNoJournalRows(t, r.s)
}
