package dispatch

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/timers"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// shardSet holds the shards that this node leads. Guarded by Dispatcher.mu.
type shardSet struct {
	byID map[uint32]*shard
	// led holds the same shards, sorted by id.
	led []*shard
}

// shard is the dispatcher's state for one term as the leader of one shard. Guarded by Dispatcher.mu.
type shard struct {
	id   uint32
	term uint64
	// dropped means that the leadership has ended. Callbacks and loads that are still running check it.
	dropped bool
	// ready means that the shard is loaded and can have rounds.
	ready bool
	// ambiguous means that a round's outcome is unknown because the leadership is ending.
	ambiguous bool

	timers *timers.Index
	// loadingTimers means that the loader has been asked for more timers.
	loadingTimers bool
	// lowWaterMS is that of the last entry's effects, and deferredAt is when an advance last recorded a backlog.
	lowWaterMS int64
	deferredAt time.Time

	queues map[string]*shardQueue
	// discovered means that all levels with rows have been found. Until then, missed buffers the executions that become
	// ready.
	discovered bool
	missed     missed[fsm.ReadyRef]
	settings   settings

	// claims maps each claim id to the fencing numbers of its active leases, in ascending order.
	claims map[string][]uint64
	// shared is the set of claims whose leases have been handed to more than one call.
	shared map[string]struct{}
	leases int
	// awaited holds the fencing numbers of the leases whose end can start other work: those of steps and of jobs in sequences.
	awaited map[uint64]bool
	// loadingLeases holds the leases that end while the takeover is reading leases. It is nil afterwards.
	loadingLeases map[uint64]struct{}

	limits limits
	// waiting counts the ready executions. census is nil unless the takeover is still counting them, and undercounted means that
	// it stopped early; see depthLimit.
	waiting      readyTally
	census       *census
	undercounted bool

	// round is the round in flight, or nil.
	round *round
	// backoffUntil is the earliest time for the next round, after a rejected round or one that came too early.
	backoffUntil time.Time
	// releases lists the leases that are waiting to be released.
	releases []*storagev1.Completion
}

// settings holds a shard's stored settings for queues and tenants: pauses, limits, and the shares and weights that
// differ from the default.
type settings struct {
	// level is the shard's state machine level.
	level                       uint32
	pausedQueues, pausedTenants map[string]bool
	// ruleTenants holds the tenants that have a pause rule. The empty name stands for all.
	ruleTenants map[string]bool
	shares      map[string]Shares
	weights     map[string]uint32
	// limits holds the current limits of queues and tenants.
	limits map[limitName]*storagev1.Limits
}

func newShard(id uint32, term uint64, nowMS int64, now time.Time) *shard {
	return &shard{
		id: id, term: term,
		timers: timers.NewIndex(nowMS, now),
		queues: map[string]*shardQueue{}, claims: map[string][]uint64{}, shared: map[string]struct{}{},
		loadingLeases: map[uint64]struct{}{}, limits: newLimits(), awaited: map[uint64]bool{},
	}
}

// inOrder returns the shard's queues sorted by name, for deterministic iteration. The caller must hold the lock.
func (sh *shard) inOrder() []*shardQueue {
	return slices.SortedFunc(maps.Values(sh.queues), func(a, b *shardQueue) int { return cmp.Compare(a.queue.name, b.queue.name) })
}

func compareShard(sh *shard, id uint32) int { return cmp.Compare(sh.id, id) }

// addLease records an active lease. The caller must hold the lock.
func (sh *shard) addLease(e *storagev1.Execution) {
	list := sh.claims[e.ClaimId]
	at, found := slices.BinarySearch(list, e.Fencing)
	if found {
		return
	}
	sh.claims[e.ClaimId] = slices.Insert(list, at, e.Fencing)
	sh.leases++
	if e.Kind == storagev1.ExecutionKind_EXECUTION_KIND_STEP || e.Template.GetSequence() != nil {
		sh.awaited[e.Fencing] = true
	}
	sh.countRunning(e.Template.GetQueue(), e.Tenant, e.Template.GetFairnessKey(), 1)
}

// endLease removes a lease that has ended. The caller must hold the lock.
func (sh *shard) endLease(ref *fsm.LeaseRef) {
	claimID, fencing := ref.ClaimID, ref.Fencing
	if sh.loadingLeases != nil {
		sh.loadingLeases[fencing] = struct{}{}
	}
	list := sh.claims[claimID]
	at, found := slices.BinarySearch(list, fencing)
	if !found {
		return
	}
	sh.leases--
	delete(sh.awaited, fencing)
	sh.countRunning(ref.Queue, ref.Tenant, ref.FairnessKey, -1)
	if len(list) == 1 {
		delete(sh.claims, claimID)
		delete(sh.shared, claimID)
		return
	}
	sh.claims[claimID] = slices.Delete(list, at, at+1)
}
