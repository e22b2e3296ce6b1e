package polls

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/node/dispatch/shares"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// This file finds the active leases of a claim, so that a retry gets them again, and queues undelivered leases for release.
//
// The caller holds the dispatcher's lock, except in the functions that read rows.

// releaseLimit bounds the leases queued for release in each shard. Any others are left to expire.
const releaseLimit = 10_000

// LeaseIndex holds the leases of the shards led here.
type LeaseIndex struct {
	locate      func(tenant, jobID string) uint32
	wakePlanner func()
	// shards is sorted by id.
	shards      []*ShardLeases
	inheritance inheritance
}

// NewLeaseIndex returns an index without shards. locate returns the shard of a job.
func NewLeaseIndex(locate func(tenant, jobID string) uint32, wakePlanner func()) *LeaseIndex {
	return &LeaseIndex{locate: locate, wakePlanner: wakePlanner}
}

// ShardLeases holds the leases of one shard, for one term as its leader.
type ShardLeases struct {
	id      uint32
	term    uint64
	permits *shares.Shard
	// claims maps each claim id to the fencing numbers of its active leases, in ascending order.
	claims map[string][]uint64
	// shared is the set of claims whose leases have been handed to more than one call.
	shared map[string]struct{}
	leases int
	// awaited holds the fencing numbers of the leases whose end can start other work: those of steps and of jobs in sequences.
	awaited map[uint64]bool
	// loadingLeases holds the leases that end while the takeover is reading leases. It is nil afterwards.
	loadingLeases map[uint64]struct{}
	// inheritedTo is the highest fencing number among the leases of earlier leaders.
	inheritedTo uint64
	// releases lists the leases that are waiting to be released, and releasing those in flight.
	releases, releasing []*storagev1.Completion
}

// AddShard adds a shard whose leases count against p. Its stored leases must be passed to Load.
func (ix *LeaseIndex) AddShard(id uint32, term uint64, p *shares.Shard) *ShardLeases {
	sh := &ShardLeases{
		id: id, term: term, permits: p,
		claims: map[string][]uint64{}, shared: map[string]struct{}{}, awaited: map[uint64]bool{}, loadingLeases: map[uint64]struct{}{},
	}
	ix.inherit(sh)
	at, _ := ix.find(id)
	ix.shards = slices.Insert(ix.shards, at, sh)
	return sh
}

func (ix *LeaseIndex) find(id uint32) (at int, ok bool) {
	return slices.BinarySearchFunc(ix.shards, id, func(sh *ShardLeases, id uint32) int { return cmp.Compare(sh.id, id) })
}

// DropShard removes a shard.
func (ix *LeaseIndex) DropShard(sh *ShardLeases) {
	ix.shards = slices.DeleteFunc(ix.shards, func(other *ShardLeases) bool { return other == sh })
}

// ReadLeases reads what the index needs of a shard's stored leases.
func ReadLeases(rows rows.Reader) (leases []*storagev1.Execution, err error) {
	rows.Scan([]byte{keys.KindLeased}, []byte{keys.KindLeased + 1}, func(_, value []byte) bool {
		var e storagev1.Execution
		if err = e.UnmarshalVTUnsafe(value); err != nil {
			return false
		}
		t := e.Template
		needed := &storagev1.Execution{
			ClaimId: e.ClaimId, Fencing: e.Fencing, Tenant: e.Tenant, Kind: e.Kind,
			Template: &storagev1.Template{Queue: t.GetQueue(), FairnessKey: t.GetFairnessKey(), Sequence: t.GetSequence()},
		}
		// Encoding it again copies the strings, which would otherwise keep the whole row in memory while the lease lasts.
		encoded, _ := needed.MarshalVT() // it has no field that can fail
		lease := &storagev1.Execution{}
		err = lease.UnmarshalVTUnsafe(encoded)
		leases = append(leases, lease)
		return err == nil
	})
	return leases, err
}

// Load adds the first of the stored leases, unless they have ended meanwhile, and returns the rest for the next critical section.
func (sh *ShardLeases) Load(stored []*storagev1.Execution) (rest []*storagev1.Execution) {
	const chunk = 1024
	n := min(len(stored), chunk)
	for _, e := range stored[:n] {
		sh.inheritedTo = max(sh.inheritedTo, e.Fencing)
		if _, ended := sh.loadingLeases[e.Fencing]; !ended {
			sh.Add(e)
		}
	}
	if n == len(stored) {
		sh.loadingLeases = nil
	}
	return stored[n:]
}

// hasGranted reports whether a lease is known to be from this term. A placeholder for a split's child has no claims.
func (sh *ShardLeases) hasGranted(e *storagev1.Execution) bool {
	return sh.claims != nil && sh.loadingLeases == nil && e.Fencing > sh.inheritedTo
}

// Len returns the number of active leases.
func (sh *ShardLeases) Len() int { return sh.leases }

// Add records an active lease.
func (sh *ShardLeases) Add(e *storagev1.Execution) {
	list := sh.claims[e.ClaimId]
	at, found := slices.BinarySearch(list, e.Fencing)
	if found {
		return
	}
	sh.claims[e.ClaimId] = slices.Insert(list, at, e.Fencing)
	sh.leases++
	if e.Kind == storagev1.ExecutionKind_EXECUTION_KIND_STEP || e.Template.GetSequence() != nil || e.Parent != nil {
		sh.awaited[e.Fencing] = true
	}
	sh.permits.CountRunning(e.Template.GetQueue(), e.Tenant, e.Template.GetFairnessKey(), 1)
}

// End removes a lease that has ended.
func (sh *ShardLeases) End(ref *result.LeaseRef) {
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
	sh.permits.CountRunning(ref.Queue, ref.Tenant, ref.FairnessKey, -1)
	if len(list) == 1 {
		delete(sh.claims, claimID)
		delete(sh.shared, claimID)
		return
	}
	if at == 0 { // leases mostly end in the order in which they were granted
		sh.claims[claimID] = list[1:]
		return
	}
	sh.claims[claimID] = slices.Delete(list, at, at+1)
}

// IsAwaited reports whether a completion can start other work.
func (sh *ShardLeases) IsAwaited(c *storagev1.Completion) bool { return sh.awaited[c.Fencing] }

// ActiveLeases identifies the active leases of one claim in one shard.
type ActiveLeases struct {
	Shard    uint32
	ClaimID  string
	fencings []uint64
}

// Of returns the active leases of a claim.
func (ix *LeaseIndex) Of(claimID string) (list []ActiveLeases) {
	for _, sh := range ix.shards {
		list = sh.AppendActive(list, claimID)
	}
	return list
}

// MarkShared records that a claim's leases have been handed to more than one call. No call may release them after that,
// because another may have delivered them.
func (ix *LeaseIndex) MarkShared(claimID string) {
	for _, sh := range ix.shards {
		if len(sh.claims[claimID]) > 0 {
			sh.shared[claimID] = struct{}{}
		}
	}
}

// Without removes from a shard's leases those that a poll was granted. It can have undelivered leases while it
// waits for another shard's round.
func (ix *LeaseIndex) Without(sh *ShardLeases, leases, granted []*storagev1.Execution) []*storagev1.Execution {
	has := map[uint64]bool{}
	for _, e := range granted {
		if ix.shardOf(e) == sh {
			has[e.Fencing] = true
		}
	}
	return slices.DeleteFunc(leases, func(e *storagev1.Execution) bool { return has[e.Fencing] })
}

// AppendActive appends the claim's leases in the shard, if it has any.
func (sh *ShardLeases) AppendActive(list []ActiveLeases, claimID string) []ActiveLeases {
	if fencings := sh.claims[claimID]; len(fencings) > 0 {
		return append(list, ActiveLeases{sh.id, claimID, slices.Clone(fencings)})
	}
	return list
}

// Read reads the current executions from storage, omitting leases that have ended.
func (a ActiveLeases) Read(rows rows.Reader) (leases []*storagev1.Execution, err error) {
	for _, fencing := range a.fencings {
		value, ok := rows.Get(keys.Leased(fencing))
		e := new(storagev1.Execution)
		if err := e.UnmarshalVT(value); err != nil {
			return nil, fmt.Errorf("lease %d: %w", fencing, err)
		}
		if ok && e.ClaimId == a.ClaimID {
			leases = append(leases, e)
		}
	}
	return leases, nil
}
