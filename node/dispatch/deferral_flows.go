package dispatch

import (
	"maps"
	"math"

	"github.com/carillon-scheduler/carillon/fsm"
)

const (
	// deferredSpread is how many times as large as another a flow may be when both are deferred. The deferral ends at twice that.
	deferredSpread = 4
	// prioritySpread replaces deferredSpread in the choice of a flow with another priority.
	prioritySpread = 2
	// equalSpread replaces deferredSpread in the choice of flows for a long deferral, which may then differ by up to maxEqualSpread.
	equalSpread    = 1.25
	maxEqualSpread = 1.4
	// countNoise is how much the square roots of equal flows' counts may differ by chance. Their standard deviation is 0.5.
	countNoise = 3
	// countWindow is the number of timers at which all counts are halved, so that they follow a change of the load.
	countWindow = 8 * sweepRows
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

// chooseFlows returns, of the large flows in a survey, the one that is furthest above its fair share and those that resemble it. Their
// counts are those of the survey. The caller must hold the lock.
func (sh *shard) chooseFlows(s pooledScan) *deferredFlows {
	chosen := &deferredFlows{timers: map[fsm.TimerFlow]int{}, pools: s.pools}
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
		if isSimilar && (sh.mayDefer(f) || sh.deferral != nil && sh.deferral.isInherited) { // inherited timers must be flushed in any case
			chosen.timers[f] = n
			largestTenant[f.Priority] = max(largestTenant[f.Priority], byTenant[withoutKey(f)])
		}
	}
	chosen.keep(func(f fsm.TimerFlow) bool { // fair queueing compares the tenants of a priority before their keys
		return byTenant[withoutKey(f)]*deferredSpread >= largestTenant[f.Priority]
	})
	return chosen
}

// keep removes the flows that isKept rejects.
func (fs *deferredFlows) keep(isKept func(fsm.TimerFlow) bool) {
	maps.DeleteFunc(fs.timers, func(f fsm.TimerFlow, _ int) bool { return !isKept(f) })
	fs.queues, fs.tenants = map[string]bool{}, map[fsm.TimerFlow]bool{}
	for f := range fs.timers {
		fs.queues[f.Queue], fs.tenants[withoutKey(f)] = true, true
	}
}

// keepBacklogged keeps the flows that have ready executions from before oldMS. The caller must hold the lock.
func (fs *deferredFlows) keepBacklogged(sh *shard, oldMS int64) {
	fs.keep(func(f fsm.TimerFlow) bool { return fs.hasReady(sh.queues[f.Queue], f, oldMS) })
}

// keepLargest keeps the flows that are about as large as the largest.
func (fs *deferredFlows) keepLargest() {
	for small := fs.smallerBy(equalSpread); len(small) > 0; small = fs.smallerBy(equalSpread) {
		fs.keep(func(f fsm.TimerFlow) bool { return !small[f] })
	}
}

// areAboutEqual reports whether the order of due times gives each flow about its fair share, however long the backlog lasts.
func (fs *deferredFlows) areAboutEqual() bool { return len(fs.smallerBy(maxEqualSpread)) == 0 }

// smallerBy returns flows that another exceeds by more than spread. Like fair queueing, it compares queues and priorities first, then
// tenants, and then fairness keys, and it stops at the first difference.
func (fs *deferredFlows) smallerBy(spread float64) map[fsm.TimerFlow]bool {
	small := map[fsm.TimerFlow]bool{}
	for _, classOf := range []func(fsm.TimerFlow) fsm.TimerFlow{withoutTenant, withoutKey, func(f fsm.TimerFlow) fsm.TimerFlow { return f }} {
		counts, largest := map[fsm.TimerFlow]int{}, 0.0
		for f, n := range fs.timers {
			counts[classOf(f)] += n
			largest = max(largest, flowSize(f, counts[classOf(f)]))
		}
		for f := range fs.timers {
			if root := math.Sqrt(float64(counts[classOf(f)])) + countNoise; flowSize(f, int(root*root))*spread < largest {
				small[f] = true
			}
		}
		if len(small) > 0 {
			break
		}
	}
	return small
}

// flowSize divides a number of timers by the default weight of their priority. Fair queueing empties flows of one size at the same time.
func flowSize(f fsm.TimerFlow, timers int) float64 {
	return float64(timers) / float64(DefaultShares().Weights[min(f.Priority, priorities-1)])
}

// mayDefer reports whether no setting orders, limits or measures the flow's ready executions. The caller must hold the lock.
func (sh *shard) mayDefer(f fsm.TimerFlow) bool {
	s := &sh.settings
	return s.weights[f.Tenant] == 0 && !s.pausedTenants[f.Tenant] && !s.pausedQueues[f.Queue] && !s.shedding[f.Queue] &&
		!s.readyQuotas[f.Tenant] && sh.limitsOf(queueLimit(f.Queue)) == nil && sh.limitsOf(tenantLimit(f.Tenant)) == nil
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

// add counts the timers of a sweep. The caller must hold the lock.
func (fs *deferredFlows) add(sh *shard, s pooledScan) {
	if fs.total >= countWindow {
		fs.total, fs.unfair = fs.total/2, fs.unfair/2
		for f, n := range fs.timers {
			fs.timers[f] = (n + 1) / 2
		}
	}
	for f, n := range s.counts {
		if fs.contains(f) {
			fs.timers[f] += n
		}
	}
	fs.countUnfair(sh, s)
}

// countUnfair adds a scan to total and unfair. The caller must hold the lock.
func (fs *deferredFlows) countUnfair(sh *shard, s pooledScan) {
	fs.total, fs.unfair = fs.total+s.total, fs.unfair+s.total
	// Fair queueing serves a flow at once if it is hardly larger than a deferred one. After a burst, a scan has no deferred timers to compare
	// with, so a quarter of the scan counts as small too.
	small := flowSize(fsm.TimerFlow{Priority: fs.priority}, s.total/deferredSpread)
	byTenant := s.byTenant()
	for f, n := range s.counts {
		if fs.contains(f) {
			fs.unfair, small = fs.unfair-n, max(small, flowSize(f, n)*equalSpread)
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

func withoutTenant(f fsm.TimerFlow) fsm.TimerFlow {
	return fsm.TimerFlow{Queue: f.Queue, Priority: f.Priority}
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

// allHaveReady reports whether every flow has ready executions from before oldMS. The caller must hold the lock.
func (fs *deferredFlows) allHaveReady(sh *shard, oldMS int64) bool {
	for f := range fs.timers {
		if !fs.hasReady(sh.queues[f.Queue], f, oldMS) {
			return false
		}
	}
	return true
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
