package sim

import (
	"fmt"
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// surgePrefix starts the id of every job of a surge.
const surgePrefix = "surge"

// overload is the additional workload of a run with Config.Saturated: surges of jobs, a worker that takes them in batches but more
// slowly than they fall due, and an operator who changes the overdue ones.
type overload struct {
	c *cluster
	w *crew
	// jobs are the acknowledged jobs of the latest surge.
	jobs []job
	// budget is the number of jobs that may still be created. It bounds the cost of a run.
	budget int
	// maxPause is the longest time between the claims of the batch worker.
	maxPause int64
}

// surge describes jobs that arrive together, in one shard or in all.
type surge struct {
	shards []uint32
	// Most jobs have this tenant, queue, priority and fairness key. One in mixedOneIn has random ones.
	flow       rows.TimerFlow
	mixedOneIn int
	// Each shard gets batchSize jobs per surgeInterval.
	batchSize int
	// A job is due leadMS after its creation, plus up to spreadMS. leadMS may be negative.
	leadMS, spreadMS int64
	recurringPercent int
}

const (
	surgeInterval = 100 * millisecond
	// nearlyMissedMS is the lead of jobs that are missed unless the leader soon fires them or records its backlog.
	nearlyMissedMS = recordedWithinMS + 500 - bound.MissedAfterMS
)

func startOverload(c *cluster) {
	o := &overload{c: c, w: &c.crew, budget: c.cfg.Steps / 30, maxPause: oneOf[int64](c, 40, 400, 800) * millisecond}
	if c.cfg.Quiet {
		c.watchTimers(nil)
	}
	c.after(c.between(second, 2*second), o.beginSurge)
	c.after(c.between(second, 2*second), o.work)
	c.after(2*second, o.changeOverdueJob)
	c.after(2*second, o.switchBusy)
	if c.rng.IntN(12) == 0 {
		c.after(second, o.flood)
	}
}

// switchBusy sets the busy signal of a random node. After the faults, each node keeps its last value.
func (o *overload) switchBusy() {
	c := o.c
	if !c.busy {
		return
	}
	c.after(c.between(10*millisecond, 400*millisecond), o.switchBusy)
	if n := c.anyNode(); n.live() {
		n.dispatcher.real.SetBusy(c.rng.IntN(8) > 0)
		n.dispatcher.look()
	}
}

// beginSurge starts a burst or a lasting overload, and schedules the next.
func (o *overload) beginSurge() {
	c := o.c
	if !c.busy || o.budget <= 0 {
		return
	}
	s := &surge{
		shards: []uint32{c.randomShard()}, flow: o.randomFlow(), mixedOneIn: oneOf(c, 1, 4, 20), recurringPercent: oneOf(c, 0, 5, 30),
		leadMS: oneOf[int64](c, 0, 300, 1000, -2000, nearlyMissedMS, nearlyMissedMS), spreadMS: oneOf[int64](c, 0, 100, 500),
	}
	if c.rng.IntN(3) == 0 {
		s.shards = c.shardIDs()
	}
	batches := oneOf(c, 1, 1, 4, 10)
	s.batchSize = 1 + int(c.between(40, 120))/batches/len(s.shards)
	o.budget -= s.batchSize * batches * len(s.shards)
	o.jobs = nil
	for i := range int64(batches) {
		c.after(i*surgeInterval, func() { o.createBatch(s) })
	}
	c.after(c.between(500*millisecond, 3*second), o.beginSurge)
}

// flood creates more overdue jobs than one entry can fire.
func (o *overload) flood() {
	s := &surge{
		shards: []uint32{o.c.randomShard()}, flow: rows.TimerFlow{Queue: "q0", Tenant: tenants[0]}, mixedOneIn: 100,
		batchSize: bound.MaxBatch * 2 / 3, leadMS: -2000,
	}
	o.createBatch(s)
	o.createBatch(s)
}

func (o *overload) randomFlow() rows.TimerFlow {
	c := o.c
	return rows.TimerFlow{
		Queue: oneOf(c, "q0", "q0", "q0", "q1", limitedQueue), Tenant: oneOf(c, tenants[:]...), Priority: oneOf[uint32](c, 0, 5, 9),
		FairnessKey: oneOf(c, "", "a", "b"),
	}
}

func (o *overload) createBatch(s *surge) {
	for _, shard := range s.shards {
		if !o.c.busy || !o.c.layout.Has(shard) {
			continue
		}
		var items []*storagev1.CreateJob
		for len(items) < s.batchSize {
			if item := o.definition(s); o.c.shardOf(item.Tenant, item.JobId) == shard {
				items = append(items, item)
			}
		}
		o.w.createInShard(shard, items, func(result.Result) {
			for _, item := range items {
				o.jobs = append(o.jobs, job{shard, item.Tenant, item.JobId})
			}
		})
	}
}

func (o *overload) definition(s *surge) *storagev1.CreateJob {
	c, flow := o.c, s.flow
	if c.rng.IntN(s.mixedOneIn) == 0 {
		flow = o.randomFlow()
	}
	_, hash := o.w.key()
	item := &storagev1.CreateJob{
		Tenant: flow.Tenant, JobId: fmt.Sprintf("%s-%d", surgePrefix, o.w.asked), Hash: hash, KeyHash: uint64(o.w.asked),
		Schedule: &storagev1.Schedule{AtMs: c.trueMS() + s.leadMS + c.between(0, s.spreadMS)}, CatchUp: storagev1.CatchUp(1 + c.rng.IntN(3)),
		Template: &storagev1.Template{
			Queue: flow.Queue, Priority: flow.Priority, FairnessKey: flow.FairnessKey, LeaseMs: leaseMS,
			Retry: &storagev1.RetryPolicy{MaxAttempts: 3, FirstDelayMs: 100, FactorThousandths: 1000, MaxDelayMs: 100},
		},
	}
	if c.rng.IntN(4) == 0 {
		item.Labels = o.w.labels() // for pause rules and bulk operations
	}
	switch {
	case c.rng.IntN(100) < s.recurringPercent:
		item.Schedule = oneOf(c,
			&storagev1.Schedule{Every: &storagev1.Every{IntervalMs: oneOf[int64](c, 200, 1000), MaxRuns: 3}},
			&storagev1.Schedule{Cron: &storagev1.Cron{Lines: []string{"* * * * * *"}, Zone: "UTC", MaxRuns: 2}})
		if c.rng.IntN(3) == 0 {
			item.Overlap = storagev1.Overlap_OVERLAP_SKIP
		}
	case s.leadMS == 0:
		item.Schedule = &storagev1.Schedule{} // due in the entry that creates it
	case c.rng.IntN(20) == 0:
		item.Template.StartDeadlineMs = 1000
	}
	return item
}

// work runs the batch worker. It completes most jobs of surges at once, and treats the others as any worker does.
func (o *overload) work() {
	c, w := o.c, o.w
	k := w.newClaim("batch")
	k.queues, k.max = []string{"q0", "q1", limitedQueue}, oneOf(c, 4, 8, 16)
	pause := c.between(millisecond, o.maxPause)
	if !c.busy { // A few large claims are the cheapest way to drain the backlog.
		k.max, pause = 500, c.between(millisecond, 400*millisecond)
	}
	w.claim(k, true, func(leases []*storagev1.Execution) {
		done := map[uint32][]*storagev1.Execution{}
		for _, e := range leases {
			if shard := c.shardOf(e.Tenant, e.JobId); !strings.HasPrefix(e.JobId, surgePrefix) || w.stays(e) || c.chance(20) {
				w.work(shard, e)
			} else {
				done[shard] = append(done[shard], e)
			}
		}
		for _, shard := range c.shardIDs() {
			if len(done[shard]) == 1 { // A single completion that is refused as moved is repeated, and then needs a hint.
				w.work(shard, done[shard][0])
			} else if len(done[shard]) > 1 {
				w.send(shard, completions(done[shard], storagev1.Outcome_OUTCOME_SUCCEEDED), ignore)
			}
		}
		c.after(pause, o.work)
	})
}

func completions(leases []*storagev1.Execution, outcome storagev1.Outcome) *storagev1.Command {
	all := &storagev1.Completions{}
	for _, e := range leases {
		all.Items = append(all.Items, &storagev1.Completion{ExecutionId: keys.ExecutionID(e), Fencing: e.Fencing, Worker: e.Worker, Outcome: outcome})
	}
	return &storagev1.Command{Completions: all}
}

// changeOverdueJob updates, replaces, pauses, cancels or deletes a job of the latest surge that has not started.
func (o *overload) changeOverdueJob() {
	c, w := o.c, o.w
	if !c.busy {
		return
	}
	c.after(c.between(10*millisecond, 200*millisecond), o.changeOverdueJob)
	o.jobs = slices.DeleteFunc(o.jobs, func(j job) bool {
		s := c.model.shards[c.home(j)]
		run := s.jobs[j.id].run
		return s.series[j.id] == nil && run != nil && (run.startedIn != 0 || run.ended != 0)
	})
	if len(o.jobs) == 0 || w.waiting > maxWaiting {
		return
	}
	switch j := oneOf(c, o.jobs...); c.rng.IntN(6) {
	case 0:
		w.jobs = append(w.jobs, j) // so that it is resumed
		w.pause(j, storagev1.JobState_JOB_STATE_PAUSED, ignore)
	case 1:
		o.cancelPending(j)
	default:
		w.askAbout(j, oneOf(c, w.update, w.updateOthers, w.updateOthers, w.put, w.remove)(j), ignore)
	}
}

// cancelPending cancels the execution of a one-shot job, whether or not its timer has fired.
func (o *overload) cancelPending(j job) {
	o.w.askAbout(j, func(n *node) *storagev1.Command {
		shard := o.c.home(j)
		row := rows.ReadJob(n.rows(shard), j.tenant, j.id)
		id := keys.ExecutionID(&storagev1.Execution{
			Tenant: j.tenant, JobId: j.id, Incarnation: row.GetIncarnation(), Kind: storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE,
			NominalMs: row.GetSchedule().GetAtMs(),
		})
		return withHint(n, shard, id, func(hint []byte) *storagev1.Command {
			return &storagev1.Command{CancelExecution: &storagev1.CancelExecution{ExecutionId: id, Hint: hint}}
		})
	}, ignore)
}
