//go:build !race

// These tests run on one goroutine, and would take minutes under the race detector. make test-race runs them without it.

package dispatch_test

import (
	"fmt"
	"math"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/internal/testtier"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// zipf returns one of n names, the first of which is the most frequent.
func zipf(rng *rand.Rand, n float64) string {
	return fmt.Sprint("t", int(math.Pow(n+1, rng.Float64()))-1)
}

func skewTenants(j *job, rng *rand.Rand) { j.tenant = zipf(rng, 100) }

// largeWorker returns the workload of a large worker with jobs that shape has changed.
func largeWorker(shape func(*job, *rand.Rand)) overload {
	o := overloads["large worker, one class"]
	o.shape = shape
	return o
}

// dominantTenant leaves the given share of the jobs to the first tenant.
func dominantTenant(percent int) func(*job, *rand.Rand) {
	return func(j *job, rng *rand.Rand) {
		if rng.IntN(100) >= percent {
			j.tenant = fmt.Sprint("small", rng.IntN(20))
		}
	}
}

func TestUnequalAndKeyedFlowsCatchUpAfterALongOutage(t *testing.T) {
	testtier.Slow(t)
	for name, shape := range map[string]func(*job, *rand.Rand){
		"skewed tenants": skewTenants,
		"skewed keys":    func(j *job, rng *rand.Rand) { j.fairness = zipf(rng, 100_000) },
		"equal keys":     func(j *job, rng *rand.Rand) { j.fairness = fmt.Sprint(rng.IntN(20)) },
		"rare keys":      func(j *job, rng *rand.Rand) { j.fairness = fmt.Sprint(rng.IntN(100_000)) },
		"rare keys, and a small tenant with one key": func(j *job, rng *rand.Rand) {
			if j.fairness = fmt.Sprint(rng.IntN(100_000)); rng.IntN(20) == 0 {
				j.tenant, j.fairness = "small", "only"
			}
		},
		"priorities":        func(j *job, rng *rand.Rand) { j.priority = 1 + rng.Uint32N(9) },
		"three priorities":  func(j *job, rng *rand.Rand) { j.priority = []uint32{2, 5, 5, 5, 8}[rng.IntN(5)] },
		"a tenant has 50 %": dominantTenant(50),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			const seconds = 110
			n, rate := largeWorker(shape).afterOutage(t, 80, seconds)
			n.catchUp(rate, seconds)
		})
	}
}

// catchUp runs the workers until no job is late, which must be before the steady jobs end.
func (n *modelledNode) catchUp(rate, seconds int) {
	for end := n.began.Add(time.Duration(seconds-2) * time.Second); n.clock.Before(end); {
		n.work(n.started + rate)
		s := n.d.Stats()
		q := s.Queues["q0"]
		n.t.Logf("%3.0f s: %d ready, %d due, %d bypassed, %d deferrals", n.clock.Sub(n.began).Seconds(), q.Ready, q.Due, s.Bypassed, s.Deferrals)
		if int(q.Ready)+q.Due < rate/2 {
			return
		}
	}
	n.t.Error("the node has not caught up")
}

func TestOneTenantsBurstIsWorkedOffBesideSkewedTenants(t *testing.T) {
	testtier.Slow(t)
	t.Parallel()
	o := largeWorker(skewTenants)
	capacity := o.start(t, 1500, 0, 0).work(1500)
	const seconds = 40
	n := o.start(t, 0, capacity*4/5, seconds, numbered(6*capacity, job{id: "burst", tenant: "large", queue: "q0"})...)
	n.catchUp(capacity*4/5, seconds)
}

// behindOldBacklog returns a node with the ready executions of the tenant "large", which has no timers to defer. The steady jobs begin now.
func behindOldBacklog(t *testing.T, shards, backlog, rate, seconds int, shape func(*job, *rand.Rand), more ...job) *modelledNode {
	const setup = 15 * time.Second
	o := largeWorker(func(j *job, rng *rand.Rand) {
		j.in = setup
		shape(j, rng)
	})
	o.shards = shards
	for i := range more {
		more[i].in += setup
	}
	n := o.start(t, 0, rate, seconds, append(more, numbered(backlog, job{id: "old", tenant: "large", queue: "q0", in: -30 * time.Second})...)...)
	n.idle(setup)
	n.began = n.clock
	return n
}

func TestAnOldBacklogShrinksWhileSteadyJobsBypassIt(t *testing.T) {
	testtier.Slow(t)
	t.Parallel()
	capacity := largeWorker(nil).start(t, 1500, 0, 0).work(1500)
	n := behindOldBacklog(t, 1, 7*capacity, capacity*4/5, 40, skewTenants)
	n.work(30 * capacity)
	if s := n.d.Stats(); int(s.Queues["q0"].Ready)+s.Queues["q0"].Due > 5*capacity || s.Deferrals > 0 {
		t.Errorf("after %d deferrals, the queue has %+v, from a backlog of %d", s.Deferrals, s.Queues["q0"], 7*capacity)
	}
}

// The steady tenant starts below its share, so that it bypasses the backlog, and then offers nine tenths of what the node can do.
func TestBypassingABacklogLeavesItMostOfItsFairShare(t *testing.T) {
	testtier.Slow(t)
	for name, keys := range map[string]int{"one key": 1, "ever new keys": 1e9} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			capacity := largeWorker(nil).start(t, 1500, 0, 0).work(1500)
			surge := numbered(22*capacity, job{id: "surge", tenant: "t0", queue: "q0"})
			for i := range surge {
				surge[i].in, surge[i].fairness = 2*time.Second+time.Duration(i)*time.Second/time.Duration(capacity*3/4), fmt.Sprint(i%keys)
			}
			n := behindOldBacklog(t, 1, 20*capacity, capacity/6, 30, func(*job, *rand.Rand) {}, surge...)
			n.work(7 * capacity)
			total, large := n.started, n.startedByTenant["large"]
			n.work(total + 8*capacity)
			if percent := 100 * (n.startedByTenant["large"] - large) / (n.started - total); percent < 35 || n.d.Stats().Bypassed == 0 {
				t.Errorf("the tenant with the backlog got %d %% of the leases, and %d bypassed it", percent, n.d.Stats().Bypassed)
			}
		})
	}
}

func TestRareKeysAreNotDeferredBehindOneKeysBacklog(t *testing.T) {
	testtier.Slow(t)
	o := largeWorker(func(j *job, rng *rand.Rand) { j.fairness = fmt.Sprint(rng.IntN(100_000)) })
	probe := job{id: "probe", tenant: "t0", queue: "q0", fairness: "rare", in: 2 * longOutage}
	n, rate := o.afterOutage(t, 10, 25, append(numbered(20_000, job{id: "flood", tenant: "t0", queue: "q0", fairness: "large"}), probe)...)
	n.work(rate * 130)
	if late, ok := n.latenessByID["probe"]; !ok || late > 1500*time.Millisecond {
		t.Errorf("started %t, %v late", ok, late)
	}
}

func TestATenantIsNotDeferredForALargerOneWithManyKeys(t *testing.T) {
	testtier.Slow(t)
	n, rate := largeWorker(func(j *job, rng *rand.Rand) {
		if rng.IntN(10) > 0 {
			j.tenant, j.fairness = "large", fmt.Sprint(rng.IntN(100))
		}
	}).afterOutage(t, 80, 20)
	if n.work(rate * 6); n.latenessByTenant["t0"] > 1500*time.Millisecond {
		t.Errorf("the smaller tenant is %v late", n.latenessByTenant["t0"])
	}
}

// surgeAt returns more jobs than the node can run, for three seconds from the given time.
func surgeAt(at time.Duration, like job) []job {
	const perSecond = 1500
	jobs := numbered(3*perSecond, like)
	for i := range jobs {
		jobs[i].in = at + time.Duration(i)*time.Second/perSecond
	}
	return jobs
}

// lowestShare returns the lowest percentage that the tenant "large" gets of 400 consecutive leases in the next five seconds.
func (n *modelledNode) lowestShare() int {
	lowest := 100
	for end := n.clock.Add(5 * time.Second); n.clock.Before(end); {
		total, large := n.started, n.startedByTenant["large"]
		n.work(total + 400)
		lowest = min(lowest, 100*(n.startedByTenant["large"]-large)/(n.started-total))
	}
	return lowest
}

func TestABacklogKeepsAnEighthOfEachClaimAcrossShards(t *testing.T) {
	testtier.Slow(t)
	for name, limit := range map[string]struct{ leases, bytes int }{"by count": {100, 0}, "by size": {1000, 64 << 10}} {
		n := behindOldBacklog(t, 4, 12_000, 100, 6, func(*job, *rand.Rand) {}, surgeAt(2*time.Second, job{id: "surge", tenant: "t0", queue: "q0"})...)
		n.request.Max, n.request.MaxBytes = limit.leases, limit.bytes
		if percent := n.lowestShare(); percent < 6 || n.d.Stats().Bypassed == 0 { // two tenants may share the eighth
			t.Errorf("limited %s: the backlog's share fell to %d %%, and %d leases bypassed it", name, percent, n.d.Stats().Bypassed)
		}
	}
}

func TestALowerStrictPriorityDoesNotBypassABacklog(t *testing.T) {
	testtier.Slow(t)
	jobs := numbered(12_000, job{id: "urgent", tenant: "large", queue: "q0", priority: 9, in: -45 * time.Second})
	n := behindOldBacklog(t, 1, 0, 0, 0, nil, append(jobs, surgeAt(2*time.Second, job{id: "surge", tenant: "t0", queue: "q0"})...)...)
	strict := &storagev1.QueueSettings{Name: "q0", Version: 1, Shares: &storagev1.PriorityShares{Strict: true, FloorPercent: 2}}
	n.Propose(0, &storagev1.Command{PutQueue: strict}, func(fsm.Result, error) {})
	if percent := n.lowestShare(); percent < 95 {
		t.Errorf("the share of the higher priority fell to %d %%", percent)
	}
}

func TestATenantWithOneKeyKeepsItsShareBesideOneWithThousands(t *testing.T) {
	testtier.Slow(t)
	keyed := numbered(8000, job{id: "keyed", tenant: "t0", queue: "q0", in: -20 * time.Second})
	for i := range keyed {
		keyed[i].fairness = fmt.Sprint(i)
	}
	n := behindOldBacklog(t, 1, 8000, 0, 0, nil, keyed...)
	n.work(400)
	if percent := n.lowestShare(); percent < 45 {
		t.Errorf("its share fell to %d %%", percent)
	}
}
