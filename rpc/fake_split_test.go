package rpc

import (
	"bytes"
	"context"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/fsm/partition"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
)

// splitNode is one node's view of a fakeBackend whose shards split. It hears of a split when a linearizable read meets the sealed
// parent. Until then its stale reads see the parent's last rows, as on a replica that has not applied the seal.
type splitNode struct {
	*fakeBackend
	known, newest *shard.LiveMap
	// beforeView, if set, is called at the start of each view, which fails with its error.
	beforeView func(id uint32) error
}

func (n *splitNode) Current() *shard.Map { return n.known.Current() }

func (n *splitNode) Shards() []uint32 { return n.known.Shards() }

func (n *splitNode) ShardOf(tenant, jobID string) uint32 { return n.known.ShardOf(tenant, jobID) }

func (n *splitNode) View(ctx context.Context, id uint32, stale bool, fn func(rows.Reader) error) error {
	if n.beforeView != nil {
		if err := n.beforeView(id); err != nil {
			return err
		}
	}
	return n.fakeBackend.View(ctx, id, stale, func(r rows.Reader) error {
		if split := rows.SealOf(r); split != nil && (!stale || !n.Current().Has(id)) {
			n.known.Publish(n.newest.Current())
			return &shard.Retired{Shard: id, Version: split.MapVersion}
		}
		return fn(r)
	})
}

// splitScene is a scene on a splitNode.
type splitScene struct {
	*scene
	node *splitNode
}

// newSplitScene returns a scene with the shards 1 and 2, whose node hears of each split at once.
func newSplitScene(t *testing.T) *splitScene {
	live := shard.NewLiveMap(shard.EvenMap(1, 1, 2))
	return sceneOn(t, &splitNode{fakeBackend: newFakeBackend(2), known: live, newest: live})
}

func sceneOn(t *testing.T, n *splitNode) *splitScene {
	return &splitScene{&scene{withHandlers(must(assembleOn(n, Options{Logger: testLogger(t)}))), t, n.fakeBackend}, n}
}

// lagging returns another node of the cluster, which has heard of no split.
func (s *splitScene) lagging() *splitScene {
	return sceneOn(s.t, &splitNode{fakeBackend: s.b, known: shard.NewLiveMap(s.node.Current().First()), newest: s.node.newest})
}

// split halves each shard in turn. Its children get the next two ids, and the sealed parent stays in the backend.
func (s *splitScene) split(parents ...uint32) {
	s.b.mu.Lock()
	defer s.b.mu.Unlock()
	for _, id := range parents {
		m, parent, heirID := s.node.newest.Current(), s.b.shard(id), uint32(len(s.b.shards)+1)
		slots := m.SlotsOf(id)
		split := shard.Split{Parent: id, Heir: heirID, Other: heirID + 1, Pivot: slots[len(slots)/2], Version: m.Version() + 1}
		stored := &storagev1.Split{Parent: id, Heir: split.Heir, Other: split.Other, Pivot: uint32(split.Pivot), MapVersion: split.Version}
		for _, cmd := range []*storagev1.Command{{BeginSplit: &storagev1.BeginSplit{Split: stored}}, {SealSplit: &storagev1.SealSplit{Split: stored}}} {
			if refusal := parent.apply(s.b.now, cmd).Refusal; refusal != nil {
				s.t.Errorf("split shard %d: %s", id, refusal.Message)
			}
		}
		heir, other := partition.SplitViews(parent.state)
		for _, rows := range []rows.Reader{heir, other} {
			child := &fakeShard{id: uint32(len(s.b.shards) + 1), state: memoryState{}, index: parent.index}
			rows.Scan([]byte{'a'}, []byte{'z' + 1}, func(key, value []byte) bool {
				child.state.Set(key, bytes.Clone(value))
				return true
			})
			child.machine, s.b.shards = fsm.Open(child.id, child.state), append(s.b.shards, child)
		}
		s.node.newest.Publish(must(m.Apply(split)))
	}
}
