package sim

import (
	"fmt"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/node/dispatch"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// claim is a worker's wish for work. Made again, it is the same.
type claim struct {
	id, worker string
	queues     []string
	max        int
	// tries are those that are left.
	tries int
}

// poll has a worker wait for work at a node, nil: at any. A claim whose answer did not come is made again at another one.
func (w *crew) poll(worker string, at *node) {
	w.claims++
	c := w.c
	k := claim{id: fmt.Sprintf("claim-%d", w.claims), worker: worker, queues: []string{"q0", "q1", limitedQueue}, max: 1 + c.rng.IntN(5), tries: 2}
	if c.rng.IntN(4) == 0 {
		k.queues = k.queues[c.rng.IntN(3):][:1]
	}
	wait := time.Second
	if at != nil {
		wait = 0
	}
	w.wait(k, at, wait)
}

func (w *crew) wait(k claim, at *node, wait time.Duration) {
	c, open := w.c, true
	if at == nil {
		at = c.nodes[c.rng.IntN(len(c.nodes))]
	}
	give := func() {
		if !open {
			return
		}
		open = false
		if k.tries == 0 {
			w.poll(k.worker, nil)
			return
		}
		k.tries--
		if leases := w.held(k); len(leases) > 0 {
			c.count(ClaimedAgain)
			w.take(k, leases, nil)
			return
		}
		w.wait(k, nil, time.Second)
	}
	if !at.live() {
		c.after(c.between(50*millisecond, 200*millisecond), give)
		return
	}
	c.after(2*second, give)
	req := dispatch.PollRequest{ClaimID: k.id, Worker: k.worker, Queues: k.queues, Max: k.max, Wait: wait}
	at.dispatcher.poll(req, func(leases []*storagev1.Execution, from *node) {
		if c.chance(20) {
			c.count(AnswerLost)
			return
		}
		c.after(c.between(100, 2*millisecond), func() {
			if open {
				open = false
				w.take(k, leases, from)
			}
		})
	})
	at.poke()
}

// held asks every leader for the leases of a claim that is made again, as a node does before it takes new ones.
func (w *crew) held(k claim) (leases []*storagev1.Execution) {
	for _, n := range w.c.nodes {
		if !n.live() || w.c.chance(20) {
			continue
		}
		own, _, err := n.dispatcher.real.Held(k.id)
		if err != nil {
			n.stopped(err)
			continue
		}
		leases = append(leases, own...)
	}
	return leases
}

// take has a worker do what it was given, and ask again: soon where there is more.
func (w *crew) take(k claim, leases []*storagev1.Execution, from *node) {
	c := w.c
	for _, e := range leases {
		w.work(c.shardOf(e.Tenant, e.JobId), e)
	}
	c.after(c.between(millisecond, 50*millisecond), func() { w.poll(k.worker, from) })
}

// work runs an execution: it takes its time, tells that it lives, and ends with a word, or without.
func (w *crew) work(shard uint32, e *storagev1.Execution) {
	c := w.c
	if c.chance(15) {
		return // the worker dies
	}
	done := &storagev1.Completion{
		ExecutionId: fsm.ExecutionID(e), Fencing: e.Fencing, Worker: e.Worker, Outcome: storagev1.Outcome_OUTCOME_SUCCEEDED,
	}
	switch n := c.rng.IntN(20); {
	case !c.trouble || n < 12:
	case n < 16:
		done.Outcome, done.Error = storagev1.Outcome_OUTCOME_FAILED, "failed"
	case n == 16:
		done.Outcome = storagev1.Outcome_OUTCOME_FAILED_FINAL
	case n == 17:
		done.Outcome, done.UntilMs = storagev1.Outcome_OUTCOME_SNOOZED, c.trueMS()+c.between(100, 1000)
	case n == 18:
		done.Outcome = storagev1.Outcome_OUTCOME_RELEASED
	}
	takes := c.between(millisecond, 600*millisecond)
	beats := true
	if c.chance(4) {
		takes = c.between(second, 5*second)
		beats = c.rng.IntN(3) > 0 // one that does not beat comes too late
	}
	running := true
	if beats {
		w.beat(shard, e, &running)
	}
	var end func()
	end = func() {
		if w.stays(e) {
			c.after(10*millisecond, end)
			return
		}
		running = false
		w.ask(shard, w.completion(shard, done), func(fsm.Result) {})
	}
	c.after(takes, end)
}

// completion carries where the execution stands, for a word that may be a repeated one.
func (w *crew) completion(shard uint32, done *storagev1.Completion) func(*node) *storagev1.Command {
	return func(n *node) *storagev1.Command {
		item := done.CloneVT()
		if live, key, ok := fsm.Find(n.rows(shard), done.ExecutionId); ok && live.Fencing != done.Fencing {
			item.Hint = key
		}
		return &storagev1.Command{Completions: &storagev1.Completions{Items: []*storagev1.Completion{item}}}
	}
}

// beat tells that a worker lives for as long as it runs.
func (w *crew) beat(shard uint32, e *storagev1.Execution, running *bool) {
	w.c.after(leaseMS/3*millisecond, func() {
		if !*running {
			return
		}
		w.ask(shard, func(*node) *storagev1.Command {
			return &storagev1.Command{Heartbeats: &storagev1.Heartbeats{Items: []*storagev1.Heartbeat{{
				ExecutionId: fsm.ExecutionID(e), Fencing: e.Fencing,
			}}}}
		}, func(r fsm.Result) {
			if r.Items[0].Refusal == nil {
				w.beat(shard, e, running)
			}
		})
	})
}
