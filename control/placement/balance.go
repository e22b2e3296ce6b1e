package placement

import (
	"cmp"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/control"
)

const (
	// MaxTransfers is the most leadership transfers that one call of BalanceLeaders returns.
	MaxTransfers = 5
	// maxSkew is how many more leaderships the busiest store may have than the idlest.
	maxSkew = 2
	// settleTime is how long a store must have been live before it receives leaderships.
	settleTime = time.Minute
)

// Transfer is a planned move of a shard's leadership from one store to another.
type Transfer struct {
	Shard    uint32
	From, To string
}

// BalanceLeaders plans leadership transfers. It first empties the draining stores. It then moves leaderships from the
// store with the most toward the store with the fewest, through intermediate stores if the two share no shard, until
// they differ by at most two.
//
// It never picks a store that is unfit or has been live for less than a minute, or a shard whose replicas are changing. It
// returns at most MaxTransfers transfers, and always the same ones for the same view.
func BalanceLeaders(v control.View) []Transfer {
	b := newBalancer(v)
	b.drain()
	for len(b.transfers) < MaxTransfers && b.level() {
	}
	return b.transfers
}

// PackLeaders is like BalanceLeaders, but moves all leaderships to the store that has the most, so that clients can go there and
// nothing is forwarded. It does so only while every home store holds every shard, and thus applies every entry anyway. Otherwise it
// returns the plan of BalanceLeaders.
func PackLeaders(v control.View) []Transfer {
	stores := slices.DeleteFunc(slices.Clone(v.Stores), func(s control.StoreView) bool {
		return s.State == control.StoreGone || !v.Regions.IsHome(s.Locality)
	})
	if len(stores) > control.MaxReplicas {
		return BalanceLeaders(v)
	}
	b, busiest := newBalancer(v), ""
	for _, s := range stores {
		if s.Live && s.State == control.StoreUp && (busiest == "" || b.leads[s.UUID] > b.leads[busiest]) {
			busiest = s.UUID
		}
	}
	for _, shard := range b.shards {
		if slices.Contains(b.targets, busiest) && b.leader[shard] != busiest && b.votes(shard, busiest) && len(b.transfers) < MaxTransfers {
			b.transfer(shard, busiest)
		}
	}
	b.drain()
	return b.transfers
}

type balancer struct {
	v control.View
	// sources are the stores that take part in balancing, sorted by node id, and targets those of them that may receive leaderships.
	sources, targets []string
	// leads counts each store's leaderships.
	leads map[string]int
	// leader holds the leading store of each shard that may be moved. A shard is deleted once its move is planned.
	leader    map[uint32]string
	shards    []uint32
	transfers []Transfer
}

func newBalancer(v control.View) *balancer {
	b := &balancer{v: v, leads: map[string]int{}, leader: map[uint32]string{}}
	for _, s := range v.Stores {
		if !control.IsUp(s.StoreRecord) || s.For < settleTime || !v.Regions.IsHome(s.Locality) {
			continue
		}
		b.sources = append(b.sources, s.UUID)
		if !s.Unfit {
			b.targets = append(b.targets, s.UUID)
		}
	}
	for _, s := range v.Wanted {
		leader, led := v.Leaders[s.ID]
		if !led {
			continue
		}
		b.leads[leader]++
		if a, published := v.Actual[s.ID]; published && a.Gen == s.Gen {
			b.leader[s.ID] = leader
			b.shards = append(b.shards, s.ID)
		}
	}
	return b
}

// drain plans transfers away from the draining stores.
func (b *balancer) drain() {
	for _, s := range b.v.Stores {
		if s.State != control.StoreDraining {
			continue
		}
		for _, shard := range b.shards {
			if b.leader[shard] != s.UUID || len(b.transfers) == MaxTransfers {
				continue
			}
			if to, ok := b.idlest(shard); ok {
				b.transfer(shard, to)
			}
		}
	}
}

// idlest returns the target with the fewest leaderships among the shard's voters.
func (b *balancer) idlest(shard uint32) (string, bool) {
	best, ok := "", false
	for _, store := range b.targets {
		if b.votes(shard, store) && (!ok || b.leads[store] < b.leads[best]) {
			best, ok = store, true
		}
	}
	return best, ok
}

func (b *balancer) votes(shard uint32, store string) bool {
	return slices.ContainsFunc(b.v.Actual[shard].Voters, func(r control.Replica) bool { return r.Store == store })
}

func (b *balancer) transfer(shard uint32, to string) {
	from := b.leader[shard]
	b.transfers = append(b.transfers, Transfer{Shard: shard, From: from, To: to})
	b.leads[from]--
	b.leads[to]++
	delete(b.leader, shard)
}

// level moves one leadership away from the busiest store that can give one up, and reports whether it did. An
// underloaded store that no path reaches does not prevent the others from being balanced.
func (b *balancer) level() bool {
	from := slices.Clone(b.sources)
	slices.SortStableFunc(from, func(x, y string) int { return cmp.Compare(b.leads[y], b.leads[x]) })
	for _, most := range from {
		path := b.pathDown(most)
		if len(path) == 0 || len(b.transfers)+len(path) > MaxTransfers {
			continue
		}
		for _, hop := range path {
			b.transfer(hop.Shard, hop.To)
		}
		return true
	}
	return false
}

// pathDown searches breadth first for the shortest chain of transfers from a store to the least loaded reachable
// store. It returns nil if the two differ by at most maxSkew. Each hop is a shard that one store leads and the next
// votes in, so the intermediate stores end up with as many leaderships as before.
func (b *balancer) pathDown(from string) []Transfer {
	cameBy := map[string]Transfer{from: {}}
	fewest := from
	for queue := []string{from}; len(queue) > 0; queue = queue[1:] {
		at := queue[0]
		if b.leads[at] < b.leads[fewest] {
			fewest = at
		}
		for _, shard := range b.shards {
			if b.leader[shard] != at {
				continue
			}
			for _, to := range b.targets {
				if _, seen := cameBy[to]; !seen && b.votes(shard, to) {
					cameBy[to] = Transfer{Shard: shard, From: at, To: to}
					queue = append(queue, to)
				}
			}
		}
	}
	if b.leads[from]-b.leads[fewest] <= maxSkew {
		return nil
	}
	var path []Transfer
	for at := fewest; at != from; at = cameBy[at].From {
		path = append(path, cameBy[at])
	}
	slices.Reverse(path)
	return path
}
