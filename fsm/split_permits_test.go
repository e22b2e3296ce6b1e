package fsm

import (
	"fmt"
	"slices"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/permits"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/search"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// split replaces a shard with its children. Messages from before the split may still arrive.
func (c *crowd) split(parent *crowdShard) {
	s := splitInto(parent.id, c.shards[len(c.shards)-1].id+1, keys.Slots/2)
	parent.apply(beginSplit(s))
	parent.apply(sealSplit(s))
	heir, other := childrenOf(c.t, parent.s)
	c.shards, c.mapVersion = slices.DeleteFunc(c.shards, func(sh *crowdShard) bool { return sh == parent }), s.MapVersion
	for i, rows := range []*memState{heir, other} {
		id := s.Heir + uint32(i)
		child := &crowdShard{c: c, id: id, m: Open(id, rows), s: rows, index: parent.index}
		search.ScanLeases(rows, func(e *storagev1.Execution) bool {
			child.leases = append(child.leases, e.CloneVT())
			return true
		})
		c.shards = append(c.shards, child)
		if c.coordinator == parent && int(keys.Slot(ofQueueLimit.String(), "q"))/(keys.Slots/2) == i {
			c.coordinator = child
		}
	}
}

func TestLimitsHoldWhileAHolderAndTheCoordinatorSplit(t *testing.T) {
	for _, seed := range seeds(t, 5) {
		for name, limits := range map[string]*storagev1.Limits{
			"concurrency": {Era: 1, Concurrency: 5},
			"rate":        {Era: 1, Rate: &storagev1.Rate{Starts: 1, PerMs: 1000}},
		} {
			t.Run(fmt.Sprintf("%s/seed=%d", name, seed), func(t *testing.T) {
				c := newCrowd(t, seed, 3, limits)
				for _, sh := range c.shards {
					sh.fill(100)
				}
				for _, parent := range []*crowdShard{c.shards[1], c.coordinator} {
					c.compete(400)
					c.split(parent)
				}
				c.compete(400)
				for _, sh := range c.shards {
					for len(sh.leases) > 0 {
						sh.finish()
					}
				}
				for _, sh := range c.shards {
					c.nowMS += 2 * permits.SliceMS
					sh.fill(5)
					if c.agree(sh); sh.claim(10) != int(max(limits.Concurrency, 1)) {
						t.Fatalf("shard %d cannot use the whole limit: %v", sh.id, permits.ReadGrants(c.coordinator.s, ofQueueLimit, "q"))
					}
					for len(sh.leases) > 0 {
						sh.finish()
					}
				}
			})
		}
	}
}

// compete lets random shards request permits and use them. Every start is checked against the limits.
func (c *crowd) compete(steps int) {
	for range steps {
		c.nowMS += 10
		sh := c.shards[c.r.IntN(len(c.shards))]
		switch c.r.IntN(10) {
		case 0:
			sh.finish()
		case 1, 2:
			c.ask(sh, nil)
		}
		for range 4 {
			c.deliver()
		}
		sh.claim(3)
	}
}

func TestGrantsIgnoreRequestsFromAnOlderMap(t *testing.T) {
	c := newCrowd(t, 1, 2, &storagev1.Limits{Era: 1, Concurrency: 5})
	c.mapVersion = 1
	stale := c.askItem(c.shards[0], nil)
	if g := c.keep(stale); g.MapVersion != 0 {
		t.Fatalf("a cluster that has never split stores a map version: %v", g)
	}
	c.split(c.shards[1])
	c.agree(c.shards[0])
	item := c.coordinator.apply(&storagev1.Command{AskPermits: &storagev1.AskPermits{Items: []*storagev1.AskItem{stale}}}).Items[0]
	if g := permits.ReadGrants(c.coordinator.s, ofQueueLimit, "q"); codeOf(item.Refusal) != result.Moved || len(g.Shards) != 3 ||
		permits.GrantOf(g, 2) != nil {
		t.Fatalf("refusal %+v, grants %v", item.Refusal, g)
	}
}
