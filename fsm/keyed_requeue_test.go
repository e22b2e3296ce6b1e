package fsm

import (
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

func (r restoredShard) createUnique() result.Item {
	cmd := uniqueCreates(1)
	cmd.CreateJobs.Items[0].IdempotencyKey = ""
	return r.must(cmd).Items[0]
}

// runUnique creates a job with the unique key, and ends it with an outcome.
func (r restoredShard) runUnique(outcome string) *storagev1.Execution {
	r.createUnique()
	e := r.fireAfter(1000, 1)[0].CloneVT()
	r.report(e, outcome, 0)
	return e
}

func requeueCommand(e *storagev1.Execution) *storagev1.Command {
	return &storagev1.Command{RequeueDead: &storagev1.RequeueDead{ExecutionIds: []string{keys.ExecutionID(e)}}}
}

func TestRequeueIsRefusedWhileAnotherJobHasTheUniqueKey(t *testing.T) {
	r := newRestorable(t, 1, 0)
	r.createUnique()
	r.restore(bound.HourMS)
	r.release(asDeadLetters, r.now, 10)
	requeue, holder := requeueCommand(r.restoredDeadLetters()[0]), r.createUnique()
	if got := r.do(requeue).Items[0].Refusal; codeOf(got) != result.FailedPrecondition || !strings.Contains(got.Message, holder.JobID) {
		t.Fatalf("the refusal is %+v", got)
	}
	r.report(r.fireAfter(1000, 1)[0], "succeeded", 0)
	r.must(requeue)
}

func TestRequeueByFilterRevivesOneJobOfAUniqueKey(t *testing.T) {
	r := newRestorable(t, 1, 0)
	for _, outcome := range []string{"final", "final", "final", "succeeded"} {
		r.runUnique(outcome)
	}
	if task := r.runTask(taskKinds["requeue"], nil); task.DoneCount != 1 || task.RefusedCount != 2 {
		t.Errorf("the task ended as %v", task)
	}
}

func TestRequeuedJobHoldsItsUniqueKeyUntilItFinishes(t *testing.T) {
	r := newRestorable(t, 1, 0)
	older, newer := r.runUnique("final"), r.runUnique("final")
	r.must(requeueCommand(older))
	nextDay := func() {
		r.now += bound.RecordKeptMS
		r.must(&storagev1.Command{Housekeep: &storagev1.Housekeep{}})
	}
	for day := range 3 {
		if got := r.createUnique(); got.JobID != older.JobId || r.do(requeueCommand(newer)).Items[0].Refusal == nil {
			t.Fatalf("on day %d the key has a second unfinished job; a create returns %+v", day, got)
		}
		nextDay()
	}
	r.report(r.must(&storagev1.Command{Claim: &storagev1.Claim{ClaimId: "c", Picks: [][]byte{keys.Ready(older)}}}).Leases[0], "succeeded", 0)
	if got := r.createUnique(); got.Create != storagev1.CreateOutcome_CREATE_OUTCOME_CREATED {
		t.Errorf("after the job has finished, a create returns %+v", got)
	}
	nextDay()
	r.expectRows(keys.KindIdempotency, 0)
}
