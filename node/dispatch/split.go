package dispatch

import (
	"maps"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// inheritance carries the undelivered leases of the last shard that was split here across the moment in which neither it nor its
// children are led, so that they do not expire and count as attempts. Everything else is loaded from the children's rows, as in any
// takeover. Guarded by Dispatcher.mu.
type inheritance struct {
	// split is nil until a shard that is led here is sealed, and term is that shard's last term.
	split *storagev1.Split
	term  uint64
	// waiting has a placeholder for each child that has not been taken over yet. It only collects releases.
	waiting map[uint32]*shard
}

// childOf returns the child that holds one of the parent's jobs.
func (in *inheritance) childOf(tenant, jobID string) uint32 {
	if uint32(fsm.Slot(tenant, jobID)) < in.split.Pivot {
		return in.split.Heir
	}
	return in.split.Other
}

// sealed keeps a sealed parent's releases for its children. The caller must hold the lock.
func (li *leaseIndex) sealed(parent *shard, split *storagev1.Split) {
	in := &li.inheritance
	for _, unclaimed := range in.waiting {
		li.counts.ReleasesDropped += uint64(len(unclaimed.releases))
	}
	*in = inheritance{split: split, term: parent.term, waiting: map[uint32]*shard{
		split.Heir: {shared: maps.Clone(parent.shared)}, split.Other: {shared: maps.Clone(parent.shared)},
	}}
	releases := parent.releases
	if parent.round != nil { // it may follow the seal in the log, and releasing a lease twice is harmless
		releases = slices.Concat(parent.round.releases, releases)
	}
	for _, c := range releases {
		id, _ := fsm.ParseExecutionID(c.ExecutionId) // releaseLease has formatted it
		child := in.waiting[in.childOf(id.Tenant, id.JobID)]
		child.releases = append(child.releases, c)
	}
}

// inherit gives a child the releases that were kept for it, if this is its first leadership. Otherwise another leader may have
// delivered the leases to a retry of their claim. The caller must hold the lock.
func (li *leaseIndex) inherit(child *shard) {
	kept := li.inheritance.waiting[child.id]
	if kept == nil {
		return
	}
	delete(li.inheritance.waiting, child.id)
	if child.term > li.inheritance.term+1 {
		li.counts.ReleasesDropped += uint64(len(kept.releases))
		return
	}
	child.releases, child.shared = kept.releases, kept.shared
	for _, c := range kept.releases {
		child.loadingLeases[c.Fencing] = struct{}{}
	}
}

// shardOf returns the shard that queues the release of a lease, or nil if it is not led here. The host's map may lag behind a seal.
// The caller must hold the lock.
func (li *leaseIndex) shardOf(e *storagev1.Execution) *shard {
	id, in := li.host.ShardOf(e.Tenant, e.JobId), &li.inheritance
	if in.split != nil && id == in.split.Parent {
		id = in.childOf(e.Tenant, e.JobId)
	}
	if sh := li.shards.byID[id]; sh != nil {
		return sh
	}
	return in.waiting[id]
}
