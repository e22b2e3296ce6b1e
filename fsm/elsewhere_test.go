package fsm

import (
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// manyLeases is a shard in which n leases of another tenant precede the real ones.
type manyLeases struct {
	rows.Reader
	n int
}

func (m manyLeases) Scan(start, end []byte, fn func(key, value []byte) bool) {
	value := rows.MustEncode((&storagev1.Execution{Tenant: "other", Template: &storagev1.Template{Queue: "q"}}).MarshalVT())
	for i := 0; i < m.n && start[0] == keys.KindLeased; i++ {
		if !fn(start, value) {
			return
		}
	}
	m.Reader.Scan(start, end, fn)
}

func TestTheSearchForExecutionsInOtherQueuesIsBounded(t *testing.T) {
	r := newRestorable(t, 1, 0)
	r.createJob("a", &storagev1.Schedule{Every: &storagev1.Every{IntervalMs: bound.HourMS}}, nil)
	r.fireAfter(bound.HourMS, 2)
	r.must(&storagev1.Command{UpdateJob: &storagev1.UpdateJob{
		Tenant: "t", JobId: "a", Fields: []string{"queue"}, Template: &storagev1.Template{Queue: "b"},
	}})
	for n, want := range map[int]bool{bound.MaxHintRows: true, bound.MaxHintRows + 1: false} {
		if query.HasExecutionElsewhere(manyLeases{r.s, n}, &storagev1.Selection{Tenant: "t", Queue: "b"}, func(q string) bool { return q != "b" }) != want {
			t.Errorf("behind %d leases: want %t", n, want)
		}
	}
}

func TestADeadLetterThatWasRequeuedToAnotherQueueIsFoundThere(t *testing.T) {
	for _, kind := range []storagev1.ExecutionKind{storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE, storagev1.ExecutionKind_EXECUTION_KIND_BACKFILL} {
		r := newRestorable(t, 1, 0)
		r.createJob("a", &storagev1.Schedule{Every: &storagev1.Every{IntervalMs: bound.HourMS}}, nil)
		e := r.fireAfter(bound.HourMS, 1)[0].CloneVT()
		if kind == storagev1.ExecutionKind_EXECUTION_KIND_BACKFILL {
			task := r.must(&storagev1.Command{StartBackfill: &storagev1.StartBackfill{
				Tenant: "t", JobId: "a", Id: "b", Hash: []byte{1}, FromMs: r.now - bound.HourMS, ToMs: r.now - 1, Max: 1,
			}}).Task
			r.must(&storagev1.Command{StepTask: &storagev1.StepTask{Id: task.Id}})
			key, _ := rows.First(r.s, []byte{keys.KindReady}, []byte{keys.KindReady + 1})
			e = r.must(&storagev1.Command{Claim: &storagev1.Claim{ClaimId: "d", Picks: [][]byte{key}}}).Leases[0].CloneVT()
		}
		r.report(e, "final", 0)
		requeue := requeueCommand(e)
		requeue.RequeueDead.Order = &storagev1.DeadLetterOrder{Queue: "b"}
		r.must(requeue)
		if e.Kind != kind || !query.HasExecutionElsewhere(r.s, &storagev1.Selection{Tenant: "t", JobId: "a", Queue: "q"}, func(q string) bool { return q == "b" }) {
			t.Errorf("%s: %v was not found", kind, e)
		}
	}
}
