package placement

import (
	"cmp"
	"slices"

	"github.com/carillon-scheduler/carillon/control"
)

// maxSpreading limits the changes that spread shards over zones. It leaves room for replacing lost replicas.
const maxSpreading = MaxChanging / 2

// The placer measures a shard's spread by the number of pairs of its replicas that share a zone. spread only makes
// moves that lower that number, and rebalance only those that keep it and even out the stores, so neither undoes the
// other's work.

// crowding counts the replicas of s, except the one on instead, that are in the same zone as store.
func (p *placer) crowding(s control.Shard, store, instead string) (n int) {
	if !p.zoned {
		return 0
	}
	for _, r := range s.Replicas {
		if r.Store != instead && control.SameZone(p.stores[r.Store].Locality, p.stores[store].Locality) {
			n++
		}
	}
	return n
}

// spread moves replicas out of zones that have more of a shard than necessary.
func (p *placer) spread(wanted []control.Shard) {
	unusable := func(r control.Replica) bool { return !slices.Contains(p.usable, r.Store) }
	stable := p.stable(p.usable)
	for _, s := range wanted {
		if p.changing >= maxSpreading {
			return
		}
		if s.Frozen || p.changed[s.ID] || !p.settled(s) || slices.ContainsFunc(s.Replicas, unusable) {
			continue
		}
		if i, to, ok := p.spreadingMove(s, stable); ok {
			next := control.CloneShard(s)
			p.move(&next, i, to)
			p.propose(s, next)
		}
	}
}

// stable returns the stores that have been live for settleTime. One that has just returned may fail again.
func (p *placer) stable(stores []string) []string {
	return slices.DeleteFunc(slices.Clone(stores), func(store string) bool { return p.stores[store].For < settleTime })
}

// spreadingMove returns the index of a replica of s and one of the candidate stores, such that moving it there improves
// the shard's spread. It prefers the replica on the fullest store, and then a follower.
func (p *placer) spreadingMove(s control.Shard, candidates []string) (index int, to string, ok bool) {
	from := ""
	for i, r := range s.Replicas {
		crowding := p.crowding(s, r.Store, r.Store)
		if crowding == 0 {
			continue
		}
		target, found := p.bestOf(candidates, s, r.Store)
		if !found || p.crowding(s, target, r.Store) >= crowding {
			continue
		}
		if fuller := cmp.Compare(p.replicas[r.Store], p.replicas[from]); !ok || fuller > 0 || fuller == 0 && p.v.Leaders[s.ID] == from {
			index, from, to, ok = i, r.Store, target, true
		}
	}
	return index, to, ok
}

// SeedStores chooses and orders the stores for a Seed, which places each shard on neighbours in the list. The zones
// alternate. If there are enough zones for every replica, each contributes as many stores as the smallest one has, so
// that no neighbours share a zone. The other stores receive their replicas by rebalancing. Unless all stores have a
// locality, each counts as a zone of its own, which keeps the list as it is.
func SeedStores(live []control.StoreRecord) (uuids []string) {
	zoned := len(control.Unlocated(live)) == 0
	var zones [][]control.StoreRecord
	for _, s := range live {
		i := slices.IndexFunc(zones, func(zone []control.StoreRecord) bool {
			return zoned &&
				control.SameZone(zone[0].Locality, s.Locality)
		})
		if i < 0 {
			i, zones = len(zones), append(zones, nil)
		}
		zones[i] = append(zones[i], s)
	}
	for round := range live {
		var next []string
		for _, zone := range zones {
			if round < len(zone) {
				next = append(next, zone[round].UUID)
			}
		}
		if len(zones) >= control.MaxReplicas && len(next) < len(zones) {
			break
		}
		uuids = append(uuids, next...)
	}
	return uuids
}
