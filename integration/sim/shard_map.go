package sim

import (
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/store"
)

// mapEvery is how often a node repeats the broadcast of its map.
const mapEvery = 2 * second

// mapKey is the store-level row that holds a node's map.
var mapKey = store.AppendKey(nil, 0, []byte{'M'})

// firstMap returns the map of a new cluster. Only splits and wide runs use the control plane's map, with its ranges of slots. Other runs
// alternate the slots between two shards, on which their pinned seeds depend.
func firstMap(cfg Config) *shard.Map {
	ids := []uint32{1, 2}
	if cfg.isWide {
		return shard.EvenMap(1, 1, 2, 3, 4, 5, 6, 7, 8, wideNodes)
	}
	if cfg.Splits {
		return shard.EvenMap(1, ids[:1+cfg.Seed/4%2]...)
	}
	m, err := shard.NewMap(1, ids, [keys.Slots]uint32(slices.Repeat(ids, keys.Slots/len(ids))))
	if err != nil {
		panic(err) // cannot happen: the arguments are constant
	}
	return m
}

// These four methods use the true map. They are for the clients and the checks, never for a node.

func (c *cluster) shardIDs() []uint32                  { return c.layout.Shards() }
func (c *cluster) randomShard() uint32                 { return oneOf(c, c.shardIDs()...) }
func (c *cluster) shardOf(tenant, jobID string) uint32 { return c.layout.ShardOf(tenant, jobID) }
func (c *cluster) home(j job) uint32                   { return c.shardOf(j.tenant, j.id) }

// knownAncestor returns id or, if the node has not learned of that shard yet, the one that has its slots in the node's map.
func (n *node) knownAncestor(id uint32) uint32 {
	if birth, _ := n.c.layout.BirthOf(id); birth.Version > n.shards.Current().Version() {
		return n.knownAncestor(birth.Parent)
	}
	return id
}

// lacksChild reports whether a shard is a child without a replica on the node. Its rows there may be an unfinished copy.
func (n *node) lacksChild(id uint32) bool {
	_, ok := n.core.Inspect(id)
	return !ok && !n.c.layout.First().Has(id)
}

// learnMap saves, uses and broadcasts a map if it is newer than the node's. It checks M1: the map has only splits that are sealed.
func (n *node) learnMap(m *shard.Map) {
	if m.Version() <= n.shards.Current().Version() {
		return
	}
	if sealed := n.c.layout.Splits(); !slices.Equal(m.Splits(), sealed[:min(len(sealed), len(m.Splits()))]) {
		n.c.fail("M1: %s learns of the splits %v, but only %v are sealed", n, m.Splits(), sealed)
	}
	b := n.engine.NewBatch()
	b.Set(mapKey, m.Encode())
	if _, err := n.engine.Commit(b, false); err != nil {
		return // the disk has failed, and the node is about to stop
	}
	n.c.logf("%s learns map version %d", n, m.Version())
	n.shards.Publish(m)
	n.broadcastMap()
}

func (n *node) broadcastMap() {
	m := n.shards.Current()
	for _, to := range n.c.nodes {
		if to != n && len(m.Splits()) > 0 {
			n.c.net.tell(n, to, func() { to.learnMap(m) })
		}
	}
}
