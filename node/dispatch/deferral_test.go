package dispatch_test

import (
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/internal/testtier"
)

// longOutage is beyond the bound of congestion, so that all its jobs become ready.
const longOutage = 8 * time.Second

// afterOutage returns a node whose steady jobs have had no worker for longOutage, and their rate. percent is that of its capacity.
func (o overload) afterOutage(t *testing.T, percent, seconds int, more ...job) (n *modelledNode, rate int) {
	rate = o.start(t, 1500, 0, 0).work(1500) * percent / 100
	n = o.start(t, 0, rate, seconds, more...)
	n.idle(longOutage)
	return n, rate
}

// idle runs the node without workers.
func (n *modelledNode) idle(d time.Duration) {
	for end := n.clock.Add(d); n.clock.Before(end); n.clock = n.clock.Add(100 * time.Millisecond) {
		n.step(0)
	}
}

func TestANodeAtFourFifthsOfItsCapacityCatchesUpAfterALongOutage(t *testing.T) {
	testtier.Slow(t)
	const seconds = 55
	for _, name := range []string{"large worker, one class", "large worker, many classes"} {
		n, rate := overloads[name].afterOutage(t, 80, seconds)
		if n.work(rate * (seconds - 1)); n.lateness > 500*time.Millisecond {
			t.Errorf("%s: jobs are still %v late", name, n.lateness)
		}
	}
}

func TestADeferralDoesNotDelayOtherFlows(t *testing.T) {
	testtier.Slow(t)
	const in = longOutage + 4*time.Second
	others := []job{
		{id: "tenant", tenant: "small", queue: "q0", in: in},
		{id: "priority", tenant: "t0", queue: "q0", priority: 9, in: in},
		{id: "key", tenant: "t0", queue: "q0", fairness: "k", in: in},
	}
	n, rate := overloads["large worker, one class"].afterOutage(t, 80, 25, others...)
	n.work(rate * 10)
	s := n.d.Stats()
	if q := s.Queues["q0"]; s.Deferrals != 1 || q.Due < 3*rate || q.Ready < int64(q.Due) || len(n.d.Behind(2*time.Second)) > 0 {
		t.Errorf("%d deferrals; the queue has %+v; behind: %v", s.Deferrals, q, n.d.Behind(0))
	}
	for _, j := range others {
		if late, ok := n.latenessByID[j.id]; !ok || late > 1500*time.Millisecond {
			t.Errorf("%s: started %t, %v late", j.id, ok, late)
		}
	}
}

func TestADeferralDoesNotDelayTheExpiryOfALease(t *testing.T) {
	testtier.Slow(t)
	n, rate := overloads["large worker, one class"].afterOutage(t, 80, 25, job{id: "abandoned", tenant: "small", queue: "q0"})
	n.request.LeaseMS, n.abandons = 4000, "abandoned"
	n.work(rate * 9)
	if n.d.Stats().Deferrals != 1 || n.latenessByID["abandoned"] < longOutage+4*time.Second {
		t.Errorf("%d deferrals, and the job last started after %v", n.d.Stats().Deferrals, n.latenessByID["abandoned"])
	}
}

func TestAFlowIsNotDeferredBehindAnotherTenantsBacklog(t *testing.T) {
	testtier.Slow(t)
	n, rate := overloads["large worker, one class"].afterOutage(t, 10, 25, numbered(15_000, job{id: "flood", tenant: "large", queue: "q0"})...)
	n.work(rate * 120)
	if late := n.latenessByTenant["t0"]; late > time.Second {
		t.Errorf("the small tenant is %v late", late)
	}
}

func TestAFlowWaitsBehindAYoungBacklogOnlyWithinTheBoundOfCongestion(t *testing.T) {
	testtier.Slow(t)
	n := overloads["large worker, one class"].start(t, 0, 50, 25, numbered(20_000, job{id: "flood", tenant: "large", queue: "q0"})...)
	n.failOver(0)
	n.idle(time.Second)
	n.work(15_000)
	for id, late := range n.latenessByID {
		if !strings.HasPrefix(id, "flood") && late > 7*time.Second {
			t.Fatalf("job %s of the small tenant was %v late", id, late)
		}
	}
	if late := n.latenessByTenant["t0"]; late > time.Second || n.d.Stats().Deferrals == 0 {
		t.Errorf("after %d deferrals, the small tenant is %v late", n.d.Stats().Deferrals, late)
	}
}

func TestDeferredJobsDoNotCountAsMissed(t *testing.T) {
	testtier.Slow(t)
	o := overloads["large worker, one class"]
	for _, o.recurs = range []bool{false, true} {
		n := o.start(t, 30_000, 0, 0)
		n.request.Max = 50
		for began := n.clock; n.clock.Sub(began) < fsm.MissedAfterMS*time.Millisecond+5*time.Second; n.clock = n.clock.Add(200 * time.Millisecond) {
			n.work(n.started + 1)
		}
		if s, missed := n.d.Stats(), n.shards[0].machine.Meta().LateTotal; s.Deferrals == 0 || s.Queues["q0"].Due == 0 || missed > 0 {
			t.Errorf("recurring: %t: %d deferrals, %d timers are due, and %d were missed", o.recurs, s.Deferrals, s.Queues["q0"].Due, missed)
		}
	}
}

func TestRecurringJobsCatchUpAfterALongOutage(t *testing.T) {
	testtier.Slow(t)
	const seconds = 55
	o := overloads["large worker, many classes"]
	o.recurs = true
	n, rate := o.afterOutage(t, 80, seconds)
	if n.work(rate * (seconds - 1)); n.lateness > 500*time.Millisecond || n.d.Stats().Deferrals == 0 {
		t.Errorf("after %d deferrals, jobs are still %v late", n.d.Stats().Deferrals, n.lateness)
	}
}

func TestAJobThatIsCreatedInThePastFiresAheadOfDeferredJobs(t *testing.T) {
	testtier.Slow(t)
	n, rate := overloads["large worker, one class"].afterOutage(t, 80, 25)
	n.work(rate * 6)
	n.createNow(job{id: "past", tenant: "small", queue: "q0", in: -2 * time.Second})
	if behind := n.d.Behind(2 * time.Second); len(behind) > 0 {
		t.Errorf("the deferral counts as a firing lag of %v", behind)
	}
	n.work(rate * 8)
	if _, ok := n.latenessByID["past"]; !ok || n.d.Stats().Deferrals != 1 || n.d.Stats().Queues["q0"].Due < 3*rate {
		t.Errorf("started: %t, after %d deferrals", ok, n.d.Stats().Deferrals)
	}
}
