package dispatch

import (
	"fmt"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm"
)

func flowOfKey(tenant, key string) fsm.TimerFlow {
	return fsm.TimerFlow{Queue: "q", Tenant: tenant, FairnessKey: key}
}

// scanOfKeys returns a scan with equal keys of the tenant "large", and n timers of another flow.
func scanOfKeys(keys, each int, other fsm.TimerFlow, n int) timerScan {
	s := timerScan{counts: map[fsm.TimerFlow]int{other: n}, total: keys*each + n}
	for i := range keys {
		s.counts[flowOfKey("large", fmt.Sprint(i))] = each
	}
	return s
}

func TestATenantIsNotDeferredWithTheKeysOfALargerOne(t *testing.T) {
	small := flowOfKey("small", "")
	for keys, want := range map[int]bool{deferredSpread: true, deferredSpread + 1: false} {
		flows := new(shard).chooseFlows(scanOfKeys(keys, 100, small, 100).poolIf(false))
		if flows.contains(small) != want || !flows.contains(flowOfKey("large", "0")) {
			t.Errorf("with %d keys, the deferred flows are %v", keys, flows.timers)
		}
	}
}

func TestOnlyADeferredKeyCanOutgrowItsPool(t *testing.T) {
	frequent, undeferred := flowOfKey("large", "frequent"), flowOfKey("small", "only")
	flows := new(shard).chooseFlows(scanOfKeys(1000, 1, undeferred, 100).poolIf(true))
	for name, c := range map[string]struct {
		sweep timerScan
		want  bool
	}{
		"most of a short sweep":  {scanOfKeys(10, 1, frequent, 40), true},
		"little of a long sweep": {scanOfKeys(1000, 1, frequent, 40), false},
		"too few to judge":       {scanOfKeys(1, 1, frequent, minFrequentTimers), false},
		"many in a long sweep":   {scanOfKeys(1000, 1, frequent, 2*rareKeyTimers+1), true},
		"not deferred":           {scanOfKeys(10, 1, undeferred, 100), false},
	} {
		if got := flows.outgrowsPool(c.sweep); got != c.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}

func TestATenantsSizeIncludesItsKeysThatAreNotDeferred(t *testing.T) {
	small, largest := flowOfKey("small", ""), flowOfKey("large", "largest")
	s := scanOfKeys(100, 200, small, 1000)
	s.counts[largest], s.total = 1000, s.total+1000
	if flows := new(shard).chooseFlows(s.poolIf(false)); flows.contains(small) || !flows.contains(largest) {
		t.Errorf("the deferred flows are %v", flows.timers)
	}
}

func TestALowerStrictPriorityPassesDeferredJobsOnlyWithinItsFloor(t *testing.T) {
	sh := &shard{settings: settings{shares: map[string]Shares{"q": {Strict: true, FloorEvery: 50}}}}
	for lower, want := range map[int]bool{20: true, 21: false} {
		s := scanOfKeys(1, lower, fsm.TimerFlow{Queue: "q", Tenant: "large", Priority: 9}, 1000-lower)
		flows := sh.chooseFlows(s.poolIf(false))
		flows.countUnfair(sh, s.poolIf(false))
		if got := flows.areSimilar(sh); got != want {
			t.Errorf("with %d of 1,000 timers at the lower priority, the deferral continues: %t", lower, got)
		}
	}
}

func TestOnlyFlowsOfAboutEqualSizeAreDeferredForLong(t *testing.T) {
	tenant, queue := flowOfKey("other", ""), fsm.TimerFlow{Queue: "other", Tenant: "large"}
	for name, c := range map[string]struct {
		keys, each int
		other      fsm.TimerFlow
		timers     int
		want       bool
	}{
		"a fifth smaller":          {1, 10_000, tenant, 8000, true},
		"a third smaller":          {1, 10_000, tenant, 6700, false},
		"too few timers to judge":  {1, 50, tenant, 25, true},
		"a tenant with fewer keys": {2, 10_000, tenant, 10_000, false},
		"a queue with fewer keys":  {2, 10_000, queue, 10_000, false},
	} {
		flows := new(shard).chooseFlows(scanOfKeys(c.keys, c.each, c.other, c.timers).poolIf(false))
		if flows.keepLargest(); flows.contains(c.other) != c.want || !flows.contains(flowOfKey("large", "0")) {
			t.Errorf("%s: the deferred flows are %v", name, flows.timers)
		}
	}
}
