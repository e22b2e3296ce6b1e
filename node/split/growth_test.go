package split

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

func (g *growth) join(name string) {
	store := control.StoreRecord{Name: name, State: control.StoreUp, Live: true}
	g.Placement.Stores = append(g.Placement.Stores, control.StoreView{StoreRecord: store})
	g.after(0)
}

// withFourthNode returns a cluster that was founded with three nodes, and has just been given another.
func withFourthNode(t *testing.T) *growth {
	g := newGrowth(t, 3)
	g.after(foundingTime)
	g.join("n4")
	return g
}

func TestSplitsForAnAddedNodeAreAnnouncedWithoutAnAlarm(t *testing.T) {
	g := withFourthNode(t)
	start := time.UnixMilli(g.NowMS).Add(time.Hour).UTC().Format(time.RFC3339)
	for _, d := range []time.Duration{0, time.Hour - time.Millisecond} {
		due := g.after(d)
		if g.auto = WithWaiting(g.auto, due, g.NowMS); g.auto.Blocked || !strings.Contains(g.auto.Waiting, "8 shards from "+start) {
			t.Fatalf("after %v: %+v", d, g.auto)
		}
	}
	if WithWaiting(g.auto, Due{Shard: 1, Obstacle: "a replica is moving"}, g.NowMS).Blocked {
		t.Error("the delay counts towards the alarm")
	}
	g.wantAfter(time.Millisecond, 8, "")
}

func TestReplacingNodesSplitsNothing(t *testing.T) {
	for name, retire := range map[string]func(*control.StoreView){
		"drained": func(s *control.StoreView) { s.State = control.StoreDraining },
		"stopped": func(s *control.StoreView) { s.Live = false },
	} {
		t.Run(name, func(t *testing.T) {
			g := withFourthNode(t)
			for i, next := range []string{"n5", "n6", "n1"} { // the last has a founder's name
				retire(&g.Placement.Stores[i])
				g.wantAfter(2*time.Minute, 1, "")
				g.join(next)
				g.wantAfter(59*time.Minute, 1, "will grow")
			}
			retire(&g.Placement.Stores[3])
			g.wantAfter(24*time.Hour, 1, "")
		})
	}
}

func TestRestartsDoNotProlongTheDelay(t *testing.T) {
	g := withFourthNode(t)
	g.Placement.Stores[3].Live, g.policy, g.peers = false, Policy{}, []string{"n1", "n2", "n3", "n4"}
	g.wantAfter(20*time.Minute, 1, "")
	g.Placement.Stores[3].Live = true
	g.wantAfter(20*time.Minute, 1, "will grow")
	g.wantAfter(20*time.Minute, 8, "")
}

func TestAChangeOfTheSettingsAppliesToAnnouncedSplits(t *testing.T) {
	g := withFourthNode(t)
	g.configure(backend.AutoSplitPatch{NewNodeDelayMS: new(3 * time.Hour.Milliseconds())})
	g.wantAfter(2*time.Hour, 1, "will grow")
	g.configure(backend.AutoSplitPatch{Enabled: new(false)})
	g.wantAfter(2*time.Hour, 1, "")
	g.configure(backend.AutoSplitPatch{Enabled: new(true), NewNodeDelayMS: new(int64(1000))})
	g.wantAfter(0, 1, "will grow")
	g.wantAfter(time.Second, 8, "")
}

func TestSplitsBySizeDoNotWaitForTheDelay(t *testing.T) {
	g := withFourthNode(t)
	g.slots[0].Jobs, g.slots[len(g.slots)-1].Jobs = minJobs, minJobs
	g.wantAfter(0, 2, "will grow")
}

func TestOnlyFoundersGetTheirShardsAfterAMinute(t *testing.T) {
	for name, tc := range map[string]struct {
		before   func(*growth)
		shards   int
		obstacle string
	}{
		"joins a new cluster": {func(g *growth) { g.after(foundingTime - time.Millisecond) }, 8, ""},
		"late peer": {func(g *growth) {
			g.auto.FoundedMS, g.peers = 0, []string{"n4"}
			g.after(0)
			g.after(time.Hour)
		}, 8, ""},
		"joins a cluster in use": {func(g *growth) { g.slots[0].Jobs = 1; g.after(time.Second) }, 1, "will grow"},
		"chosen delay":           {func(g *growth) { g.auto.NewNodeDelayMS = time.Hour.Milliseconds() }, 1, "will grow"},
	} {
		t.Run(name, func(t *testing.T) {
			g := newGrowth(t, 3)
			tc.before(g)
			g.join("n4")
			g.wantAfter(settleTime, tc.shards, tc.obstacle)
		})
	}
}

func TestStoredSettingsKeepTheDelayOrGetTheDefault(t *testing.T) {
	chosen, _ := json.Marshal(backend.AutoSplitSettings{MaxJobs: minJobs, MaxBytes: minBytes, NewNodeDelayMS: 1000})
	for encoded, want := range map[string]time.Duration{string(chosen): time.Second, `{"max_jobs":1000,"max_bytes":1048576}`: time.Hour} {
		if r, err := DecodeSettings([]byte(encoded)); err != nil || r.NewNodeDelay() != want {
			t.Errorf("%s has the delay %v; error: %v", encoded, r.NewNodeDelay(), err)
		}
	}
}
