package fsm

import (
	"github.com/carillon-scheduler/carillon/fsm/check"
	"github.com/carillon-scheduler/carillon/fsm/partition"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

func beginSplit(s *storagev1.Split) *storagev1.Command {
	return &storagev1.Command{BeginSplit: &storagev1.BeginSplit{Split: s}}
}

func cancelSplit(s *storagev1.Split) *storagev1.Command {
	return &storagev1.Command{CancelSplit: &storagev1.CancelSplit{Split: s}}
}

func sealSplit(s *storagev1.Split) *storagev1.Command {
	return &storagev1.Command{SealSplit: &storagev1.SealSplit{Split: s}}
}

// splitInto returns a split whose other child has the id after the heir's. Later splits get higher map versions.
func splitInto(parent, heir, pivot uint32) *storagev1.Split {
	return &storagev1.Split{Parent: parent, Heir: heir, Other: heir + 1, Pivot: pivot, MapVersion: uint64(heir)}
}

// copier keeps a copy for a shard's current split, as a replica does. The zero value has none.
type copier struct {
	copy        *partition.SplitCopy
	heir, other *memState
}

func (c *copier) children() partition.SplitChildren {
	return partition.SplitChildren{Heir: c.heir, Other: c.other}
}

func (c *copier) mirror(parent rows.State) rows.State {
	if c.copy == nil {
		return parent
	}
	return c.copy.Mirror(parent, c.children())
}

// step starts or discards the copy as the meta row requires, copies up to n rows, and restarts from the stored progress.
func (c *copier) step(t failer, parent rows.Reader, n int) {
	t.Helper()
	switch s := rows.ReadMeta(parent).Split; {
	case s == nil:
		*c = copier{}
		return
	case c.copy == nil || !partition.SameSplit(s, c.copy.Split()):
		*c = copier{partition.NewSplitCopy(s), newMemState(), newMemState()}
	}
	c.copy.Step(parent, c.children(), n, 1<<20)
	var err error
	if c.copy, err = partition.DecodeSplitCopy(c.copy.Encode()); err != nil {
		t.Fatalf("%v", err)
	}
}

func (c *copier) isDone() bool { return c.copy != nil && c.copy.Done() }

func (c *copier) verify(t failer, parent rows.Reader) [2]uint64 {
	t.Helper()
	sums, err := c.copy.Verify(parent, c.heir, c.other)
	if err != nil {
		t.Fatalf("%v", err)
	}
	return sums
}

// finish completes and verifies the children of a sealed parent.
func (c *copier) finish(t failer, parent rows.Reader) (heir, other *memState) {
	t.Helper()
	for !c.isDone() {
		c.step(t, parent, 250)
	}
	sums := c.verify(t, parent)
	c.copy.Finish(rows.ReadMeta(parent), c.children())
	for i, child := range []*memState{c.heir, c.other} {
		if sum, _ := check.Digest(child); sum != sums[i] {
			t.Fatalf("child %d differs from what was verified", i)
		}
	}
	return c.heir, c.other
}

// childrenOf derives the children of a sealed parent from its rows alone.
func childrenOf(t failer, parent rows.Reader) (heir, other *memState) {
	t.Helper()
	return new(copier).finish(t, parent)
}
