package fsm

import (
	"fmt"
	"slices"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// createCountdown adds n jobs to a sequence that continues after failures, and returns their ids, which descend.
func (r orderingShard) createCountdown(key string, n int) (ids []string) {
	for i := range n {
		ids = append(ids, fmt.Sprintf("{%s}%04d", key, n-i))
		r.entry(createCommand(&storagev1.CreateJob{
			Tenant: "t", JobId: ids[i], Hash: []byte{1}, Schedule: &storagev1.Schedule{},
			Template: &storagev1.Template{
				Queue: "q", Retry: &storagev1.RetryPolicy{MaxAttempts: 1, MaxLost: 1}, Sequence: &storagev1.Sequence{Key: key, ContinueOnFailure: true},
			},
		}), &storagev1.Command{Advance: &storagev1.Advance{}})
	}
	return ids
}

// failAll fails executions until none can start, and returns their jobs. It verifies the shard only at the end.
func (r orderingShard) failAll() (ran []string) {
	for {
		claim := &storagev1.Claim{ClaimId: "c", Worker: "w", LeaseMs: bound.HourMS}
		query.ScanReady(r.s, nil, nil, func(ref result.ReadyRef) bool {
			claim.Picks = append(claim.Picks, ref.Key)
			return false
		})
		if claim.Picks == nil {
			checkInvariants(r.t, r.s)
			return ran
		}
		r.entry(&storagev1.Command{Claim: claim})
		fencing := r.m.Meta().Fencing
		id, _ := keys.ParseExecutionID(r.lease[fencing])
		r.entry(reportCommand(&storagev1.Completion{ExecutionId: id.String(), Fencing: fencing, Outcome: outcomes["final"]}))
		ran = append(ran, id.JobID)
	}
}

func (r orderingShard) startRequeue(id, sequenceKey string) {
	r.must(&storagev1.Command{StartTask: &storagev1.StartTask{
		Id: id, Kind: taskKinds["requeue"], Filter: &storagev1.Filter{Tenant: "t", SequenceKey: sequenceKey},
	}})
}

// finishRequeue steps a task to its end. After each step the replica restarts, and a worker fails whatever can start.
func (r orderingShard) finishRequeue(id string, limit uint32, want ...string) {
	r.t.Helper()
	var ran []string
	for more := true; more; {
		dead := r.m.Meta().Dead
		more = r.must(&storagev1.Command{StepTask: &storagev1.StepTask{Id: id, Limit: limit}}).More
		if requeued := dead - r.m.Meta().Dead; requeued > uint64(limit) {
			r.t.Errorf("one step requeued %d", requeued)
		}
		r.m = Open(r.m.tx.Shard, r.s)
		ran = append(ran, r.failAll()...)
	}
	if !slices.Equal(ran, want) {
		r.t.Fatalf("%d jobs ran, beginning with %q; want %d in their original order", len(ran), ran[:min(len(ran), 5)], len(want))
	}
}

func TestATaskRequeuesThousandsOfDeadLettersFromLevel3InOrder(t *testing.T) {
	r := orderingShard{restoredShard{newRecorder(1, bound.WorkflowLevel), t}}
	ids := r.createCountdown("s", 2*bound.MaxBatch+1)
	r.failAll()
	r.must(&storagev1.Command{RaiseLevel: &storagev1.RaiseLevel{Level: bound.OrderedRequeueLevel}})
	r.startRequeue("all", "")
	r.finishRequeue("all", bound.MaxBatch, ids...)
	r.expectNoRowsAfter(0, keys.KindIdempotency, keys.KindSequence)
}

func TestARequeueByKeyRestoresTheOriginalOrderAfterFurtherFailures(t *testing.T) {
	r := newOrderingShard(t)
	ids, others := r.createCountdown("s", 5), r.createCountdown("other", 2)
	r.failAll()
	r.requeueByID(r.executionOf(ids[0]))
	r.failAll()
	r.startRequeue("concurrent", "other")
	r.must(&storagev1.Command{StepTask: &storagev1.StepTask{Id: "concurrent", Limit: 7}})
	for _, task := range []string{"first", "second"} {
		r.startRequeue(task, "s")
		r.finishRequeue(task, 2, ids...)
	}
	r.housekeepAfter(7 * bound.DayMS)
	r.finishRequeue("concurrent", 1, others...)
}

func TestARequeueKeepsItsOrderThroughASplit(t *testing.T) {
	for _, progress := range []uint32{3, 5, 7} { // within each pass, and between them
		r := newOrderingShard(t)
		ids := r.createCountdown("s", 5)
		r.failAll()
		r.startRequeue("all", "")
		r.must(&storagev1.Command{StepTask: &storagev1.StepTask{Id: "all", Limit: progress}})
		split := splitInto(1, 2, 1) // the sequence moves to the other child
		r.must(beginSplit(split))
		r.must(sealSplit(split))
		_, r.s = childrenOf(t, r.s)
		r.m = Open(split.Other, r.s)
		r.entry(r.leader())
		r.finishRequeue("all", 1, ids...)
	}
}

func TestDeadLettersGoBeforeADeadHeadOnlyIfItIsRequeuedWithThem(t *testing.T) {
	r := newOrderingShard(t)
	ids := r.createCountdown("s", 2)
	for _, id := range []string{"{s}head", "{s}follower"} {
		r.createJob(id, &storagev1.Schedule{}, func(c *storagev1.CreateJob) { c.Template.Sequence = &storagev1.Sequence{Key: "s"} })
	}
	r.must(&storagev1.Command{Advance: &storagev1.Advance{}})
	r.failAll()
	for _, limit := range []uint32{1, bound.MaxBatch} {
		r.startRequeue(fmt.Sprint(limit), "")
		r.finishRequeue(fmt.Sprint(limit), limit, ids[0], ids[1], "{s}head")
	}
	r.requeueByID(r.executionOf(ids[0]))
	r.expectLeases()
	r.runTask(taskKinds["requeue"], nil)
	r.runInOrder(ids[1], "{s}head", "{s}follower", ids[0])
}

func TestNoJobOfASequenceStartsWhileATaskCancelsIt(t *testing.T) {
	r := startSequence(t, func(c *storagev1.CreateJob) {
		if c.JobId == "{s}a" {
			c.Schedule.DelayMs = 1000
		}
	})
	r.expectLeases()
	r.must(&storagev1.Command{StartTask: &storagev1.StartTask{
		Id: "c", Kind: storagev1.TaskKind_TASK_KIND_CANCEL_EXECUTIONS, Filter: &storagev1.Filter{Tenant: "t"},
	}})
	for !r.must(&storagev1.Command{StepTask: &storagev1.StepTask{Id: "c", Limit: 1}}).Task.Finished {
		r.expectLeases()
	}
	r.expectNoRowsAfter(0, keys.KindSequence, keys.KindHeld)
}

func TestAListByKeyPagesThroughASequenceInOrder(t *testing.T) {
	r := newOrderingShard(t)
	ids := r.createCountdown("s", 5)
	r.succeedWith(r.expectLeases(ids[0])[0], "")
	r.report(r.expectLeases(ids[1])[0], "final", 0)
	r.expectLeases(ids[2])
	r.deleteByID(ids[2])
	r.createJob(ids[2], &storagev1.Schedule{}, nil) // in no sequence
	var listed []string
	for cursor, more := []byte(nil), true; more; more = cursor != nil {
		var page []*storagev1.Execution
		page, cursor = query.ListExecutions(r.s, &storagev1.Selection{Tenant: "t", SequenceKey: "s"}, cursor, 1, 1)
		for _, e := range page {
			listed = append(listed, e.JobId+" "+state(e.State))
		}
	}
	if want := []string{"{s}0004 dead", "{s}0003 leased", "{s}0002 blocked", "{s}0001 blocked", "{s}0005 succeeded"}; !slices.Equal(listed, want) {
		t.Errorf("listed %q, want %q", listed, want)
	}
}
