package split

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// growth is a cluster of one shard, with automatic splits at the lowest thresholds.
type growth struct {
	Cluster
	t      *testing.T
	policy Policy
	peers  []string
	auto   control.AutoSplitRecord
	slots  [keys.Slots]Size
}

func newGrowth(t *testing.T, nodes int) *growth {
	g := &growth{t: t, Cluster: Cluster{Map: shard.EvenMap(1, 1), NowMS: 1e12}}
	g.auto.Enabled, g.auto.MaxJobs, g.auto.MaxBytes = true, minJobs, minBytes
	for i := range nodes {
		store := control.StoreRecord{Name: fmt.Sprint("n", i+1), State: control.StoreUp, Live: true}
		g.Placement.Stores = append(g.Placement.Stores, control.StoreView{StoreRecord: store})
	}
	g.after(0)
	return g
}

// after returns the split that is due once d has passed.
func (g *growth) after(d time.Duration) Due {
	g.NowMS += d.Milliseconds()
	sizes := map[uint32]Size{}
	for slot, id := range g.Map.Slots() {
		sizes[id] = Size{sizes[id].Jobs + g.slots[slot].Jobs, sizes[id].Bytes + g.slots[slot].Bytes}
	}
	g.auto = WithNodes(g.auto, &g.Cluster, g.peers, sizes)
	return g.policy.Next(&g.Cluster, g.auto, sizes)
}

// end records the outcome of a split.
func (g *growth) end(id uint32, phase backend.SplitPhase) {
	slots, last := g.Map.SlotsOf(id), max(g.Record.Other, 1)
	s := shard.Split{Parent: id, Heir: last + 1, Other: last + 2, Pivot: slots[len(slots)/2], Version: g.Map.Version() + 1}
	if g.Record = (control.SplitRecord{Split: s, Phase: phase, EndedMS: g.NowMS}); phase == backend.SplitDone {
		var err error
		if g.Map, err = g.Map.Apply(s); err != nil {
			g.t.Fatal(err)
		}
	}
}

// wantAfter lets d pass, completes all splits that may start, and checks the number of shards and the remaining obstacle.
func (g *growth) wantAfter(d time.Duration, shards int, obstacle string) {
	g.t.Helper()
	due := g.after(d)
	for ; due.Shard != 0 && due.Obstacle == ""; due = g.after(0) {
		g.end(due.Shard, backend.SplitDone)
	}
	if got := len(g.Map.Shards()); got != shards || !strings.Contains(due.Obstacle, obstacle) || obstacle == "" && due.Shard != 0 {
		g.t.Fatalf("got %d shards and %+v, want %d and the obstacle %q", got, due, shards, obstacle)
	}
}

func (g *growth) configure(patch backend.AutoSplitPatch) {
	var err error
	if g.auto, err = Configure(g.auto, patch, g.Record); err != nil {
		g.t.Fatal(err)
	}
}

func TestMoreThanThreeNodesGetTwoShardsEach(t *testing.T) {
	for nodes, shards := range map[int]int{1: 1, 3: 1, 4: 8, 5: 10} {
		g := newGrowth(t, nodes)
		g.slots[0].Jobs = minJobs
		g.wantAfter(settleTime, shards, "")
		for _, id := range g.Map.Shards() {
			if slots := len(g.Map.SlotsOf(id)); slots > keys.Slots/min(shards, 8) {
				t.Errorf("with %d nodes, shard %d has %d slots", nodes, id, slots)
			}
		}
	}
}

func TestNodesCallForNoMoreThanTheMaximumOfShards(t *testing.T) {
	for shards, want := range map[uint32]bool{maxShards - 1: true, maxShards: false} {
		f := newFixture(t)
		f.setShards(shards)
		if got := needsMoreShards(f.Map, maxShards); got != want {
			t.Errorf("with %d shards, the need for more is %t", shards, got)
		}
	}
}

func TestOnlySettledNodesCauseSplits(t *testing.T) {
	for name, change := range map[string]func(*control.StoreView){
		"dead":                   func(s *control.StoreView) { s.Live = false },
		"draining":               func(s *control.StoreView) { s.State = control.StoreDraining },
		"second store of a node": func(s *control.StoreView) { s.Name = "n1" },
	} {
		t.Run(name, func(t *testing.T) {
			g := newGrowth(t, 4)
			healthy := g.Placement.Stores[3]
			change(&g.Placement.Stores[3])
			g.wantAfter(time.Hour, 1, "")
			g.Placement.Stores[3] = healthy
			g.after(0)
			g.wantAfter(settleTime-time.Millisecond, 1, "up for a minute")
			g.wantAfter(time.Millisecond, 8, "")
		})
	}
}

func TestAShardSplitsAboveEitherThreshold(t *testing.T) {
	for half, extra := range map[Size]Size{{Jobs: minJobs / 2}: {Jobs: 1}, {Bytes: minBytes / 2}: {Bytes: 1}} {
		g := newGrowth(t, 1)
		g.slots[0], g.slots[keys.Slots-1] = half, half
		g.wantAfter(0, 1, "")
		g.slots[1] = extra
		g.wantAfter(0, 2, "")
	}
}

func TestAHugeTagCausesOneSplitAndDelaysNoOthers(t *testing.T) {
	g := newGrowth(t, 1)
	g.slots[0].Jobs = 2*maxImbalance*minJobs + 1
	g.wantAfter(0, 2, "share a {tag}")
	g.slots[keys.Slots/2].Jobs, g.slots[keys.Slots-1].Jobs = minJobs, minJobs
	g.wantAfter(0, 3, "share a {tag}")
	g.slots[0].Jobs--
	g.wantAfter(0, 4, "share a {tag}")
}

func TestUnsuccessfulSplitsPauseAutomaticOnes(t *testing.T) {
	for _, phase := range []backend.SplitPhase{backend.SplitCancelled, backend.SplitFailed} {
		g := newGrowth(t, 4)
		for _, hours := range []time.Duration{1, 2, 4, 8, 16, 16} {
			g.end(1, phase)
			g.wantAfter(hours*time.Hour-time.Millisecond, 1, "paused until")
			if due := g.after(time.Millisecond); due.Obstacle != "" {
				t.Fatalf("after %d hours: %+v", hours, due)
			}
		}
		g.end(1, backend.SplitCopying)
		g.configure(backend.AutoSplitPatch{Enabled: new(true)}) // too early to count
		g.Record.Phase = phase
		g.wantAfter(0, 1, "paused until")
		g.configure(backend.AutoSplitPatch{Enabled: new(true)})
		g.wantAfter(0, 8, "")
	}
}

func TestAWaitingSplitIsSeldomWrittenAndBecomesBlocked(t *testing.T) {
	var r control.AutoSplitRecord
	writes := 0
	for waited := time.Duration(0); waited <= blockedAfter; waited += time.Second {
		next := WithWaiting(r, Due{Shard: 1, Obstacle: waited.String()}, 1e12+waited.Milliseconds())
		if next != r {
			writes++
		}
		if r = next; r.Waiting == "" || r.Blocked != (waited == blockedAfter) {
			t.Fatalf("after %v: %+v", waited, r)
		}
	}
	if r = WithWaiting(r, Due{}, 2e12); writes != 11 || r != (control.AutoSplitRecord{}) {
		t.Errorf("%d writes left %+v", writes, r)
	}
}

func TestOnlyTheHomeRegionsNodesCallForMoreShards(t *testing.T) {
	g := newGrowth(t, 6)
	g.Placement.Regions = control.Regions{Home: "eu", Standby: "us"}
	for i, region := range []string{"eu", "eu", "eu", "us", "us", "us"} {
		g.Placement.Stores[i].Locality.Region = region
	}
	g.wantAfter(time.Hour, 1, "")
	g.Placement.Stores[3].Locality.Region = "eu"
	g.after(0)
	g.wantAfter(time.Hour, 8, "")
}
