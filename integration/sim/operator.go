package sim

import (
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// operate sends one random request and schedules the next. Unlike a producer it does not wait for the response, so its requests
// overlap each other and their retries.
func (w *crew) operate() {
	c := w.c
	if !c.busy {
		return
	}
	c.after(c.between(10*millisecond, 300*millisecond), w.operate)
	if w.waiting > maxWaiting {
		return
	}
	operations := []func(){
		w.handleDeadLetters, w.cancelBackfill, w.createKeyed, w.createKeyed, w.createKeyed, w.startFilterTask, w.retryNow, w.audit,
	}
	operations[c.rng.IntN(len(operations))]()
}

// maxWaiting is the number of unanswered requests above which operate pauses, so that retries do not use up a run's steps.
const maxWaiting = 20

// send is ask for a command that is the same in every attempt.
func (w *crew) send(shard uint32, cmd *storagev1.Command, answer func(result.Result)) {
	w.ask(shard, func(*node) *storagev1.Command { return cmd.CloneVT() }, answer)
}

// ignore discards a result. The model checks the command's effects when it is applied.
func ignore(result.Result) {}

// oneOf returns a random one of the choices.
func oneOf[T any](c *cluster, choices ...T) T { return choices[c.rng.IntN(len(choices))] }

// findExecutions returns the ids of a few executions in a state, from the presumed leader of a random shard.
func (w *crew) findExecutions(state storagev1.ExecutionState) (shard uint32, ids []string) {
	shard = w.c.randomShard()
	if n := w.leader(shard); n != nil {
		found, _ := query.ListExecutions(n.rows(shard), &storagev1.Selection{States: []storagev1.ExecutionState{state}}, nil, 3, bound.MaxBatch)
		for _, e := range found {
			ids = append(ids, keys.ExecutionID(e))
		}
	}
	return shard, ids
}

// handleDeadLetters requeues or purges dead letters, by id or with a task.
func (w *crew) handleDeadLetters() {
	c := w.c
	shard, ids := w.findExecutions(storagev1.ExecutionState_EXECUTION_STATE_DEAD)
	if len(ids) == 0 {
		return
	}
	key, _ := w.key()
	order := &storagev1.DeadLetterOrder{By: "operator", RequestId: key, Queue: oneOf(c, "", "", "q0")}
	w.send(shard, oneOf(c,
		&storagev1.Command{RequeueDead: &storagev1.RequeueDead{ExecutionIds: ids, RequestId: key, Order: order}},
		&storagev1.Command{PurgeDead: &storagev1.PurgeDead{ExecutionIds: ids, RequestId: key}},
		&storagev1.Command{StartTask: &storagev1.StartTask{
			Id: key, Kind: oneOf(c, storagev1.TaskKind_TASK_KIND_REQUEUE_DEAD, storagev1.TaskKind_TASK_KIND_PURGE_DEAD), Order: order,
		}},
	), ignore)
}

// retryNow ends the backoff of an execution.
func (w *crew) retryNow() {
	shard, ids := w.findExecutions(storagev1.ExecutionState_EXECUTION_STATE_RETRYING)
	if len(ids) == 0 {
		return
	}
	key, _ := w.key()
	w.ask(shard, func(n *node) *storagev1.Command {
		return withHint(n, shard, ids[0], func(hint []byte) *storagev1.Command {
			return &storagev1.Command{RetryExecution: &storagev1.RetryExecution{ExecutionId: ids[0], IdempotencyKey: key, Hint: hint}}
		})
	}, ignore)
}

// withHint builds a command from an execution's location on n. It returns nil if the execution is not found there, which a real
// node would report to its caller.
func withHint(n *node, shard uint32, id string, build func(hint []byte) *storagev1.Command) *storagev1.Command {
	if _, hint, ok := query.Find(n.rows(shard), id); ok {
		return build(hint)
	}
	return nil
}

// cancelBackfill cancels the latest backfill.
func (w *crew) cancelBackfill() {
	if b := w.lastBackfill; b != nil {
		w.lastBackfill = nil
		cancel := &storagev1.CancelBackfill{Tenant: b.Tenant, JobId: b.JobId, Id: b.Id}
		w.send(w.c.shardOf(b.Tenant, b.JobId), &storagev1.Command{CancelBackfill: cancel}, ignore)
	}
}
