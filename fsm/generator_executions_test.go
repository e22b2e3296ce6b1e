package fsm

import (
	"fmt"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/executions"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/search"
	"github.com/carillon-scheduler/carillon/fsm/series"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

func (r *recorder) advance() *storagev1.Command {
	adv := &storagev1.Advance{Limit: uint32(r.rng.IntN(20))}
	if r.rng.IntN(2) == 0 {
		adv.Demand = []*storagev1.Demand{{ClaimId: fmt.Sprint("c", r.n), Worker: "w1", Queues: []string{"q0", "q1"}, Max: 5}}
	}
	if r.m.Meta().Level >= bound.FireAheadLevel && r.oneIn(4) {
		adv.Timers = timerKeys(r.s, func(keys.Timer) bool { return r.oneIn(2) })
		adv.Defers = adv.Limit%2 == 0
	}
	if r.m.Meta().Level >= bound.BypassLevel && adv.Limit%4 == 1 {
		adv.Backlogged = [][]byte{keys.ReadyQueuePrefix("q1")}
	}
	return &storagev1.Command{Advance: adv}
}

func (r *recorder) claim() *storagev1.Command {
	c := &storagev1.Claim{ClaimId: fmt.Sprint("c", r.n), Worker: "w2", LeaseMs: 10_000}
	query.ScanReady(r.s, nil, nil, func(ref result.ReadyRef) bool { c.Picks = append(c.Picks, ref.Key); return len(c.Picks) < 6 })
	if r.m.Meta().Level >= bound.TimerPickLevel && r.n%2 == 0 {
		c.Queues = []string{"q0", "q1"}
		timers := timerKeys(r.s, func(t keys.Timer) bool {
			return t.Kind == keys.TimerOneShot || t.Kind == keys.TimerRecurring || t.Kind == keys.TimerRetry
		})
		c.Picks = append(c.Picks, timers[min(len(timers), 1):min(len(timers), 4)]...) // ahead of the oldest
	}
	return &storagev1.Command{Claim: c}
}

func (r *recorder) heartbeat() *storagev1.Command {
	h := &storagev1.Heartbeats{}
	search.ScanLeases(r.s, func(e *storagev1.Execution) bool {
		h.Items = append(h.Items, &storagev1.Heartbeat{ExecutionId: keys.ExecutionID(e), Fencing: e.Fencing, HasProgress: true, Progress: []byte("half")})
		h.Items[len(h.Items)-1].WorkerEnforcesTimeout = e.Fencing%3 == 0
		return len(h.Items) < 3
	})
	return &storagev1.Command{Heartbeats: h}
}

func (r *recorder) complete() *storagev1.Command {
	c := &storagev1.Completions{}
	search.ScanLeases(r.s, func(e *storagev1.Execution) bool {
		c.Items = append(c.Items, &storagev1.Completion{
			ExecutionId: keys.ExecutionID(e), Fencing: e.Fencing, Outcome: storagev1.Outcome(1 + r.rng.IntN(5)), Error: "error",
			Result: []byte("result"), UntilMs: r.now + r.rng.Int64N(30_000), Worker: "w",
		})
		return len(c.Items) < 4
	})
	if fencing := 1 + r.rng.Uint64N(r.m.Meta().Fencing+1); r.lease[fencing] != "" {
		_, hint, _ := query.Find(r.s, r.lease[fencing])
		c.Items = append(c.Items, &storagev1.Completion{
			ExecutionId: r.lease[fencing], Fencing: fencing, Outcome: storagev1.Outcome_OUTCOME_SUCCEEDED, Worker: "late", Hint: hint,
		})
	}
	return &storagev1.Command{Completions: c}
}

// lateReport reports on one of the latest leases, which has usually ended.
func (r *recorder) lateReport() *storagev1.Command {
	fencing := r.m.Meta().Fencing - r.rng.Uint64N(8)
	id := r.lease[fencing]
	if r.oneIn(4) {
		return &storagev1.Command{Heartbeats: &storagev1.Heartbeats{Items: []*storagev1.Heartbeat{{ExecutionId: id, Fencing: fencing}}}}
	}
	_, hint, _ := query.Find(r.s, id)
	return &storagev1.Command{Completions: &storagev1.Completions{Items: []*storagev1.Completion{{
		ExecutionId: id, Fencing: fencing, Outcome: storagev1.Outcome_OUTCOME_FAILED, Error: pick(r, "error", executions.ErrorTimedOut), Hint: hint,
	}}}}
}

func (r *recorder) retryNow() *storagev1.Command {
	filter := selectState(r.tenant(), storagev1.ExecutionState_EXECUTION_STATE_RETRYING)
	found, _ := query.ListExecutions(r.s, filter, nil, 1, 10_000)
	if len(found) == 0 {
		return r.complete()
	}
	id := keys.ExecutionID(found[0])
	_, hint, _ := query.Find(r.s, id)
	return &storagev1.Command{RetryExecution: &storagev1.RetryExecution{ExecutionId: id, Hint: hint, IdempotencyKey: fmt.Sprint("k", r.n)}}
}

func (r *recorder) remove() *storagev1.Command {
	switch r.rng.IntN(4) {
	case 0:
		d := &storagev1.DeleteJob{Tenant: r.tenant(), JobId: r.job(), IdempotencyKey: []string{"", "k"}[r.rng.IntN(2)]}
		d.Hints, _ = query.LiveExecutionKeys(r.s, d.Tenant, d.JobId, 5)
		return &storagev1.Command{DeleteJob: d}
	case 1:
		dead, _ := query.ListExecutions(r.s, selectState("", storagev1.ExecutionState_EXECUTION_STATE_DEAD), nil, 3, 1000)
		var ids []string
		for _, e := range dead {
			ids = append(ids, keys.ExecutionID(e))
		}
		if r.rng.IntN(2) == 0 {
			return &storagev1.Command{PurgeDead: &storagev1.PurgeDead{ExecutionIds: ids, RequestId: []string{"", "r"}[len(ids)%2]}}
		}
		return &storagev1.Command{RequeueDead: &storagev1.RequeueDead{
			ExecutionIds: ids, RequestId: []string{"", fmt.Sprint("r", r.rng.IntN(3))}[r.rng.IntN(2)], Order: r.order(),
		}}
	case 2:
		found, _ := query.ListExecutions(r.s, &storagev1.Selection{}, nil, 20, 1000)
		if len(found) == 0 {
			return &storagev1.Command{}
		}
		id := keys.ExecutionID(found[r.rng.IntN(len(found))])
		_, hint, _ := query.Find(r.s, id)
		return &storagev1.Command{CancelExecution: &storagev1.CancelExecution{ExecutionId: id, Hint: hint}}
	default:
		id := fmt.Sprint("task", r.rng.IntN(8))
		if r.rng.IntN(2) == 0 {
			return &storagev1.Command{StartTask: &storagev1.StartTask{
				Id: id, Kind: storagev1.TaskKind(2 + r.rng.IntN(2)), Filter: &storagev1.Filter{Tenant: r.tenant()}, Order: r.order(),
			}}
		}
		return &storagev1.Command{StepTask: &storagev1.StepTask{Id: id, Limit: 3}}
	}
}

// order draws what requeued dead letters get; sometimes nothing, as of a log from before there were orders.
func (r *recorder) order() *storagev1.DeadLetterOrder {
	if r.rng.IntN(4) == 0 {
		return nil
	}
	return &storagev1.DeadLetterOrder{
		By: "somebody", RequestId: "r", Queue: []string{"", "q0", "q2"}[r.rng.IntN(3)], HasPayload: r.rng.IntN(3) > 0,
		Payload: make([]byte, []int{0, 50, 1500}[r.rng.IntN(3)]), HasContentType: r.rng.IntN(2) == 0, ContentType: "text/plain",
	}
}

// backfill starts one of a recurring job, or cancels one.
func (r *recorder) backfill() *storagev1.Command {
	tenant, jobID, id := r.tenant(), r.job(), fmt.Sprint("b", r.rng.IntN(4))
	for range 20 {
		if j := rows.JobAt(r.s, keys.Job(tenant, jobID)); j != nil && !series.IsOneShot(j) {
			break
		}
		jobID = r.job()
	}
	if r.rng.IntN(6) == 0 {
		return &storagev1.Command{CancelBackfill: &storagev1.CancelBackfill{Tenant: tenant, JobId: jobID, Id: id}}
	}
	return &storagev1.Command{StartBackfill: &storagev1.StartBackfill{
		Tenant: tenant, JobId: jobID, Id: id, Hash: []byte{1}, FromMs: r.now - 2*bound.MinuteMS - r.rng.Int64N(5*bound.MinuteMS), ToMs: r.now - r.rng.Int64N(2*bound.MinuteMS),
		Max: 1000, InTurn: r.rng.IntN(2) == 0, HasPriority: r.rng.IntN(2) == 0, Priority: 3,
		ExpectedVersion: rows.JobAt(r.s, keys.Job(tenant, jobID)).GetVersion(),
	}}
}

func (r *recorder) filterTask() *storagev1.Command {
	filter := &storagev1.Filter{
		Tenant: r.tenant(), Queue: []string{"", "q0", "q1"}[r.rng.IntN(3)], IdPrefix: []string{"", "job-1", "{"}[r.rng.IntN(3)],
	}
	if r.rng.IntN(2) == 0 {
		filter.Labels = []*storagev1.LabelSelector{{Key: "k", Value: "v0"}}
	}
	kind := []storagev1.TaskKind{storagev1.TaskKind_TASK_KIND_CANCEL_EXECUTIONS, storagev1.TaskKind_TASK_KIND_DELETE_JOBS}[r.rng.IntN(2)]
	return &storagev1.Command{StartTask: &storagev1.StartTask{Id: fmt.Sprint("f", r.n), Kind: kind, Filter: filter, DryRun: r.rng.IntN(3) == 0}}
}

// step advances one of the tasks that have been left open.
func (r *recorder) step() *storagev1.Command {
	open := slices.DeleteFunc(rows.Tasks(r.s), func(t *storagev1.Task) bool { return t.Finished })
	if len(open) == 0 {
		return r.settings()
	}
	task := open[r.rng.IntN(len(open))]
	c := &storagev1.StepTask{Id: task.Id, Limit: 3}
	if b := task.Backfill; b.GetSchedule().GetCron() != nil {
		// What the leader's evaluator hands in, now and then from where it does not go on.
		c.FromMs, c.ToMs = b.HandedMs-r.rng.Int64N(10)/9, b.ToMs
		for _, at := range r.horizon(b.Schedule.Cron, c.FromMs).NextMs {
			if at > b.ToMs {
				break
			}
			if len(c.InstantsMs) == int(c.Limit) {
				c.ToMs = c.InstantsMs[len(c.InstantsMs)-1]
				break
			}
			c.InstantsMs = append(c.InstantsMs, at)
		}
	}
	return &storagev1.Command{StepTask: c}
}
