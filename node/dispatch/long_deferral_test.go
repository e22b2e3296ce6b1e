//go:build !race

package dispatch_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/internal/testtier"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// deepOutage is long enough for the jobs that are deferred after it to be over a minute late.
const deepOutage = 100 * time.Second

// afterDeepOutage returns a slow node at 80 % of its capacity whose steady jobs have had no worker for deepOutage, and their rate.
func (o overload) afterDeepOutage(t *testing.T, seconds int, more ...job) (n *modelledNode, rate int) {
	o.slowdown, o.each, o.congestedLeases = 3, 40, 15
	rate = o.start(t, 600, 0, 0).work(600) * 4 / 5
	n = o.start(t, 0, rate, seconds, more...)
	n.idle(deepOutage)
	return n, rate
}

func twoTenants(percent int) func(*job, *rand.Rand) {
	return func(j *job, rng *rand.Rand) {
		if rng.IntN(100) >= percent {
			j.tenant = "t1"
		}
	}
}

func TestANodeAtFourFifthsOfItsCapacityCatchesUpWithADeepBacklog(t *testing.T) {
	testtier.Slow(t)
	recurring, sharded := largeWorker(nil), largeWorker(nil)
	recurring.recurs, sharded.shards = true, 4
	live := func(o overload) overload {
		o.isLive = true
		return o
	}
	cases := map[string]overload{
		"live, many classes": live(overloads["large worker, many classes"]), "recurring": recurring, "four shards": sharded, "skewed tenants": largeWorker(skewTenants),
	}
	maps.Copy(cases, testtier.Size(nil, map[string]overload{
		"live, one class": live(largeWorker(nil)),
		"live, skewed":    live(largeWorker(skewTenants)),
		"one class":       largeWorker(nil),
		"many classes":    overloads["large worker, many classes"],
		"54 and 46 %":     largeWorker(twoTenants(54)),
		"65 and 35 %":     largeWorker(twoTenants(65)),
		"equal keys":      largeWorker(func(j *job, rng *rand.Rand) { j.fairness = fmt.Sprint(rng.IntN(20)) }),
		"rare keys":       largeWorker(func(j *job, rng *rand.Rand) { j.fairness = fmt.Sprint(rng.IntN(100_000)) }),
		"priorities":      largeWorker(func(j *job, rng *rand.Rand) { j.priority = []uint32{2, 5, 5, 5, 8}[rng.IntN(5)] }),
	}))
	for name, o := range cases {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			const seconds = 800
			n, rate := o.afterDeepOutage(t, seconds)
			n.catchUp(rate, seconds)
			n.expectNoneMissed()
		})
	}
}

func (n *modelledNode) expectNoneMissed() {
	for _, sh := range n.shards {
		if missed := sh.machine.Meta().LateTotal; missed > 0 {
			n.t.Errorf("%d jobs of shard %d count as missed", missed, sh.id)
		}
	}
}

// workUntil runs the workers until the given time after the start.
func (n *modelledNode) workUntil(at time.Duration) {
	for n.clock.Sub(n.began) < at {
		n.work(n.started + 1)
	}
}

func TestADeepDeferralHidesNoOtherJobWhenItIsInterrupted(t *testing.T) {
	testtier.Slow(t)
	const at = 2 * deepOutage
	setQuota := func(n *modelledNode) {
		tenant := &storagev1.TenantSettings{Name: "t0", Version: 1, Quota: &storagev1.Quota{MaxReadyExecutions: 1000}}
		n.Propose(0, &storagev1.Command{PutTenant: tenant}, func(fsm.Result, error) {})
		n.step(0)
	}
	for name, c := range map[string]struct {
		interrupt func(*modelledNode)
		continues bool
	}{
		"a failover":              {func(n *modelledNode) { n.failOver(time.Second) }, true},
		"workers stop for a bit":  {func(n *modelledNode) { n.idle(5 * time.Second) }, true},
		"the tenant gets a quota": {setQuota, false},
		"a quota and a failover": {func(n *modelledNode) {
			setQuota(n)
			n.failOver(0)
		}, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n, rate := largeWorker(nil).afterDeepOutage(t, 300, job{id: "probe", tenant: "small", queue: "q0", in: at + 6*time.Second})
			n.workUntil(at)
			if age := n.clock.Sub(time.UnixMilli(n.d.OldestWaiting()[0])); age < time.Minute || age > deepOutage || int(n.d.Deferred()[0]) < 60*rate {
				t.Fatalf("%v jobs are deferred, for up to %v", n.d.Deferred(), age)
			}
			c.interrupt(n)
			n.workUntil(at + 80*time.Second)
			if late, ok := n.latenessByID["probe"]; !ok || late > 8*time.Second {
				t.Errorf("the other tenant's job started: %t, %v late", ok, late)
			}
			if isDeferred := int(n.d.Deferred()[0]) > 30*rate; isDeferred != c.continues {
				t.Errorf("%v jobs are deferred", n.d.Deferred())
			}
			n.expectNoneMissed()
		})
	}
}

func TestTenantsGetTheirSharesInALastingOverload(t *testing.T) {
	testtier.Slow(t)
	// All figures are percentages: the load of the node's capacity, and the larger tenant's part of the jobs and of the leases.
	for name, c := range map[string]struct{ load, jobs, minLeases, maxLeases int }{
		"one exceeds its share": {130, 78, 60, 73},
		"both do":               {170, 60, 45, 55},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			o := largeWorker(twoTenants(c.jobs))
			o.slowdown, o.each, o.congestedLeases = 3, 40, 15
			n := o.start(t, 0, o.start(t, 600, 0, 0).work(600)*c.load/100, 400)
			n.workUntil(390 * time.Second)
			if percent := 100 * n.startedByTenant["t0"] / n.started; percent < c.minLeases || percent > c.maxLeases || n.d.Stats().Deferrals == 0 {
				t.Errorf("after %d deferrals, the larger tenant has got %d %% of the leases", n.d.Stats().Deferrals, percent)
			}
			n.expectNoneMissed()
		})
	}
}

func TestATenantThatFiresAheadDoesNotKeepMoreThanItsShare(t *testing.T) {
	testtier.Slow(t)
	t.Parallel()
	steady := numbered(30_000, job{id: "steady", tenant: "t1", queue: "q0"})
	for i := range steady {
		steady[i].in = 2*deepOutage + time.Duration(i)*4500*time.Microsecond // two thirds of the capacity
	}
	n, _ := largeWorker(nil).afterDeepOutage(t, 340, steady...)
	n.workUntil(2*deepOutage + 40*time.Second)
	total, deferred := n.started, n.startedByTenant["t0"]
	n.workUntil(2*deepOutage + 130*time.Second)
	if percent := 100 * (n.startedByTenant["t0"] - deferred) / (n.started - total); percent < 45 {
		t.Errorf("the deferred tenant gets %d %% of the leases", percent)
	}
}

func TestDeferredFlowsKeepAShareWhileASmallerBacklogDrains(t *testing.T) {
	testtier.Slow(t)
	t.Parallel()
	n, _ := largeWorker(twoTenants(62)).afterDeepOutage(t, 400)
	for at := deepOutage + 10*time.Second; at < 390*time.Second; at += 3 * time.Second {
		total, large := n.started, n.startedByTenant["t0"]
		n.workUntil(at)
		if percent := 100 * (n.startedByTenant["t0"] - large) / (n.started - total); percent < 15 || n.d.Stats().Deferrals != 1 {
			t.Fatalf("at %v, after %d deferrals, the larger tenant gets %d %% of the leases", at, n.d.Stats().Deferrals, percent)
		}
	}
}

func TestAJobInThePastIsFoundAmongTooManyToReadOneByOne(t *testing.T) {
	testtier.Slow(t)
	for name, c := range map[string]struct {
		jobs  int
		apart time.Duration
	}{"many times": {5000, time.Millisecond}, "one time": {33_000, 0}} {
		n, _ := largeWorker(nil).afterDeepOutage(t, 250)
		n.workUntil(2 * deepOutage)
		jobs := numbered(c.jobs, job{id: "past", tenant: "t0", queue: "q0"})
		for i := range jobs {
			jobs[i].in = time.Duration(i)*c.apart - 20*time.Second
		}
		n.createNow(append(jobs, job{id: "probe", tenant: "small", queue: "q0", in: -10 * time.Second})...)
		n.workUntil(2*deepOutage + 10*time.Second)
		if _, ok := n.latenessByID["probe"]; !ok {
			t.Errorf("%s: the job has not started", name)
		}
	}
}

func TestTheLargestFlowIsNotStarvedWhenSmallOnesFillTheNode(t *testing.T) {
	testtier.Slow(t)
	t.Parallel()
	surge := numbered(40_000, job{id: "surge", queue: "q0"})
	for i := range surge {
		surge[i].tenant, surge[i].in = fmt.Sprint("small", i%5), 2*deepOutage+time.Duration(i)*2*time.Millisecond
	}
	n, _ := largeWorker(nil).afterDeepOutage(t, 300, surge...)
	n.workUntil(2*deepOutage + 10*time.Second)
	total, large := n.started, n.startedByTenant["t0"]
	n.workUntil(2*deepOutage + 70*time.Second)
	if percent := 100 * (n.startedByTenant["t0"] - large) / (n.started - total); percent < 10 {
		t.Errorf("the largest of six tenants gets %d %% of the leases", percent)
	}
}

func TestTriggeredRunsDoNotStarveTheDeferredJobsOfTheirFlow(t *testing.T) {
	testtier.Slow(t)
	t.Parallel()
	n, _ := largeWorker(nil).afterDeepOutage(t, 300, job{id: "triggered", tenant: "t0", queue: "q0", in: time.Hour, recurs: true})
	n.workUntil(deepOutage + 30*time.Second)
	var jobsBefore int
	for runs := 0; n.clock.Sub(n.began) < 290*time.Second; n.work(n.started + 1) {
		for ready := n.shards[0].machine.Meta().Ready; ready < 500; ready++ {
			runs++
			trigger := &storagev1.TriggerJob{Tenant: "t0", JobId: "triggered", Discriminator: fmt.Sprint(runs), Hash: []byte{1}}
			n.Propose(0, &storagev1.Command{TriggerJob: trigger}, func(r fsm.Result, _ error) {
				if r.Refusal != nil {
					t.Fatal(r.Refusal)
				}
			})
		}
		if n.clock.Sub(n.began) < 230*time.Second {
			jobsBefore = len(n.latenessByID)
		}
	}
	if jobs := len(n.latenessByID) - jobsBefore; jobs < 1000 {
		t.Errorf("%d scheduled jobs started in the last minute", jobs)
	}
}
