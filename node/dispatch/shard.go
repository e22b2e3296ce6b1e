package dispatch

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/wheel"
)

// shardSet holds the shards that this node leads. Guarded by Dispatcher.mu.
type shardSet struct {
	byID map[uint32]*shard
	// led holds the same shards, sorted by id.
	led []*shard
}

// shard is one leadership of one shard. Guarded by Dispatcher.mu.
type shard struct {
	id   uint32
	term uint64
	// dropped: the leadership ended; callbacks of its rounds find it so.
	dropped bool
	// ready: loaded, so that rounds may be made.
	ready bool
	// doubted: the outcome of a round is not known, as the leadership ends.
	doubted bool

	timers timers

	queues map[string]*shardQueue
	// discovered: all bands that have rows are known. Before that, what becomes ready is remembered in missed.
	discovered bool
	missed     missed[fsm.ReadyRef]
	settings   settings

	// claims are the fencing numbers of live leases by claim id, ascending.
	claims map[string][]uint64
	// shared are those of them whose leases more than one call has been handed.
	shared map[string]struct{}
	leases int
	// loadingLeases holds the leases that end while takeover reads them; nil afterwards.
	loadingLeases map[uint64]struct{}

	limits limits
	// waiting are its ready executions by whose they are.
	waiting tally

	// round is what is under way, nil if nothing.
	round *round
	// restUntil: nothing is proposed before, because the last round was refused.
	restUntil time.Time
	// releases are leases to give back.
	releases []*storagev1.Completion
}

// settings are what the shard's settings rows say of queues and tenants: which are paused, and who shares turns otherwise than
// by default.
type settings struct {
	pausedQueues, pausedTenants map[string]bool
	shares                      map[string]Shares
	weights                     map[string]uint32
	// limits are those in force of queues and tenants.
	limits map[limitName]*storagev1.Limits
}

func newShard(id uint32, term uint64, nowMS, horizonMS int64) *shard {
	return &shard{
		id: id, term: term,
		timers: timers{
			wheel: wheel.New[*queue](nowMS), next: math.MaxInt64, dueAt: map[*queue]int{},
			loadedUntil: nowMS + horizonMS, reloadAt: math.MaxInt64, loading: true,
		},
		queues: map[string]*shardQueue{}, claims: map[string][]uint64{}, shared: map[string]struct{}{},
		loadingLeases: map[uint64]struct{}{}, limits: newLimits(),
	}
}

// inOrder are its queues by name: what is done to them one after the other is the same each time. Locked.
func (sh *shard) inOrder() []*shardQueue {
	return slices.SortedFunc(maps.Values(sh.queues), func(a, b *shardQueue) int { return cmp.Compare(a.queue.name, b.queue.name) })
}

func compareShard(sh *shard, id uint32) int { return cmp.Compare(sh.id, id) }

// addLease remembers a live lease. Locked.
func (sh *shard) addLease(e *storagev1.Execution) {
	list := sh.claims[e.ClaimId]
	at, found := slices.BinarySearch(list, e.Fencing)
	if found {
		return
	}
	sh.claims[e.ClaimId] = slices.Insert(list, at, e.Fencing)
	sh.leases++
	sh.ran(e.Template.GetQueue(), e.Tenant, e.Template.GetFairnessKey(), 1)
}

// endLease forgets a lease. Locked.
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
	sh.ran(ref.Queue, ref.Tenant, ref.FairnessKey, -1)
	if len(list) == 1 {
		delete(sh.claims, claimID)
		delete(sh.shared, claimID)
		return
	}
	sh.claims[claimID] = slices.Delete(list, at, at+1)
}
