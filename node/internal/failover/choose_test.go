package failover

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/node/replica"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
)

// The tests' cluster begins with shards 1 and 2. It splits 1 into 3 and 4, and then 4 into 5 and 6.
var (
	firstSplit  = shard.Split{Parent: 1, Heir: 3, Other: 4, Pivot: 1024, Version: 2}
	secondSplit = shard.Split{Parent: 4, Heir: 5, Other: 6, Pivot: 1536, Version: 3}
)

func ok(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func mapAfter(splits ...shard.Split) *shard.Map {
	m := shard.EvenMap(1, 1, 2)
	for _, s := range splits {
		m, _ = m.Apply(s)
	}
	return m
}

func holding(name string, m *shard.Map, replicas ...Replica) Report {
	return Report{Node: Node{Store: name, Name: name}, Inventory: Inventory{Map: m.Encode(), Replicas: replicas}}
}

// at returns a replica whose recovery point equals its index.
func at(id uint32, term, index uint64) Replica {
	return Replica{Shard: id, Term: term, Index: index, PointMS: int64(index)}
}

func (r Replica) with(change func(*Replica)) Replica {
	change(&r)
	return r
}

func sealedBy(s shard.Split) func(*Replica) { return func(r *Replica) { r.Seal = s } }
func bornOf(s shard.Split) func(*Replica)   { return func(r *Replica) { r.Birth = s } }

func inQuarantine(r *Replica) { r.InQuarantine = true }

func TestChoose(t *testing.T) {
	before, once, twice := mapAfter(), mapAfter(firstSplit), mapAfter(firstSplit, secondSplit)
	cancelled := shard.Split{Parent: 2, Heir: 3, Other: 4, Pivot: 3000, Version: 2}
	for name, c := range map[string]struct {
		reports []Report
		// want has SHARD=STORE/SOURCE@POINT for each shard.
		want string
	}{
		"one standby of each shard": {
			[]Report{holding("a", before, at(1, 6, 20)), holding("b", before, at(2, 6, 30))}, "1=a/1@20 2=b/2@30",
		},
		"a shard without a replica is lost": {[]Report{holding("a", before, at(2, 6, 30))}, "1=lost 2=a/2@30"},
		"in a switchover, the term counts before the index": {
			[]Report{holding("a", before, at(1, 6, 90), at(2, 7, 31)), holding("b", before, at(1, 7, 20), at(2, 7, 30))}, "1=b/1@20 2=a/2@31",
		},
		"identical replicas share the shards and their latest point": {
			[]Report{
				holding("a", before, at(1, 6, 20), at(2, 6, 30)),
				holding("b", before, at(1, 6, 20).with(func(r *Replica) { r.PointMS = 99 }), at(2, 6, 30)),
			},
			"1=a/1@99 2=b/2@30",
		},
		"a returning node's newer replica beats a promoted one": {
			[]Report{holding("a", before, at(1, 6, 90)), holding("b", before, at(1, 6, 20).with(inQuarantine), at(2, 6, 30))}, "1=a/1@90 2=b/2@30",
		},
		"an older parent is split if the newer one is in quarantine": {
			[]Report{holding("a", once, at(1, 6, 10)), holding("b", before, at(1, 6, 20).with(inQuarantine), at(2, 6, 30))},
			"2=b/2@30 3=a/1@10 4=a/1@10",
		},
		"both children survive on different nodes": {
			[]Report{holding("a", once, at(1, 6, 20), at(3, 7, 40)), holding("b", once, at(2, 6, 30), at(4, 7, 50))}, "2=b/2@30 3=a/3@40 4=b/4@50",
		},
		"a seal that no map has": {
			[]Report{holding("a", before, at(1, 6, 20).with(sealedBy(firstSplit)), at(2, 6, 30))}, "2=a/2@30 3=a/1@20 4=a/1@20",
		},
		"children that no map has": {
			[]Report{holding("a", before, at(2, 6, 30), at(3, 7, 40).with(bornOf(firstSplit)), at(4, 7, 50).with(bornOf(firstSplit)))},
			"2=a/2@30 3=a/3@40 4=a/4@50",
		},
		"a parent behind the seal, and one child elsewhere": {
			[]Report{holding("a", before, at(1, 6, 20)), holding("b", once, at(2, 6, 30), at(4, 7, 50))}, "2=b/2@30 3=a/1@20 4=a/1@20",
		},
		"one child without its parent": {[]Report{holding("a", once, at(2, 6, 30), at(4, 7, 50))}, "2=a/2@30 3=lost 4=a/4@50"},
		"a parent that is two splits behind": {
			[]Report{holding("a", before, at(1, 6, 20)), holding("b", twice, at(2, 6, 30), at(3, 7, 40), at(5, 8, 60))},
			"2=b/2@30 3=a/1@20 5=a/1@20 6=a/1@20",
		},
		"grandchildren stand for their parent": {
			[]Report{holding("a", before, at(1, 6, 20)), holding("b", twice, at(2, 6, 30), at(3, 7, 40), at(5, 8, 60), at(6, 8, 70))},
			"2=b/2@30 3=b/3@40 5=b/5@60 6=b/6@70",
		},
		"the seal of an overwritten log is ignored": {
			[]Report{holding("a", before, at(1, 6, 90).with(sealedBy(firstSplit))), holding("b", before, at(1, 7, 20), at(2, 6, 30))},
			"1=b/1@20 2=b/2@30",
		},
		"a seal that contradicts the map is ignored": {
			[]Report{holding("a", before, at(2, 6, 30).with(sealedBy(cancelled))), holding("b", once, at(3, 7, 40), at(4, 7, 50))},
			"2=a/2@30 3=b/3@40 4=b/4@50",
		},
		"a parent in quarantine cannot be split": {
			[]Report{holding("a", once, at(1, 6, 20).with(inQuarantine), at(2, 6, 30), at(4, 7, 50))},
			"2=a/2@30 3=lost 4=a/4@50",
		},
	} {
		t.Run(name, func(t *testing.T) {
			for range 2 {
				plan, err := Choose(c.reports)
				ok(t, err)
				var got []string
				var ids []uint32
				for _, s := range plan.Shards {
					text := fmt.Sprintf("%d=%s/%d@%d", s.Shard, s.Store, s.Source, s.PointMS)
					if s.Store == "" {
						text = fmt.Sprintf("%d=lost", s.Shard)
					}
					got, ids = append(got, text), append(ids, s.Shard)
				}
				m, err := shard.DecodeMap(plan.Map)
				ok(t, err)
				if strings.Join(got, " ") != c.want || !slices.Equal(ids, m.Shards()) {
					t.Errorf("got %v for the map's shards %v, want %s", got, m.Shards(), c.want)
				}
				slices.Reverse(c.reports) // the order must not matter
			}
		})
	}
}

func TestARecoveryPointIsTheLatestThatIsProven(t *testing.T) {
	for name, c := range map[string]struct {
		meta          *storagev1.Meta
		covered, want int64
	}{
		"an idle standby":        {&storagev1.Meta{ClockMs: 10}, 50, 50},
		"a voter":                {&storagev1.Meta{ClockMs: 10}, 0, 10},
		"a sealed parent":        {&storagev1.Meta{ClockMs: 10, Split: &storagev1.Split{}, Seal: &storagev1.Seal{}}, 50, 10},
		"an unreleased recovery": {&storagev1.Meta{ClockMs: 10, Quarantine: &storagev1.Quarantine{BackupMs: 5}}, 50, 5},
	} {
		if got := describe(replica.LogTail{}, c.meta, c.covered).PointMS; got != c.want {
			t.Errorf("%s: got %d, want %d", name, got, c.want)
		}
	}
}
