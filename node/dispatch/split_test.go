package dispatch

import (
	"bytes"
	"slices"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// sealedHost has only the meta row of a sealed shard, and a map that has not heard of the split.
type sealedHost struct {
	*fixture
	meta []byte
}

func (h sealedHost) Rows(uint32) Rows              { return h }
func (h sealedHost) Get(key []byte) ([]byte, bool) { return h.meta, bytes.Equal(key, keys.Meta()) }

func TestOnlyTheFirstLeaderOfAChildReleasesItsParentsUndeliveredLeases(t *testing.T) {
	split := &storagev1.Split{Parent: 0, Heir: 1, Other: 2, Pivot: uint32(keys.Slot("t", "job"))}
	meta, err := (&storagev1.Meta{Split: split, Seal: &storagev1.Seal{Index: 1, Term: 5}}).MarshalVT()
	if err != nil {
		t.Fatal(err)
	}
	for term, want := range map[uint64][]uint64{6: {1, 2, 3, 5}, 7: {5}} {
		d, err := New(Config{}, sealedHost{&fixture{}, meta})
		if err != nil {
			t.Fatal(err)
		}
		release := func(claim string, fencing uint64) {
			d.Release([]*storagev1.Execution{{Tenant: "t", JobId: "job", Incarnation: 1, Kind: 1, NominalMs: 1, ClaimId: claim, Fencing: fencing}})
		}
		d.Takeover(split.Parent, 5)
		parent := d.shards.byID[split.Parent]
		parent.leases.Add(&storagev1.Execution{ClaimId: "retried", Fencing: 4})
		d.leases.MarkShared("retried")
		release("in flight", 1)
		parent.takeReleases()
		release("queued", 2)
		d.StepDown(split.Parent)
		release("without a leader", 3)
		release("retried", 4)
		d.Takeover(split.Heir, term)
		d.Takeover(split.Other, term)
		release("afterwards", 5)

		var got []uint64
		for _, c := range d.shards.byID[split.Other].takeReleases() {
			got = append(got, c.Fencing)
		}
		if inHeir := d.shards.byID[split.Heir].takeReleases(); !slices.Equal(got, want) || len(inHeir) != 0 {
			t.Errorf("term %d: the job's shard releases %v, want %v; its sibling releases %v", term, got, want, inHeir)
		}
	}
}
