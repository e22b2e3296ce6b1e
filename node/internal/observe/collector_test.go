package observe

import (
	"maps"
	"slices"
	"testing"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
)

func TestTotalsCountEitherASplitShardOrItsChildren(t *testing.T) {
	m := shard.EvenMap(1, 1)
	for _, s := range []shard.Split{{Parent: 1, Heir: 2, Other: 3, Pivot: 2048, Version: 2}, {Parent: 2, Heir: 4, Other: 5, Pivot: 1024, Version: 3}} {
		var err error
		if m, err = m.Apply(s); err != nil {
			t.Fatal(err)
		}
	}
	for name, c := range map[string]struct{ stored, want []uint32 }{
		"the replica is behind the map":  {[]uint32{1}, []uint32{1}},
		"the parent is not deleted yet":  {[]uint32{1, 2, 3}, []uint32{2, 3}},
		"both parents are still stored":  {[]uint32{1, 2, 3, 4, 5}, []uint32{3, 4, 5}},
		"the node has only a grandchild": {[]uint32{5}, []uint32{5}},
	} {
		metas := countedMetas(m, func(id uint32) *storagev1.Meta {
			if id > 1 && slices.Contains(c.stored, id) {
				return &storagev1.Meta{Birth: &storagev1.Split{}}
			}
			return &storagev1.Meta{}
		})
		if got := slices.Sorted(maps.Keys(metas)); !slices.Equal(got, c.want) {
			t.Errorf("%s: shards %v are counted, want %v", name, got, c.want)
		}
	}
}
