package sim

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// claimTimeout is how long a worker waits for a response beyond the wait that it asked for.
const claimTimeout = 5 * second

// claim is a worker's request for work. A retry sends the same claim.
type claim struct {
	id, worker string
	queues     []string
	// prefetch is the part of max for which the worker has no free slot.
	max, prefetch int
}

func (w *crew) newClaim(worker string) claim {
	w.claims++
	c := w.c
	k := claim{id: fmt.Sprintf("claim-%d", w.claims), worker: worker, queues: []string{"q0", "q1", limitedQueue}, max: 1 + c.rng.IntN(5)}
	if c.rng.IntN(4) == 0 {
		k.queues = k.queues[c.rng.IntN(3):][:1]
	}
	return k
}

// poll runs a worker: it claims work, starts what it gets, and claims again.
func (w *crew) poll(worker string) {
	w.claim(w.newClaim(worker), true, func(leases []*storagev1.Execution) {
		w.workAll(leases)
		pause := w.c.between(millisecond, 50*millisecond)
		if w.c.cfg.Saturated {
			pause *= 15 // so that a small backlog lasts for seconds
		}
		w.c.after(pause, func() { w.poll(worker) })
	})
}

func (w *crew) workAll(leases []*storagev1.Execution) {
	for _, e := range leases {
		if shard := w.c.shardOf(e.Tenant, e.JobId); isDurable(e) {
			w.workDurably(shard, e)
		} else {
			w.work(shard, e)
		}
	}
}

// completeAndClaim is an Exchange: one node gets a completion and a claim that does not wait, at the same instant. Like the real
// client, the worker repeats each of them separately.
func (w *crew) completeAndClaim(j job, done *storagev1.Completion) {
	w.c.count(Exchanged)
	w.waiting++
	n, polled := w.c.anyNode(), make(chan struct{})
	ctx := backend.WithConcurrentPoll(context.Background(), polled)
	w.tryAt(ctx, n, request{j.shard, w.completion(j, done), func() uint32 { return w.c.home(j) }, func(result.Result) {}})
	k := w.newClaim(done.Worker)
	k.prefetch = min(k.max, w.claims%4)
	w.claimAt(claimAttempt{n, 0, polled}, k, true, w.workAll)
}

// claim sends a claim to the poller of a random node or, half of the time, of its worker's home. Like the real client, it retries under
// the same id until it has a response, which it passes to got.
func (w *crew) claim(k claim, firstTry bool, got func([]*storagev1.Execution)) {
	n := w.c.byStore(w.homes[k.worker])
	if n == nil || !firstTry || w.c.rng.IntN(2) == 0 {
		n = w.c.anyNode()
	}
	w.claimAt(claimAttempt{n, time.Second, make(chan struct{})}, k, firstTry, got)
}

// claimAttempt says where a claim is sent and how long it waits. polled is closed when the node's poll has returned.
type claimAttempt struct {
	node   *node
	wait   time.Duration
	polled chan struct{}
}

// claimAt is claim with a given first attempt.
func (w *crew) claimAt(at claimAttempt, k claim, firstTry bool, got func([]*storagev1.Execution)) {
	c, n := w.c, at.node
	if !n.live() {
		c.after(c.between(50*millisecond, 200*millisecond), func() { w.claim(k, false, got) })
		return
	}
	if k.prefetch > 0 {
		at.wait = 0
	}
	call := &exchange{}
	ctx, hangUp := context.WithCancel(call.context())
	retry := func() {
		if !call.over {
			call.over = true
			hangUp()
			c.after(c.between(10*millisecond, 200*millisecond), func() { w.claim(k, false, got) })
		}
	}
	if c.chance(20) {
		c.count(PollLeft)
		c.after(c.between(1, c.between(1, second)>>c.rng.IntN(8)+1), retry)
	}
	c.after(second+claimTimeout, retry)
	earlier := c.claims.of(k.id).granted
	n.spawn(func() {
		respond := retry // unless there is a response: the node may stop during the call
		defer func() { c.after(c.between(100, 2*millisecond), respond) }()
		leases, err := n.routing.poller.Poll(ctx, backend.PollRequest{
			ClaimID: k.id, Worker: k.worker, Queues: k.queues, Max: k.max, Prefetch: k.prefetch, Wait: at.wait, FirstTry: firstTry,
			InExchange: at.wait == 0, OnHome: func(store string) { w.homes[k.worker] = store },
		})
		close(at.polled)
		// A third of a lease is the least that a node waits for a shard before it gives up.
		if call.waitingSince != 0 && c.now-call.waitingSince >= leaseMS/3*millisecond {
			c.claims.excuse(k.id)
		}
		switch {
		case err != nil:
		case c.chance(20):
			c.count(AnswerLost)
		default:
			respond = func() {
				if call.over {
					return
				}
				call.over = true
				hangUp()
				if c.deliver(k, leases); len(leases) > 0 && slices.Contains(earlier, c.claims.of(k.id).delivered[0]) {
					c.count(ClaimedAgain)
				}
				got(leases)
			}
		}
	})
}

// work simulates a worker running an execution: it takes a random time, sends heartbeats and reports an outcome. While faults
// are injected, it may omit the heartbeats or the report.
func (w *crew) work(shard uint32, e *storagev1.Execution) {
	c, j := w.c, job{shard, e.Tenant, e.JobId}
	if c.chance(15) {
		return // the worker dies
	}
	done := &storagev1.Completion{
		ExecutionId: keys.ExecutionID(e), Fencing: e.Fencing, Worker: e.Worker, Outcome: storagev1.Outcome_OUTCOME_SUCCEEDED,
		Logs: logLines(e.Fencing, 3),
	}
	switch n := c.rng.IntN(20); {
	case !c.trouble || n < 12:
	case n < 16:
		done.Outcome, done.Error = storagev1.Outcome_OUTCOME_FAILED, "failed"
		done.ErrorType, done.ErrorLocation = "ValueError", "tasks.py:12"
	case n == 16:
		done.Outcome = storagev1.Outcome_OUTCOME_FAILED_FINAL
	case n == 17:
		done.Outcome, done.UntilMs = storagev1.Outcome_OUTCOME_SNOOZED, c.trueMS()+c.between(100, 1000)
	case n == 18:
		done.Outcome = storagev1.Outcome_OUTCOME_RELEASED
	default:
		done.Outcome, done.Error, done.WaitForUpgradeMs = storagev1.Outcome_OUTCOME_FAILED, "unknown handler", 1500
	}
	mayBeUnstarted := done.Outcome == storagev1.Outcome_OUTCOME_RELEASED || done.WaitForUpgradeMs > 0
	done.Unstarted = mayBeUnstarted && spec.StartsOnce(e) && e.Fencing%2 == 0
	if !done.Unstarted {
		w.checkOnlyStart(e)
	}
	if isStep(e.Kind) && done.Outcome == storagev1.Outcome_OUTCOME_SUCCEEDED {
		done.Result = stepResult(e)
	}
	takes := c.between(millisecond, 600*millisecond)
	if strings.HasPrefix(e.JobId, surgePrefix) {
		takes /= 10 // so that a backlog drains soon even under a concurrency limit
	}
	beats := true
	if c.chance(4) {
		takes = c.between(second, 5*second)
		beats = c.rng.IntN(3) > 0 // without heartbeats, the lease may expire before the report
	}
	running := true
	if beats {
		w.beat(shard, e, &running)
	}
	if e.AttemptDeadlineMs != 0 && c.chance(4) && !enforcesTimeout(e) {
		return // the handler hangs, so only the attempt timeout ends the heartbeats
	}
	var end func()
	end = func() {
		if w.stays(e) {
			c.after(10*millisecond, end)
			return
		}
		running = false
		if c.chance(4) {
			w.completeAndClaim(j, done)
			return
		}
		w.askAbout(j, w.completion(j, done), func(result.Result) {})
	}
	c.after(takes, end)
}

// completion builds a completion command. It includes the execution's current location, because the report may be a retry.
func (w *crew) completion(j job, done *storagev1.Completion) func(*node) *storagev1.Command {
	return func(n *node) *storagev1.Command {
		item, shard := done.CloneVT(), w.c.home(j)
		isFound := n.addHint(shard, item)
		if !isFound && n.leads(shard) && rows.ReadMeta(n.rows(shard)).GetFencing() >= done.Fencing {
			return nil // The execution has been purged, or its history has expired.
		}
		return &storagev1.Command{Completions: &storagev1.Completions{Items: []*storagev1.Completion{item}}}
	}
}

// addHint looks up a completion's execution as the API does, and reports whether it exists. If its lease has ended, the hint lets a
// retry get the original result.
func (n *node) addHint(shard uint32, done *storagev1.Completion) bool {
	e, key, ok := query.Find(n.rows(shard), done.ExecutionId)
	if ok && e.Fencing != done.Fencing {
		done.Hint = key
	}
	return ok
}

// beat sends heartbeats for an execution for as long as it runs.
func (w *crew) beat(shard uint32, e *storagev1.Execution, running *bool) {
	w.c.after(leaseMS/3*millisecond, func() {
		if !*running {
			return
		}
		w.ask(shard, func(*node) *storagev1.Command {
			return &storagev1.Command{Heartbeats: &storagev1.Heartbeats{Items: []*storagev1.Heartbeat{{
				ExecutionId: keys.ExecutionID(e), Fencing: e.Fencing, Logs: logLines(e.Fencing, 2), WorkerEnforcesTimeout: enforcesTimeout(e),
			}}}}
		}, func(r result.Result) {
			if r.Items[0].Refusal == nil {
				w.beat(shard, e, running)
			}
		})
	})
}
