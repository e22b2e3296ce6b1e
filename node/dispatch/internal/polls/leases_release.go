package polls

import (
	"maps"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Release queues leases for release if their shards are still led here and their claims are not shared. A retry of the
// claim no longer finds them. An at-most-once lease must also be from this term, because an earlier leader may have shared it.
func (ix *LeaseIndex) Release(leases []*storagev1.Execution) {
	for _, e := range leases {
		if sh := ix.shardOf(e); sh != nil {
			_, shared := sh.shared[e.ClaimId]
			if shared || e.Template.GetAtMostOnce() && !sh.hasGranted(e) {
				continue
			}
		}
		ix.ReleaseUnseen(e)
	}
}

// ReleaseUnseen queues a lease that no call of its claim has delivered.
func (ix *LeaseIndex) ReleaseUnseen(e *storagev1.Execution) {
	sh := ix.shardOf(e)
	if sh == nil || len(sh.releases) >= releaseLimit {
		return // it expires
	}
	ix.wakePlanner()
	sh.End(&result.LeaseRef{
		ClaimID: e.ClaimId, Fencing: e.Fencing, Queue: e.Template.GetQueue(), Tenant: e.Tenant, FairnessKey: e.Template.GetFairnessKey(),
	})
	sh.releases = append(sh.releases, &storagev1.Completion{
		ExecutionId: keys.ExecutionID(e), Fencing: e.Fencing, Worker: e.Worker,
		Outcome: storagev1.Outcome_OUTCOME_RELEASED, Unstarted: spec.StartsOnce(e),
	})
}

// HasReleases reports whether leases are waiting to be released.
func (sh *ShardLeases) HasReleases() bool { return len(sh.releases) > 0 }

// BeginRelease dequeues the releases of a round.
func (sh *ShardLeases) BeginRelease(most int) []*storagev1.Completion {
	n := min(len(sh.releases), most)
	sh.releasing, sh.releases = sh.releases[:n:n], sh.releases[n:]
	return sh.releasing
}

// EndRelease handles their result. Rejections of single items are ignored, because those leases have already ended.
func (ix *LeaseIndex) EndRelease(sh *ShardLeases, result *result.Result, err error) {
	isDone := err == nil && result.Refusal == nil
	if !isDone && slices.Contains(ix.shards, sh) && len(sh.releases)+len(sh.releasing) <= releaseLimit {
		sh.releases = append(sh.releasing, sh.releases...)
	}
	sh.releasing = nil
}

// inheritance carries the undelivered leases of the last shard that was split here across the moment in which neither it nor its
// children are led, so that they do not expire and count as attempts. Everything else is loaded from the children's rows, as in any
// takeover.
type inheritance struct {
	// split is nil until a shard that is led here is sealed, and term is that shard's last term.
	split *storagev1.Split
	term  uint64
	// waiting has a placeholder for each child that has not been taken over yet. It only collects releases.
	waiting map[uint32]*ShardLeases
}

// childOf returns the child that holds one of the parent's jobs.
func (in *inheritance) childOf(tenant, jobID string) uint32 {
	if uint32(keys.Slot(tenant, jobID)) < in.split.Pivot {
		return in.split.Heir
	}
	return in.split.Other
}

// Sealed keeps a sealed parent's releases for its children.
func (ix *LeaseIndex) Sealed(parent *ShardLeases, split *storagev1.Split) {
	in := &ix.inheritance
	*in = inheritance{split: split, term: parent.term, waiting: map[uint32]*ShardLeases{
		split.Heir: {shared: maps.Clone(parent.shared)}, split.Other: {shared: maps.Clone(parent.shared)},
	}}
	// Those in flight may follow the seal in the log, and releasing a lease twice is harmless.
	for _, c := range slices.Concat(parent.releasing, parent.releases) {
		id, _ := keys.ParseExecutionID(c.ExecutionId) // ReleaseUnseen has formatted it
		child := in.waiting[in.childOf(id.Tenant, id.JobID)]
		child.releases = append(child.releases, c)
	}
}

// inherit gives a child the releases that were kept for it, if this is its first leadership. Otherwise another leader may have
// delivered the leases to a retry of their claim.
func (ix *LeaseIndex) inherit(child *ShardLeases) {
	kept := ix.inheritance.waiting[child.id]
	if kept == nil {
		return
	}
	delete(ix.inheritance.waiting, child.id)
	if child.term > ix.inheritance.term+1 {
		return
	}
	child.releases, child.shared = kept.releases, kept.shared
	for _, c := range kept.releases {
		child.loadingLeases[c.Fencing] = struct{}{}
	}
}

// shardOf returns the shard that queues the release of a lease, or nil if it is not led here. The host's map may lag behind a seal.
func (ix *LeaseIndex) shardOf(e *storagev1.Execution) *ShardLeases {
	id, in := ix.locate(e.Tenant, e.JobId), &ix.inheritance
	if in.split != nil && id == in.split.Parent {
		id = in.childOf(e.Tenant, e.JobId)
	}
	if at, ok := ix.find(id); ok {
		return ix.shards[at]
	}
	return in.waiting[id]
}
