package split

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// fixture is a healthy cluster of four nodes. Shard 1 of its two shards is on a, b and c.
type fixture struct {
	Observation
	t           *testing.T
	metas       map[uint32]*storagev1.Meta
	request     backend.SplitRequest
	coordinator Coordinator
}

func newFixture(t *testing.T) *fixture {
	f := &fixture{t: t, request: backend.SplitRequest{Shard: 1}}
	f.setShards(2)
	f.NowMS, f.Reports = 1e12, map[string]*Report{}
	placed := control.Shard{ID: 1, Gen: 1}
	for i, name := range []string{"a", "b", "c", "d"} {
		store := control.StoreRecord{UUID: name, Name: name, State: control.StoreUp, Live: true}
		f.Placement.Stores = append(f.Placement.Stores, control.StoreView{StoreRecord: store})
		if i < control.MaxReplicas {
			placed.Replicas = append(placed.Replicas, control.Replica{RID: uint64(i + 1), Store: name})
			f.Reports[name] = &Report{HasReplica: true, Healthy: true, MapVersion: 1, ShardBytes: 400}
		}
	}
	f.Placement.Wanted, f.Placement.Actual = []control.Shard{placed}, map[uint32]control.Actual{1: {Gen: 1}}
	return f
}

func (f *fixture) setShards(n uint32) {
	var ids []uint32
	f.metas = map[uint32]*storagev1.Meta{}
	for i := range n {
		ids, f.metas[i+1] = append(ids, i+1), &storagev1.Meta{}
	}
	f.Map = shard.EvenMap(1, ids...)
	f.LocalMap = f.Map
}

// setSlots gives shard 1 only n slots.
func (f *fixture) setSlots(n int) {
	var err error
	slots := append(slices.Repeat([]uint32{1}, n), slices.Repeat([]uint32{2}, keys.Slots-n)...)
	if f.Map, err = shard.NewMap(1, []uint32{1, 2}, [keys.Slots]uint32(slots)); err != nil {
		f.t.Fatal(err)
	}
}

func (f *fixture) plan() (control.SplitRecord, error) { return Plan(&f.Cluster, f.metas, f.request) }

func TestPlanRefusesAnUnsafeSplit(t *testing.T) {
	for name, c := range map[string]struct {
		change  func(*fixture)
		refusal string
	}{
		"unknown shard":         {func(f *fixture) { f.request.Shard = 3 }, "no shard 3"},
		"another split":         {func(f *fixture) { f.Record.Phase = backend.SplitRetiring }, "one runs at a time"},
		"switchover":            {func(f *fixture) { f.Placement.Regions.Switchover = &control.Switchover{To: "us"} }, "switchover to region us"},
		"unreachable standby":   {func(f *fixture) { f.Placement.Wanted[0].Standbys = []control.Replica{{RID: 4, Store: "d"}} }, ""},
		"failed split":          {func(f *fixture) { f.Record.Phase = backend.SplitFailed }, ""},
		"maximum of shards":     {func(f *fixture) { f.setShards(maxShards) }, "maximum of 1024"},
		"last two slots":        {func(f *fixture) { f.setSlots(2) }, ""},
		"one below the maximum": {func(f *fixture) { f.setShards(maxShards - 1) }, ""},
		"single slot":           {func(f *fixture) { f.setSlots(1) }, "single slot"},
		"quarantine":            {func(f *fixture) { f.metas[2].Quarantine = &storagev1.Quarantine{} }, "quarantine"},
		"unavailable shard":     {func(f *fixture) { f.metas[2] = nil }, "shard 2 cannot be read"},
		"forgotten split":       {func(f *fixture) { f.metas[2].Split = &storagev1.Split{} }, "earlier split"},
		"moving replicas":       {func(f *fixture) { f.Placement.Wanted[0].Gen++ }, "being moved"},
		"draining node":         {func(f *fixture) { f.Placement.Stores[1].State = control.StoreDraining }, "node b is draining"},
		"unreachable node":      {func(f *fixture) { f.Reports["b"] = nil }, "node b is unreachable"},
		"unhealthy replica":     {func(f *fixture) { f.Reports["b"].Healthy = false }, "node b is catching up"},
		"tolerable lag":         {func(f *fixture) { f.Reports["a"].Applied = maxLag }, ""},
		"too much lag":          {func(f *fixture) { f.Reports["a"].Applied = maxLag + 1 }, "node b is catching up"},
		"just enough disk":      {func(f *fixture) { f.Reports["c"].SpareBytes = new(uint64(501)) }, ""},
		"too little disk":       {func(f *fixture) { f.Reports["c"].SpareBytes = new(uint64(500)) }, "node c has 0 MiB"},
		"key limits":            {func(f *fixture) { f.KeyLimited = []string{"mail"} }, "queues: mail"},
		"many key limits":       {func(f *fixture) { f.KeyLimited = make([]string, maxListedQueues+1) }, "and 1 more"},
		"accepted key limits":   {func(f *fixture) { f.KeyLimited, f.request.LoosenKeyLimits = []string{"mail"}, true }, ""},
		"dry run of key limits": {func(f *fixture) { f.KeyLimited, f.request.DryRun = []string{"mail"}, true }, ""},
	} {
		f := newFixture(t)
		c.change(f)
		r, err := f.plan()
		if err == nil {
			_, err = f.Map.Apply(r.Split)
		}
		if (err != nil) != (c.refusal != "") || err != nil && (!errors.As(err, new(*shard.Refused)) || !strings.Contains(err.Error(), c.refusal)) {
			t.Errorf("%s: got %v, want %q", name, err, c.refusal)
		}
	}
}

func TestPlanNeverReusesAnID(t *testing.T) {
	for _, c := range []struct{ recorded, cancelledHeir, want uint32 }{{0, 0, 3}, {8, 0, 9}, {4, 7, 9}} {
		f := newFixture(t)
		f.Record.Other, f.metas[2].CancelledHeir = c.recorded, c.cancelledHeir
		if r, err := f.plan(); err != nil || r.Heir != c.want || r.Other != c.want+1 {
			t.Errorf("%+v: planned %+v; error: %v", c, r.Split, err)
		}
	}
}

func TestAnOperatorCanCancelUntilTheSeal(t *testing.T) {
	for from, want := range map[backend.SplitPhase]backend.SplitPhase{
		backend.SplitCopying: backend.SplitCancelling, backend.SplitVerifying: backend.SplitCancelling,
		backend.SplitCancelling: backend.SplitCancelling, backend.SplitCancelled: backend.SplitCancelled,
		backend.SplitFailed: backend.SplitCancelled, backend.SplitSealing: "",
	} {
		f := begun(t)
		f.Record.Phase = from
		if r, err := Cancel(f.Record, f.Map, 1); (err != nil) != (want == "") || err == nil && r.Phase != want {
			t.Errorf("%s became %s; error: %v", from, r.Phase, err)
		}
		if _, err := Cancel(f.Record, f.Map, 2); err == nil {
			t.Errorf("%s: another shard's split was cancelled", from)
		}
	}
}
