package dispatch

import (
	"fmt"
	"maps"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// releaseLimit bounds the leases queued for release in each shard. Any others are left to expire.
const releaseLimit = 10_000

// leaseIndex finds the active leases of a claim (shard.claims) and queues undelivered leases for release. Guarded by
// Dispatcher.mu.
type leaseIndex struct {
	host        Host
	counts      *Counters
	wakePlanner chan struct{}
	shards      *shardSet

	inheritance inheritance
}

// shardLeases identifies the active leases of one claim in one shard.
type shardLeases struct {
	shard    uint32
	fencings []uint64
}

// leasesOf returns the active leases of a claim. The caller must hold the lock.
func (li *leaseIndex) leasesOf(claimID string) (list []shardLeases) {
	for _, sh := range li.shards.led {
		if fencings := sh.claims[claimID]; len(fencings) > 0 {
			list = append(list, shardLeases{sh.id, slices.Clone(fencings)})
		}
	}
	return list
}

// markShared records that a claim's leases have been handed to more than one call. No call may release them after that,
// because another may have delivered them. The caller must hold the lock.
func (li *leaseIndex) markShared(claimID string) {
	for _, sh := range li.shards.led {
		if len(sh.claims[claimID]) > 0 {
			sh.shared[claimID] = struct{}{}
		}
	}
}

// readLeases reads the current executions of a claim's leases from storage, omitting leases that have ended. It does
// not need the lock.
func (li *leaseIndex) readLeases(claimID string, list []shardLeases) (leases []*storagev1.Execution, err error) {
	for _, h := range list {
		rows := li.host.Rows(h.shard)
		for _, fencing := range h.fencings {
			value, ok := rows.Get(fsm.LeasedKey(fencing))
			if !ok {
				continue
			}
			e := new(storagev1.Execution)
			if err := e.UnmarshalVT(value); err != nil {
				return nil, fmt.Errorf("read lease %d of shard %d: %w", fencing, h.shard, err)
			}
			if e.ClaimId == claimID {
				leases = append(leases, e)
			}
		}
		if err := rows.Err(); err != nil {
			return nil, fmt.Errorf("read leases of shard %d: %w", h.shard, err)
		}
	}
	return leases, nil
}

// adopt gives waiting polls the leases that a takeover found under their claim ids. An earlier leader granted those
// leases, and its response may have been lost.
func (ld *loader) adopt(sh *shard) error {
	ld.mu.Lock()
	found := map[string][]uint64{}
	for claimID := range ld.polls.byClaim {
		if fencings := sh.claims[claimID]; len(fencings) > 0 {
			found[claimID] = slices.Clone(fencings)
		}
	}
	ld.mu.Unlock()
	for _, claimID := range slices.Sorted(maps.Keys(found)) {
		fencings := found[claimID]
		leases, err := ld.leases.readLeases(claimID, []shardLeases{{shard: sh.id, fencings: fencings}})
		if err != nil {
			return err
		}
		ld.mu.Lock()
		if p := ld.polls.byClaim[claimID]; p != nil && !sh.dropped {
			leases = ld.leases.withoutGranted(leases, sh, p)
			n := max(0, min(p.fitting(leases), p.remaining()))
			ld.polls.credit(p, 0, 0, leases[:n])
			ld.leases.release(leases[n:])
		}
		ld.mu.Unlock()
	}
	return nil
}

// withoutGranted removes from a shard's leases those that p already has. A poll can have undelivered leases while it
// waits for another shard's round. The caller must hold the lock.
func (li *leaseIndex) withoutGranted(leases []*storagev1.Execution, sh *shard, p *poll) []*storagev1.Execution {
	has := map[uint64]bool{}
	for _, e := range p.got {
		if li.shardOf(e) == sh {
			has[e.Fencing] = true
		}
	}
	return slices.DeleteFunc(leases, func(e *storagev1.Execution) bool { return has[e.Fencing] })
}

// Release gives back leases that could not be delivered. Their attempts are not counted, and the executions become
// ready again. Release does not block. A lease that cannot be released, or that was also handed to a retry of its
// claim, is left to expire.
func (d *Dispatcher) Release(leases []*storagev1.Execution) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.leases.release(leases)
}

// release queues leases for release if their shards are still led here and their claims are not shared. A retry of the
// claim no longer finds them. The caller must hold the lock.
func (li *leaseIndex) release(leases []*storagev1.Execution) {
	for _, e := range leases {
		if sh := li.shardOf(e); sh != nil {
			if _, shared := sh.shared[e.ClaimId]; shared {
				continue
			}
		}
		li.releaseLease(e)
	}
	if len(leases) > 0 {
		signal(li.wakePlanner)
	}
}

// releaseLease queues a lease that no call of its claim has delivered. The caller wakes the planner. The caller must hold the lock.
func (li *leaseIndex) releaseLease(e *storagev1.Execution) {
	sh := li.shardOf(e)
	if sh == nil || len(sh.releases) >= releaseLimit {
		li.counts.ReleasesDropped++
		return
	}
	sh.endLease(&fsm.LeaseRef{
		ClaimID: e.ClaimId, Fencing: e.Fencing, Queue: e.Template.GetQueue(), Tenant: e.Tenant, FairnessKey: e.Template.GetFairnessKey(),
	})
	sh.releases = append(sh.releases, &storagev1.Completion{
		ExecutionId: fsm.ExecutionID(e), Fencing: e.Fencing, Worker: e.Worker,
		Outcome: storagev1.Outcome_OUTCOME_RELEASED,
	})
}
