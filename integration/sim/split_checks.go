package sim

import (
	"fmt"
	"maps"
	"slices"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/fsm/partition"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// Splits add three checks to those that simply continue in the children:
//
//	M1  Each slot has at most one writable shard: a parent accepts nothing after its seal, a child nothing before it, and no shard
//	    changes a job outside its slots. No map has a split that is not sealed.
//	M2  Every replica of a child starts with the rows that follow from the sealed parent's, however it obtained them.
//	M3  Every split ends, with the same outcome in the parent's log and in the control plane, and leaves no rows behind.

// sealed replaces a parent by its children in the true map, the model and the checks. n is the first node to apply the seal.
func (c *cluster) sealed(n *node, split shard.Split, index uint64, r rows.Reader) {
	next, err := c.layout.Apply(split)
	if err != nil {
		c.fail("M1: %w", err)
		return
	}
	parent := c.model.shards[split.Parent]
	if slices.Contains(parent.cancelledHeirs, split.Heir) {
		c.fail("M3: the split %+v is sealed after its cancellation", split)
	}
	if !c.layout.First().Has(split.Parent) {
		c.count(ChildSplit)
	}
	c.layout, c.everyShard = next, append(c.everyShard, split.Heir, split.Other)
	c.model.divide(split)
	born := func(child uint32, rows rows.Reader) {
		c.checks.inherit(split.Parent, child, birth{index, hashRows(rows)})
		if !parent.damage.covers(index) {
			c.recount(n, child, rows)
		} else if !isConsistent(rows) {
			c.model.shards[child].damage.begin(index)
		}
	}
	heirRows, otherRows := partition.SplitViews(r)
	born(split.Heir, heirRows)
	born(split.Other, otherRows)
}

// birth is the log index at which a child begins, and the hash of its rows there.
type birth struct{ index, sum uint64 }

// inherit records a new child, whose replicas have the ids of its parent's.
func (k *checks) inherit(parent, child uint32, born birth) {
	k.births[child] = born
	for at, store := range maps.Clone(k.owners) {
		if at[0] == uint64(parent) {
			k.owners[[2]uint64{uint64(child), at[1]}] = store
		}
	}
}

// compareWithBirth checks M2 for a replica, if it belongs to a child and has applied nothing yet.
func (k *checks) compareWithBirth(n *node, id uint32, applied uint64) {
	if born := k.births[id]; applied == born.index && !n.failed && hashRows(n.rows(id)) != born.sum {
		n.c.fail("M2: shard %d on %s starts with rows that do not follow from its parent's", id, n)
	}
}

// requireWritable checks M1 for an accepted command. A sealed shard still elects leaders, and confirms the steps of its split.
func (in *entry) requireWritable(cmd *storagev1.Command) {
	if !in.c.layout.Has(in.shard) && cmd.LeaderStart == nil && cmd.BeginSplit == nil && cmd.SealSplit == nil {
		in.c.fail("M1: shard %d is sealed and accepted {%v}", in.shard, cmd)
	}
}

// requireOwner checks M1 for an event.
func (in *entry) requireOwner(ev *storagev1.Event) {
	if owner := in.c.shardOf(ev.Tenant, ev.JobId); ev.JobId != "" && owner != in.shard {
		in.c.fail("M1: shard %d changed a job of shard %d: {%v}", in.shard, owner, ev)
	}
}

// checkPhase checks M3 when the record enters a phase: it only follows what the parent's log has decided.
func (c *cluster) checkPhase(r control.SplitRecord) {
	switch r.Phase {
	case backend.SplitRetiring:
		if !c.plane.published.Equal(c.layout) {
			c.fail("M3: the splits %v are published, but %v are sealed", c.plane.published.Splits(), c.layout.Splits())
		}
	case backend.SplitDone:
		c.count(SplitFinished)
	case backend.SplitCancelled, backend.SplitFailed:
		if c.count(SplitCancelled); !slices.Contains(c.model.shards[r.Parent].cancelledHeirs, r.Heir) {
			c.fail("M3: the split %+v is recorded as %s, but its shard has not cancelled it", r.Split, r.Phase)
		}
	default:
	}
}

// unfinishedSplit describes what remains of any split, or returns "" if nothing does. M3 is violated if that lasts.
func (c *cluster) unfinishedSplit() string {
	if r := c.plane.split; r.IsRunning() {
		return fmt.Sprintf("M3: the split %+v is still %s: %s", r.Split, r.Phase, r.Message)
	}
	for _, n := range c.nodes {
		if !n.up() {
			return fmt.Sprintf("%s is down", n)
		}
		if version := n.shards.Current().Version(); version != c.layout.Version() {
			return fmt.Sprintf("M3: %s still has map version %d", n, version)
		}
		for _, id := range c.everyShard {
			if at, _ := n.core.Inspect(id); at.Split.Heir != 0 || c.layout.IsRetired(id) && n.has(id) {
				return fmt.Sprintf("M3: %s still has the parent %d", n, id)
			}
		}
	}
	return ""
}

// requireNoLeftovers checks M3 at the end: no store has rows of a retired parent or an abandoned copy.
func (c *cluster) requireNoLeftovers() {
	for _, n := range c.nodes {
		for id := uint32(1); id <= c.plane.split.Other; id++ {
			if n.has(id) {
				continue
			}
			n.rows(id).Scan([]byte{0}, nil, func(key, _ []byte) bool {
				c.fail("M3: %s has no replica of shard %d, but its row %q", n, id, key)
				return false
			})
		}
	}
}
