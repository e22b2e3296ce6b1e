//go:build !race

// These tests confirm the rules in docs/internals/dispatch.md. They run on one goroutine, and would take minutes under the race
// detector. make test-race runs them without it.

package dispatch_test

import (
	"fmt"
	"math"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// slowCapacity is about the number of jobs that a slow node runs in a second, and promptly the time that it takes for four rounds.
const (
	slowCapacity = 200
	promptly     = 1600 * time.Millisecond
)

// slow puts the workload on a node that a few thousand jobs overload for a long time.
func (o overload) slow() overload {
	o.claims, o.each, o.slowdown = 2, 40, 5
	o.tenants, o.queues = max(1, o.tenants), max(1, o.queues)
	return o
}

// fourFifths returns 80 % of the rate at which the node runs the workload without its settings, and without spilling.
func (o overload) fourFifths(t *testing.T) int {
	o.settings, o.maxTimers = nil, 0
	n := o.start(t, 800, 0, 0)
	n.work(160)
	return n.work(640) * 4 / 5
}

// idle runs the node without workers.
func (n *modelledNode) idle(d time.Duration) {
	for end := n.clock.Add(d); n.clock.Before(end); n.clock = n.clock.Add(100 * time.Millisecond) {
		n.step(0)
	}
}

// workUntil runs the workers until the given time after the start.
func (n *modelledNode) workUntil(at time.Duration) {
	for n.clock.Sub(n.began) < at {
		n.work(n.started + 1)
	}
}

// backlog returns how many of the steady jobs are due and have not started.
func (n *modelledNode) backlog(rate int) int {
	return int(n.clock.Sub(n.began).Seconds()*float64(rate)) - n.started
}

func queueWith(s *storagev1.QueueSettings) *storagev1.Command {
	s.Name, s.Version = "q0", 1
	return &storagev1.Command{PutQueue: s}
}

func tenantWith(s *storagev1.TenantSettings) *storagev1.Command {
	s.Name, s.Version = "t0", 1
	return &storagev1.Command{PutTenant: s}
}

// zipf returns one of n names, the first of which is the most frequent.
func zipf(rng *rand.Rand, n float64) string {
	return fmt.Sprint("t", int(math.Pow(n+1, rng.Float64()))-1)
}

func skewTenants(j *job, rng *rand.Rand) { j.tenant = zipf(rng, 100) }
func skewKeys(j *job, rng *rand.Rand)    { j.fairness = zipf(rng, 100_000) }

// limitsOf returns settings for each kind of limit: n at a time, or n a second.
func limitsOf(n uint32) map[string]*storagev1.Command {
	rate := &storagev1.Rate{Starts: n, PerMs: 1000}
	return map[string]*storagev1.Command{
		"queue concurrency": queueWith(&storagev1.QueueSettings{Limits: &storagev1.Limits{Era: 1, Concurrency: n}}),
		"queue rate":        queueWith(&storagev1.QueueSettings{Limits: &storagev1.Limits{Era: 1, Rate: rate}}),
		"key concurrency":   queueWith(&storagev1.QueueSettings{Limits: &storagev1.Limits{Era: 1, KeyConcurrency: n}}),
		"key rate":          queueWith(&storagev1.QueueSettings{Limits: &storagev1.Limits{Era: 1, KeyRate: rate}}),
		"tenant rate":       tenantWith(&storagev1.TenantSettings{Limits: &storagev1.Limits{Era: 1, Rate: rate}}),
	}
}

func TestOverloadSkipsPausedAndLimitedJobs(t *testing.T) {
	for name, c := range map[string]struct {
		settings *storagev1.TenantSettings
		min, max int
	}{
		"paused":  {&storagev1.TenantSettings{Paused: true}, 0, 0},
		"limited": {&storagev1.TenantSettings{Limits: &storagev1.Limits{Era: 1, Rate: &storagev1.Rate{Starts: 1, PerMs: 1000}}}, 4, 8},
	} {
		older := numbered(200, job{id: "older", tenant: "t0", queue: "q0", priority: 9, in: -time.Second})
		o := overload{settings: tenantWith(c.settings), shape: func(j *job, _ *rand.Rand) { j.tenant = "t1" }}
		n := o.slow().start(t, 8*slowCapacity, 0, 0, older...)
		n.workUntil(7 * time.Second)
		if got := n.startedByTenant; got["t0"] < c.min || got["t0"] > c.max || got["t1"] < 6*slowCapacity {
			t.Errorf("t0 is %s, and the starts in 7 s are %v", name, got)
		}
	}
}

// Class a has an old backlog of ready rows, and class b a newer one of timers.
func TestOverloadKeepsShares(t *testing.T) {
	testtier.Slow(t)
	strict := queueWith(&storagev1.QueueSettings{Shares: &storagev1.PriorityShares{Strict: true, FloorPercent: 5}})
	otherTenant := func(b *job) { b.tenant = "t1" }
	for name, c := range map[string]struct {
		overload
		change     func(b *job)
		percentOfB int
	}{
		"queues":                  {overload{queues: 2}, func(b *job) { b.queue = "q1" }, 50},
		"priorities":              {overload{}, func(b *job) { b.priority = 8 }, 100 * 50 / (50 + 15)},
		"higher strict priority":  {overload{settings: strict}, func(b *job) { b.priority = 6 }, 95},
		"lower strict priority":   {overload{settings: strict}, func(b *job) { b.priority = 4 }, 5},
		"tenants in four shards":  {overload{shards: 4}, otherTenant, 50},
		"tenants, full due set":   {overload{maxTimers: 500}, otherTenant, 50},
		"tenant weights":          {overload{settings: tenantWith(&storagev1.TenantSettings{Weight: 3})}, otherTenant, 25},
		"a tenant with many keys": {overload{}, func(b *job) { b.tenant, b.fairness = "t1", b.id }, 50},
		"keys":                    {overload{}, func(b *job) { b.fairness = "b" }, 50},
		"recurring jobs":          {overload{}, func(b *job) { b.tenant, b.recurs = "t1", true }, 50},
	} {
		t.Run(name, func(t *testing.T) {
			like := job{id: "a", tenant: "t0", queue: "q0", priority: 5}
			n := c.slow().start(t, 0, 0, 0, numbered(1400, like)...)
			n.idle(5 * time.Second)
			like.id = "b"
			jobs := numbered(1400, like)
			for i := range jobs {
				c.change(&jobs[i])
			}
			n.createNow(jobs...)
			n.work(160)
			for range 2 {
				clear(n.latenessByID)
				n.work(n.started + 480)
				started := map[byte]int{}
				for id := range n.latenessByID {
					started[id[0]]++
				}
				if got := 100 * started['b'] / len(n.latenessByID); got < c.percentOfB-3 || got > c.percentOfB+3 {
					t.Errorf("b got %d %% of the leases, want %d %%", got, c.percentOfB)
				}
			}
		})
	}
}

func TestOverloadDoesNotDelaySmallFlows(t *testing.T) {
	const in = 5 * time.Second
	small := []job{
		{id: "tenant", tenant: "small", queue: "q0", in: in},
		{id: "priority", tenant: "t0", queue: "q0", priority: 9, in: in},
		{id: "key", tenant: "t0", queue: "q0", fairness: "k", in: in},
	}
	for _, maxTimers := range []int{0, 1000} {
		n := overload{maxTimers: maxTimers}.slow().start(t, 1000, slowCapacity, 8, small...)
		n.workUntil(in)
		past := job{id: "past", tenant: "other", queue: "q0", in: -time.Second}
		n.createNow(past)
		n.workUntil(in + promptly)
		for _, j := range append(small, past) {
			if _, ok := n.latenessByID[j.id]; !ok {
				t.Errorf("MaxTimers %d: job %q has not started", maxTimers, j.id)
			}
		}
	}
}

// modelledNode.checkOrder checks each lease. Here every flow alternates between ready rows and timers.
func TestOverloadKeepsTheOrderOfAFlow(t *testing.T) {
	const rate, seconds = 2 * slowCapacity, 6
	n := overload{tenants: 3, maxTimers: 600}.slow().start(t, 0, rate, seconds)
	n.idle(time.Second)
	n.work(rate * seconds)
	if spilled := int(n.readyRows.Load()); spilled < 2*rate || spilled > n.started-rate {
		t.Errorf("%d of %d jobs became ready, want a mixture", spilled, n.started)
	}
}

// jittered returns jobs with the same nominal times, whose jitter is in an order unrelated to their ids.
func jittered(n int, every time.Duration, tenants int) []job {
	jobs := numbered(n, job{id: "j", queue: "q0", in: time.Second, every: every})
	for i, position := range rand.New(rand.NewPCG(1, 2)).Perm(n) {
		jobs[i].tenant, jobs[i].jitter = fmt.Sprint("t", i%tenants), every*time.Duration(position)/time.Duration(n)
	}
	return jobs
}

func TestOverloadStartsJitteredJobsInTheOrderInWhichTheyWereDue(t *testing.T) {
	const jobs, every, late = 300, 12 * time.Second, 30 * time.Second
	// The time passes in a single step, while claims are waiting.
	stall := func(n *modelledNode) {
		n.work(1)
		n.clock = n.clock.Add(late)
	}
	idle := func(n *modelledNode) { n.idle(late) }
	for name, c := range map[string]struct {
		overload
		fallBehind func(*modelledNode)
		hasRows    bool
	}{
		"in the due set":     {overload{}, stall, false},
		"as ready rows":      {overload{}, idle, true},
		"beyond the due set": {overload{maxTimers: 100}, func(n *modelledNode) { n.work(1); n.clock = n.clock.Add(every) }, true},
		"across a failover":  {overload{}, func(n *modelledNode) { idle(n); n.failOver(time.Second) }, true},
		"as rows of level 4": {overload{level: 4}, func(n *modelledNode) {
			idle(n)
			n.level = bound.MaxLevel
			n.failOver(time.Second)
			for n.applyNow(0, &storagev1.Command{Housekeep: &storagev1.Housekeep{Limit: 100}}).More {
				n.step(0)
			}
		}, true},
	} {
		t.Run(name, func(t *testing.T) {
			n := c.slow().start(t, 0, 0, 0, jittered(jobs, every, 2)...)
			c.fallBehind(n)
			n.work(3 * jobs) // this checks the order of each lease
			if hasRows := n.readyRows.Load() > jobs/4; hasRows != c.hasRows || n.maxLateness < every/2 {
				t.Errorf("%d jobs became ready rows, and the latest was %v late", n.readyRows.Load(), n.maxLateness)
			}
		})
	}
}

func TestAfterAnOutageNoJobIsMuchLaterThanTheOutage(t *testing.T) {
	const every, outage = 20 * time.Second, 10 * time.Second
	const jobs = slowCapacity / 3 * int(every/time.Second) // a recurring job takes more key writes
	for name, interrupt := range map[string]func(*modelledNode){
		"of the workers": func(n *modelledNode) { n.idle(outage) },
		"of the leader":  func(n *modelledNode) { n.failOver(outage) },
	} {
		n := overload{}.slow().start(t, 0, 0, 0, jittered(jobs, every, 10)...)
		n.idle(time.Second)
		began := n.clock
		interrupt(n)
		withRecovery := n.clock.Sub(began)
		n.workUntil(2 * every)
		if n.maxLateness < outage || n.maxLateness > withRecovery*5/4 || n.lateness > promptly {
			t.Errorf("after an outage %s of %v, the latest job was %v late, and the last %v", name, withRecovery, n.maxLateness, n.lateness)
		}
	}
}

func TestOverloadDoesNotDelayLeaseExpiries(t *testing.T) {
	const lease = 3 * time.Second
	n := overload{}.slow().start(t, 10*slowCapacity, 0, 0, job{id: "abandoned", tenant: "small", queue: "q0", in: -time.Second})
	n.request.LeaseMS, n.abandons = lease.Milliseconds(), "abandoned"
	n.workUntil(lease + time.Second + promptly) // the retry waits for a second
	if attempts, due := n.startedByTenant["small"], n.d.Deferred()[0]; attempts != 2 || due < 2*slowCapacity {
		t.Errorf("%d attempts with %d older jobs still due, want 2", attempts, due)
	}
}

func TestOverloadMissesNoJob(t *testing.T) {
	testtier.Slow(t)
	const jobs, late = 2400, (bound.MissedAfterMS + 10_000) * time.Millisecond
	work := func(n *modelledNode) { n.workUntil(late) }
	failOver := func(n *modelledNode) {
		work(n)
		n.failOver(time.Second)
	}
	// A leader of version 0.3.0 defers the jobs, and this one takes over.
	inherit := func(n *modelledNode) {
		for ; n.clock.Sub(n.began) < late; n.clock = n.clock.Add(5 * time.Second) {
			n.applyNow(0, &storagev1.Command{Advance: &storagev1.Advance{Defers: true}})
		}
		n.level = bound.BaseLevel
		n.failOver(time.Second)
	}
	for name, c := range map[string]struct {
		overload
		fallBehind func(*modelledNode)
	}{
		"one-shot jobs":               {overload{shape: skewTenants}, work},
		"recurring jobs":              {overload{recurs: true}, work},
		"beyond the due set":          {overload{maxTimers: 1500}, work},
		"failover":                    {overload{}, failOver},
		"failover beyond the due set": {overload{maxTimers: 1500}, failOver},
		"workers stop":                {overload{}, func(n *modelledNode) { work(n); n.idle(late) }},
		"deferral of version 0.3.0":   {overload{level: 3, maxTimers: 1000}, inherit},
	} {
		t.Run(name, func(t *testing.T) {
			o := c.slow()
			o.each, o.slowdown = 5, 30 // about 16 jobs a second
			n := o.start(t, 0, jobs/4, 4)
			c.fallBehind(n)
			if n.started > jobs/2 {
				t.Fatalf("%d jobs have started, which leaves too few overdue", n.started)
			}
			for len(n.latenessByID) < jobs { // work fails if a job is lost
				n.work(n.started + 1)
			}
			if missed := n.shards[0].machine.Meta().LateTotal; missed > 0 {
				t.Errorf("%d jobs count as missed", missed)
			}
		})
	}
}

func TestEveryWorkloadCatchesUpAtFourFifthsOfCapacity(t *testing.T) {
	testtier.Slow(t)
	outage := testtier.Size(6, 100)
	seconds := 6 * outage // five times would be ideal
	for name, o := range map[string]overload{
		"live, many classes": {isLive: true, tenants: 100, queues: 8},
		"four shards":        {shards: 4},
		"recurring jobs":     {recurs: true},
		"skewed tenants":     {shape: skewTenants},
		"skewed keys":        {shape: skewKeys},
		"priorities":         {shape: func(j *job, rng *rand.Rand) { j.priority = rng.Uint32N(10) }},
		"tenant weight":      {shape: skewTenants, settings: tenantWith(&storagev1.TenantSettings{Weight: 3})},
		"queue limit":        {shards: 2, settings: limitsOf(100_000)["queue concurrency"]},
		"tenant limit":       {shards: 2, settings: limitsOf(100_000)["tenant rate"]},
		"key limit":          {shape: skewKeys, settings: limitsOf(100_000)["key concurrency"]},
		"shed after":         {settings: queueWith(&storagev1.QueueSettings{ShedAfterMs: 600_000})},
	} {
		t.Run(name, func(t *testing.T) {
			rate := o.slow().fourFifths(t)
			n := o.slow().start(t, 0, rate, seconds+2)
			n.idle(time.Duration(outage) * time.Second)
			if n.workUntil(time.Duration(seconds) * time.Second); n.backlog(rate) > rate {
				t.Errorf("%d jobs are overdue, at %d a second", n.backlog(rate), rate)
			}
		})
	}
}

func TestAnUnreachedLimitWritesNoReadyRows(t *testing.T) {
	testtier.Slow(t)
	for load, c := range map[string]struct{ burst, rate, limit int }{
		"idle": {0, 5, 100_000}, "idle, low limit": {0, 5, 20}, "moderate": {0, 100, 400}, "saturated": {1000, 0, 100_000},
	} {
		for name, settings := range limitsOf(uint32(c.limit)) {
			t.Run(name+", "+load, func(t *testing.T) {
				const seconds = 3
				o := overloads["large worker, one class"]
				o.shards, o.settings, o.shape = 4, settings, func(j *job, rng *rand.Rand) { j.fairness = zipf(rng, 10) }
				n := o.start(t, c.burst, c.rate, seconds)
				n.d.SetBusy(c.burst > 0)
				if n.work(c.burst + c.rate*seconds); n.readyRows.Load() > 0 {
					t.Errorf("%d of %d jobs became ready", n.readyRows.Load(), n.started)
				}
			})
		}
	}
}

func TestTheLargestBacklogThatShrinks(t *testing.T) {
	testtier.Slow(t)
	const dueSet = 1000
	o := overload{maxTimers: dueSet}.slow()
	rate := o.fourFifths(t)
	for backlog, shrinks := range map[int]bool{2.6 * dueSet: true, 3 * dueSet: false} {
		outage := time.Duration(backlog) * time.Second / time.Duration(rate)
		n := o.start(t, 0, rate, 5*backlog/rate+2)
		n.idle(outage)
		if n.workUntil(5 * outage); n.backlog(rate) < backlog != shrinks {
			t.Errorf("a backlog of %d became %d, which contradicts dispatch.md", backlog, n.backlog(rate))
		}
	}
}

func TestANodeAtFourFifthsOfItsCapacityCatchesUp(t *testing.T) {
	testtier.Slow(t)
	const seconds = 14
	for name, o := range overloads {
		t.Run(name, func(t *testing.T) {
			capacity := o.start(t, 1500, 0, 0).work(1500)
			rate := capacity * 4 / 5
			n := o.start(t, 2*capacity, rate, seconds)
			if n.work(2*capacity + rate*(seconds-1)); n.lateness > 500*time.Millisecond {
				t.Errorf("after a burst, jobs are still %v late", n.lateness)
			}
			n = o.start(t, 0, rate, seconds)
			n.failOver(1500 * time.Millisecond)
			if n.work(rate * (seconds - 1)); n.lateness > 500*time.Millisecond {
				t.Errorf("after a failover, jobs are still %v late", n.lateness)
			}
		})
	}
}

func TestThroughputDoesNotFallAsAReadyBacklogGrows(t *testing.T) {
	testtier.Slow(t)
	for name, o := range overloads {
		rate := func(backlog int) int {
			n := o.start(t, backlog, 0, 0)
			began := n.clock.Add(10 * time.Second)
			n.failOver(10 * time.Second)
			n.work(backlog)
			return int(float64(backlog) / n.clock.Sub(began).Seconds())
		}
		if shallow, deep := rate(3000), rate(9000); deep < shallow*95/100 {
			t.Errorf("%s: %d jobs/s with a backlog of 3,000, but %d with 9,000", name, shallow, deep)
		}
	}
}
