package jobs

import (
	"cmp"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/rpc/internal/propose"
)

// This file keeps the items of a batch that share a unique, debounce or sequence key in the order of the request.
//
// They go into ordered chunks, each of which is proposed only when the result of the one before is known. A retry at a new leader or
// at the child of a split shard happens within one proposal, so it cannot reorder them. Once an item of a sequence has failed or its
// outcome is unknown, the later ones are marked with AfterRefusal: Apply does that within a chunk, and sequenceOrder everywhere
// else. They are still proposed, because the batch may be a retry that is owed their receipts.

// orderKey is shared by items that must stay in order. It is zero for an item that has no such key.
type orderKey struct{ tenant, queue, sequence, idPrefix string }

func orderKeyOf(c *storagev1.CreateJob) orderKey {
	switch {
	case c.GetTemplate().GetSequence() != nil:
		return orderKey{tenant: c.Tenant, queue: c.Template.Queue, sequence: c.Template.Sequence.Key}
	case c != nil && spec.IsKeyed(c):
		return orderKey{tenant: c.Tenant, idPrefix: c.JobId}
	}
	return orderKey{}
}

// createChunks groups the non-nil creates into chunks. Items that share a key are kept together whatever their priorities.
func createChunks(s propose.Client, creates []*storagev1.CreateJob) []*propose.Chunk {
	m, ofKey := s.Current(), map[orderKey]propose.ChunkKey{}
	for _, c := range creates {
		if key := orderKeyOf(c); key != (orderKey{}) {
			to, isRepeated := ofKey[key]
			if to.Ordered = isRepeated; !isRepeated {
				to.Shard, to.Priority = m.ShardOf(c.Tenant, c.JobId), c.Template.GetPriority()
			}
			ofKey[key] = to
		}
	}
	return propose.Chunks(len(creates), func(i int) (propose.ChunkKey, int, bool) {
		c := creates[i]
		switch {
		case c == nil:
			return propose.ChunkKey{}, 0, false
		case spec.IsKeyed(c):
			return ofKey[orderKeyOf(c)], max(c.SizeVT(), propose.MaxChunkBytes/bound.MaxKeyedBatch), true
		case c.Template.GetSequence() != nil:
			return ofKey[orderKeyOf(c)], max(c.SizeVT(), bound.LeastJobBytes), true
		}
		key := propose.ChunkKey{Shard: m.ShardOf(c.Tenant, c.JobId), Priority: c.Template.GetPriority()}
		return key, max(c.SizeVT(), bound.LeastJobBytes), true
	})
}

// sequenceOrder maps the index of each item that is in a sequence to the sorted indexes of that sequence's failed items.
type sequenceOrder map[int]*[]int

// newSequenceOrder takes the sequences from the request, because an item that has already failed has no create.
func newSequenceOrder(items []*carillonv1.CreateJobRequest, creates []*storagev1.CreateJob) sequenceOrder {
	order, ofKey := sequenceOrder{}, map[orderKey]*[]int{}
	for i, item := range items {
		job := item.GetJob()
		if job.GetSequenceKey() == "" {
			continue
		}
		key := orderKey{tenant: cmp.Or(job.Tenant, limits.DefaultName), queue: cmp.Or(job.Queue, limits.DefaultName), sequence: job.SequenceKey}
		if ofKey[key] == nil {
			ofKey[key] = new([]int)
		}
		if order[i] = ofKey[key]; creates[i] == nil {
			order.fail(i)
		}
	}
	return order
}

// fail records that item i is not known to have been accepted.
func (o sequenceOrder) fail(i int) {
	if failed := o[i]; failed != nil {
		at, _ := slices.BinarySearch(*failed, i)
		*failed = slices.Insert(*failed, at, i)
	}
}

// retry forgets the failure of item i, which must not follow another.
func (o sequenceOrder) retry(i int) {
	if failed := o[i]; failed != nil {
		*failed = (*failed)[1:]
	}
}

// followsFailure reports whether an earlier item of i's sequence has failed.
func (o sequenceOrder) followsFailure(i int) bool {
	failed := o[i]
	return failed != nil && len(*failed) > 0 && (*failed)[0] < i
}
