package dispatch

import (
	"math"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
)

const (
	// deferredSpread is how many times as large as another a flow may be when both are deferred. The deferral ends at twice that.
	deferredSpread = 4
	// prioritySpread replaces deferredSpread in the choice of a flow with another priority.
	prioritySpread = 2
	// At most one timer in unfairShare may fire ahead when fair queueing might have made it wait.
	unfairShare = 8
	// A fairness key is rare if a survey finds at most rareKeyTimers of its timers, which is too few to compare sizes. If all keys of the
	// deferred flows are rare, each tenant's keys count as one flow with the key pooledKeys. That ends when a key has twice as many timers
	// in a sweep, or more than minFrequentTimers and one in unfairShare.
	rareKeyTimers     = 32
	minFrequentTimers = 8
	pooledKeys        = "\x00"
)

// deferredFlows is the set of flows that a deferral applies to, with the counts that show whether that is still fair.
type deferredFlows struct {
	// timers counts the timers seen of each flow. priority is that of the one that is furthest above its share.
	timers   map[fsm.TimerFlow]int
	priority uint32
	// queues and tenants hold the queues of the flows, and the flows without their fairness keys.
	queues  map[string]bool
	tenants map[fsm.TimerFlow]bool
	// total counts all timers seen, and unfair those that fire ahead although fair queueing might have made them wait.
	total, unfair int
	// pools has the number of keys that the survey found in each pooled flow. hasFrequentKey means that one has outgrown its pool.
	pools          map[fsm.TimerFlow]int
	hasFrequentKey bool
}

// chooseFlows returns, of the large flows in a survey, the one that is furthest above its fair share and those that resemble it. The
// caller must hold the lock.
func (sh *shard) chooseFlows(s pooledScan) *deferredFlows {
	chosen := &deferredFlows{timers: map[fsm.TimerFlow]int{}, queues: map[string]bool{}, tenants: map[fsm.TimerFlow]bool{}, pools: s.pools}
	most, largest := 0, 0.0
	for _, n := range s.counts {
		most = max(most, n)
	}
	for f, n := range s.counts {
		if size := flowSize(f, n); n*deferredSpread >= most && (size > largest || size == largest && f.Priority < chosen.priority) {
			largest, chosen.priority = size, f.Priority
		}
	}
	byTenant, largestTenant := s.byTenant(), map[uint32]int{}
	for f, n := range s.counts {
		size := flowSize(f, n)
		isSimilar := size*deferredSpread >= largest
		if f.Priority != chosen.priority {
			_, hasOwnShares := sh.settings.shares[f.Queue]
			isSimilar = !hasOwnShares && size*prioritySpread >= largest && size <= largest
		}
		if isSimilar && sh.mayDefer(f) {
			chosen.timers[f] = 0
			largestTenant[f.Priority] = max(largestTenant[f.Priority], byTenant[withoutKey(f)])
		}
	}
	for f := range chosen.timers { // fair queueing compares the tenants of a priority before their keys
		if byTenant[withoutKey(f)]*deferredSpread < largestTenant[f.Priority] {
			delete(chosen.timers, f)
		} else {
			chosen.queues[f.Queue], chosen.tenants[withoutKey(f)] = true, true
		}
	}
	chosen.add(sh, s)
	return chosen
}

// flowSize divides a number of timers by the default weight of their priority. Fair queueing empties flows of one size at the same time.
func flowSize(f fsm.TimerFlow, timers int) float64 {
	return float64(timers) / float64(DefaultShares().Weights[min(f.Priority, priorities-1)])
}

// mayDefer reports whether no setting orders, limits or measures the flow's ready executions. The caller must hold the lock.
func (sh *shard) mayDefer(f fsm.TimerFlow) bool {
	s := &sh.settings
	return s.weights[f.Tenant] == 0 && !s.pausedTenants[f.Tenant] && !s.pausedQueues[f.Queue] && !s.shedding[f.Queue] &&
		sh.limitsOf(queueLimit(f.Queue)) == nil && sh.limitsOf(tenantLimit(f.Tenant)) == nil
}

func (fs *deferredFlows) isPooled() bool { return len(fs.pools) > 0 }

func (fs *deferredFlows) contains(f fsm.TimerFlow) bool {
	if fs.isPooled() && f.FairnessKey != "" {
		f.FairnessKey = pooledKeys
	}
	_, ok := fs.timers[f]
	return ok
}

// largestKey returns the most timers that one fairness key of the flows has in a scan.
func (fs *deferredFlows) largestKey(s timerScan) (most int) {
	for f, n := range s.counts {
		if f.FairnessKey != "" && n > most && fs.contains(f) {
			most = n
		}
	}
	return most
}

// outgrowsPool reports whether a pooled key is frequent in a sweep.
func (fs *deferredFlows) outgrowsPool(s timerScan) bool {
	return fs.isPooled() && fs.largestKey(s) > min(2*rareKeyTimers, max(minFrequentTimers, s.total/unfairShare))
}

// add counts the timers of a scan. The caller must hold the lock.
func (fs *deferredFlows) add(sh *shard, s pooledScan) {
	fs.total, fs.unfair = fs.total+s.total, fs.unfair+s.total
	// Fair queueing serves a flow at once if it is smaller than a deferred one. After a burst, a scan has no deferred timers to compare
	// with, so a quarter of the scan counts as small too.
	small := flowSize(fsm.TimerFlow{Priority: fs.priority}, s.total/deferredSpread)
	byTenant := s.byTenant()
	for f, n := range s.counts {
		if fs.contains(f) {
			fs.timers[f] += n
			fs.unfair, small = fs.unfair-n, max(small, flowSize(f, n))
		}
	}
	for f, n := range s.counts {
		size := flowSize(f, n)
		if !fs.tenants[withoutKey(f)] { // tenants compete as a whole
			size = flowSize(f, byTenant[withoutKey(f)])
		}
		if !fs.contains(f) && f.Priority >= fs.priority && size <= small && sh.mayDefer(f) {
			fs.unfair -= n
		}
		if shares := sh.settings.shares[f.Queue]; shares.Strict && f.Priority < fs.priority && fs.queues[f.Queue] {
			fs.unfair += n * max(0, int(shares.FloorEvery)-unfairShare) / unfairShare // it may pass only within its floor
		}
	}
}

// byTenant returns the counts of the flows without their fairness keys.
func (s timerScan) byTenant() map[fsm.TimerFlow]int {
	counts := map[fsm.TimerFlow]int{}
	for f, n := range s.counts {
		counts[withoutKey(f)] += n
	}
	return counts
}

func withoutKey(f fsm.TimerFlow) fsm.TimerFlow {
	f.FairnessKey = ""
	return f
}

// areSimilar reports whether deferring the flows is still close to fair order. The caller must hold the lock.
func (fs *deferredFlows) areSimilar(sh *shard) bool {
	smallest, largest := math.Inf(1), 0.0
	for f, n := range fs.timers {
		if !sh.mayDefer(f) {
			return false
		}
		smallest, largest = min(smallest, flowSize(f, n)), max(largest, flowSize(f, n))
	}
	return len(fs.timers) > 0 && largest <= 2*deferredSpread*smallest && !fs.hasFrequentKey && fs.unfair*unfairShare <= fs.total
}

// waitForOthers reports whether a flow has no ready executions from before ownMS, and would wait behind a backlog from before oldMS.
// One in another queue counts if that has been congested since the given time, because it may have the same workers.
// The caller must hold the lock.
func (fs *deferredFlows) waitForOthers(sh *shard, ownMS, oldMS int64, congestedSince time.Time) bool {
	isBlocked := false
	for name, sq := range sh.queues {
		isBlocked = isBlocked || (fs.queues[name] || sq.queue.congestedUntil.After(congestedSince)) && sq.blocksDelay(oldMS)
	}
	for f := range fs.timers {
		if isBlocked && !fs.hasReady(sh.queues[f.Queue], f, ownMS) {
			return true
		}
	}
	return false
}

// hasReady reports whether a flow has ready executions from before oldMS. A pool must have them for a quarter of its keys. sq may
// be nil. The caller must hold the lock.
func (fs *deferredFlows) hasReady(sq *shardQueue, f fsm.TimerFlow, oldMS int64) bool {
	rank := rankOf(f.Priority)
	if sq == nil || sq.levels[rank] == nil {
		return false
	}
	if f.FairnessKey != pooledKeys {
		own := sq.flow(rank, f.Tenant, f.FairnessKey)
		return own != nil && (len(own.items) == 0 || own.oldest().dueMS() <= oldMS)
	}
	t := sq.levels[rank].tenants[f.Tenant]
	return t != nil && (t.unloaded.some || t.flows*deferredSpread >= fs.pools[f] && t.isOld(oldMS))
}

// pooledScan is a timerScan in which fairness keys may have been pooled. pools then has the number of keys in each pool.
type pooledScan struct {
	timerScan
	pools map[fsm.TimerFlow]int
}

// poolIf merges the fairness keys of each tenant if isPooled is set.
func (s timerScan) poolIf(isPooled bool) pooledScan {
	p := pooledScan{timerScan: s}
	if isPooled {
		p.counts, p.pools = map[fsm.TimerFlow]int{}, map[fsm.TimerFlow]int{}
		for f, n := range s.counts {
			if f.FairnessKey != "" {
				f.FairnessKey = pooledKeys
				p.pools[f]++
			}
			p.counts[f] += n
		}
	}
	return p
}
