package dispatch_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/node/dispatch"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// The costs of a modelled node.
const (
	keyWriteTime = 200 * time.Microsecond
	callTime     = 15 * keyWriteTime
)

// overload is a workload for a node whose only costs are key writes and workers' calls.
type overload struct {
	// claims is the number of concurrent claims, and each is their size.
	claims, each    int
	tenants, queues int
	// congestedLeases is scaled down for the large worker, like its claims.
	congestedLeases int
	recurs          bool
	// shards is 1 by default.
	shards int
	// slowdown multiplies the costs, so that a long backlog takes fewer jobs. It is 1 by default.
	slowdown int
	// isLive creates each steady job only when it is due, at no cost.
	isLive bool
	// shape, if set, changes each job.
	shape func(*job, *rand.Rand)
	// settings, if set, is applied to every shard.
	settings *storagev1.Command
	// maxTimers is Config.MaxTimers, and level is host.level.
	maxTimers int
	level     uint32
}

var overloads = map[string]overload{
	"large worker, one class":    {claims: 2, each: 100, tenants: 1, queues: 1, congestedLeases: 50},
	"large worker, many classes": {claims: 2, each: 100, tenants: 100, queues: 8, congestedLeases: 50},
	"fleet, one class":           {claims: 30, each: 5, tenants: 1, queues: 1},
	"fleet, many classes":        {claims: 30, each: 5, tenants: 100, queues: 8},
}

// modelledNode runs a dispatcher, its shards and workers on one goroutine and a virtual clock.
type modelledNode struct {
	*world
	began, clock time.Time
	slowdown     int
	request      backend.PollRequest
	waiters      []*dispatch.Waiter
	// The next permit exchange is askingRest after askedAt.
	askedAt    time.Time
	askingRest time.Duration
	// upcoming holds the jobs that are not created yet.
	upcoming []job
	// polls counts the claims made, and started the leases. lateness is that of the latest lease.
	polls, started        int
	lateness, maxLateness time.Duration
	// The maps hold the lateness of each job's and tenant's latest lease. Workers never report on the job abandons.
	latenessByID, latenessByTenant map[string]time.Duration
	abandons                       string
	startedByTenant                map[string]int
	// latest has the latest first attempt of each flow.
	latest map[shardFlow]*storagev1.Execution
}

type shardFlow struct {
	shard uint32
	flow  rows.TimerFlow
}

// start returns a node that has a burst of jobs due now, and a steady rate of jobs after it, and any other jobs.
func (o overload) start(t *testing.T, burst, perSecond, seconds int, others ...job) *modelledNode {
	n := &modelledNode{
		clock: time.Unix(1_700_000_000, 0), waiters: make([]*dispatch.Waiter, o.claims),
		request:      backend.PollRequest{Worker: "w", Max: o.each, Wait: time.Hour},
		latenessByID: map[string]time.Duration{}, latenessByTenant: map[string]time.Duration{},
		startedByTenant: map[string]int{}, latest: map[shardFlow]*storagev1.Execution{},
	}
	n.began, n.slowdown = n.clock, max(1, o.slowdown)
	now := func() time.Time { return n.clock }
	n.world = newWorld(t, max(1, o.shards), dispatch.Config{Clock: now, CongestedLeases: o.congestedLeases, MaxTimers: o.maxTimers}, now)
	n.level = o.level
	n.d.SetBusy(true)
	for i := range o.queues {
		n.request.Queues = append(n.request.Queues, fmt.Sprint("q", i))
	}
	jobs := numbered(burst+perSecond*seconds, job{recurs: o.recurs})
	rng := rand.New(rand.NewPCG(1, 1))
	for i := range jobs {
		jobs[i].queue, jobs[i].tenant = n.request.Queues[i%o.queues], fmt.Sprint("t", i/o.queues%o.tenants)
		if o.shape != nil {
			o.shape(&jobs[i], rng)
		}
		if i >= burst {
			jobs[i].in += time.Duration(i-burst) * time.Second / time.Duration(perSecond)
		}
	}
	for _, sh := range n.shards {
		n.lead(sh)
		if o.settings != nil {
			n.applyNow(sh.id, o.settings.CloneVT())
		}
	}
	n.load()
	if o.isLive {
		jobs, n.upcoming = jobs[:burst:burst], jobs[burst:]
	}
	n.createNow(append(jobs, others...)...)
	return n
}

func (n *modelledNode) createNow(jobs ...job) {
	ctx, stop := context.WithCancel(n.t.Context())
	go func() {
		defer stop()
		n.create(jobs...)
	}()
	n.run(ctx)
}

func (n *modelledNode) createDue() {
	var due []job
	for ; len(n.upcoming) > 0 && n.upcoming[0].in <= n.clock.Sub(n.began) && len(due) < bound.MaxBatch; n.upcoming = n.upcoming[1:] {
		due = append(due, n.upcoming[0])
		due[len(due)-1].in = 0
	}
	byShard := n.createItems(due)
	for _, sh := range n.shards {
		if items := byShard[sh.id]; len(items) > 0 {
			n.applyNow(sh.id, &storagev1.Command{CreateJobs: &storagev1.CreateJobs{Items: items}})
		}
	}
}

// applyNow applies a command in an entry of its own, at no cost.
func (n *modelledNode) applyNow(shard uint32, cmd *storagev1.Command) (res result.Result) {
	n.apply(n.shards[shard], []proposed{{shard, cmd, func(r result.Result, _ error) { res = r }}})()
	return res
}

func (n *modelledNode) load() {
	for more, err := true, error(nil); more; {
		if more, err = n.d.Load(n.t.Context()); err != nil {
			n.t.Fatal(err)
		}
	}
}

// step plans and applies one entry for each shard, and also pays for the given number of calls.
func (n *modelledNode) step(calls int) {
	if n.clock.Sub(n.askedAt) >= n.askingRest && len(n.d.Wants()) > 0 {
		n.askedAt, n.askingRest = n.clock, n.exchangePermits(n.applyNow).Rest(n.askingRest)
	}
	n.load()
	n.createDue()
	n.d.Plan()
	entries := make([][]proposed, len(n.shards))
	for _, p := range n.mailbox {
		entries[p.shard] = append(entries[p.shard], p)
	}
	n.mailbox = nil
	cost := turnTime + time.Duration(calls)*callTime
	var reports []func()
	for i, sh := range n.shards {
		before := sh.rows.Counters().KeyWrites
		reports = append(reports, n.apply(sh, entries[i]))
		cost += time.Duration(sh.rows.Counters().KeyWrites-before) * keyWriteTime
	}
	n.clock = n.clock.Add(cost * time.Duration(n.slowdown))
	for _, report := range reports {
		report()
	}
}

// work runs the workers until total jobs have started, and returns the rate per second.
func (n *modelledNode) work(total int) int {
	began, before := n.clock, n.started
	for n.started < total {
		if n.clock.Sub(began) > time.Minute {
			n.t.Fatalf("%d of %d jobs started", n.started, total)
		}
		calls := 0
		for i, w := range n.waiters {
			if w != nil {
				leases, isOver := w.Over()
				if !isOver {
					continue
				}
				n.succeed(leases)
			}
			calls += 2
			n.polls++
			n.request.ClaimID = fmt.Sprint(n.polls)
			var err error
			if _, n.waiters[i], err = n.d.Begin(n.request); err != nil {
				n.t.Fatal(err)
			}
		}
		n.step(calls)
	}
	return int(float64(n.started-before) / n.clock.Sub(began).Seconds())
}

func (n *modelledNode) succeed(leases []*storagev1.Execution) {
	byShard := make([]storagev1.Completions, len(n.shards))
	for _, e := range leases {
		n.started++
		n.startedByTenant[e.Tenant]++
		n.checkOrder(e)
		n.lateness = n.clock.Sub(time.UnixMilli(dueMS(e)))
		n.maxLateness = max(n.maxLateness, n.lateness)
		n.latenessByID[e.JobId], n.latenessByTenant[e.Tenant] = n.lateness, n.lateness
		if e.JobId != n.abandons {
			done := &byShard[n.ShardOf(e.Tenant, e.JobId)]
			done.Items = append(done.Items, &storagev1.Completion{
				ExecutionId: keys.ExecutionID(e), Fencing: e.Fencing, Outcome: storagev1.Outcome_OUTCOME_SUCCEEDED,
			})
		}
	}
	for i := range byShard {
		n.Propose(uint32(i), &storagev1.Command{Completions: &byShard[i]}, func(result.Result, error) {})
	}
}

func dueMS(e *storagev1.Execution) int64 { return e.NominalMs + e.OffsetMs }

// checkOrder fails if a flow's leases were not granted in the order in which they were due.
func (n *modelledNode) checkOrder(e *storagev1.Execution) {
	if e.Attempt > 1 || e.Kind == storagev1.ExecutionKind_EXECUTION_KIND_TRIGGER {
		return
	}
	flow := shardFlow{
		n.ShardOf(e.Tenant, e.JobId),
		rows.TimerFlow{Queue: e.Template.Queue, Tenant: e.Tenant, Priority: e.Template.Priority, FairnessKey: e.Template.FairnessKey},
	}
	if other := n.latest[flow]; other != nil && dueMS(other) != dueMS(e) && (dueMS(other) < dueMS(e)) != (other.Fencing < e.Fencing) {
		n.t.Fatalf("jobs %s and %s of %v started out of order", other.JobId, e.JobId, flow)
	}
	n.latest[flow] = e
}

// failOver replaces the leader after an outage. The new one makes the overdue jobs ready before any worker finds it.
func (n *modelledNode) failOver(outage time.Duration) {
	n.depose(n.shards[0])
	n.clock = n.clock.Add(outage)
	n.lead(n.shards[0])
	for range 3 {
		n.step(0)
	}
}

func TestSmallClaimsInEveryEntryAreNotCongestion(t *testing.T) {
	n := overloads["fleet, one class"].start(t, 2000, 0, 0)
	n.d.SetBusy(false)
	n.work(600)
	if s := n.d.Stats(); s.Congested > 0 || s.Fired != 2000 {
		t.Errorf("%d timers fired, and %d advances were congested", s.Fired, s.Congested)
	}
}

func TestABurstLargerThanTheWheelIsLeasedDirectly(t *testing.T) {
	for _, isTakenOver := range []bool{false, true} {
		inWorld(t, 1, dispatch.Config{MaxTimers: 3200}, func(t *testing.T, w *world) {
			const n = 2000
			w.create(numbered(n, job{in: time.Second})...)
			if isTakenOver {
				w.depose(w.shards[0])
				w.lead(w.shards[0])
			}
			w.take(n/100, 100, 0)
			if leased := w.rowsOf(keys.KindLeased); leased != n || w.readyRows.Load() > 0 {
				t.Errorf("taken over: %t: %d leases, with %d ready rows", isTakenOver, leased, w.readyRows.Load())
			}
		})
	}
}

func TestClaimsThatFillEveryRoundDoNotDelayTimers(t *testing.T) {
	inWorld(t, 1, dispatch.Config{}, func(t *testing.T, w *world) {
		w.flood(8000, turnTime)
		time.Sleep(10 * time.Second)
		w.create(job{id: "new", queue: "other", in: slowTurn})
		w.turn.Store(int64(slowTurn))
		var workers sync.WaitGroup
		defer workers.Wait()
		for range 8 {
			workers.Go(func() {
				// The claim for the new job must be waiting already. Otherwise its place in the queue of claims would decide the lateness.
				time.Sleep(time.Millisecond)
				w.take(1, 1000, 0)
			})
		}
		if by := w.latenessOf("new", 1, "other"); by > 3*slowTurn {
			t.Errorf("late by %v", by)
		}
	})
}
