package admin

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/shard"
)

// regionCluster is a control plane in memory with a scripted view. Its one shard and its members are on the first three nodes.
type regionCluster struct {
	*control.MemoryPlane
	control.Membership
	memory   *control.Memory
	view     control.View
	operator *RegionOperator
	reported control.Regions
	// beforeWrite runs once, after the next view has been read.
	beforeWrite func()
}

func newCluster(regions ...string) *regionCluster {
	c := &regionCluster{memory: control.NewMemory()}
	c.MemoryPlane, c.view.Wanted = c.memory.Plane(), []control.Shard{{ID: 1}}
	for i, region := range regions {
		name := fmt.Sprint("n", i+1)
		c.view.Stores = append(c.view.Stores, control.StoreView{StoreRecord: control.StoreRecord{
			UUID: name, Name: name, State: control.StoreUp, Live: true, Locality: control.Locality{Region: region},
		}})
		if i < control.MaxReplicas {
			c.view.Wanted[0].Replicas = append(c.view.Wanted[0].Replicas, control.Replica{Store: name})
		}
	}
	c.operator = &RegionOperator{
		Plane: c, Members: func() control.Membership { return c }, Clustered: true, Logger: slog.New(slog.DiscardHandler),
		Report: func(_ context.Context, r control.Regions) { c.reported = r },
	}
	return c
}

func (c *regionCluster) Placement(ctx context.Context) (v control.View, err error) {
	v = c.view
	v.Regions, err = control.GetRegions(ctx, c)
	if interfere := c.beforeWrite; interfere != nil {
		c.beforeWrite = nil
		interfere()
	}
	return v, err
}

func (c *regionCluster) Members(context.Context) (members []control.Member, _ error) {
	for _, s := range c.view.Stores[:control.Voters] {
		members = append(members, control.Member{Name: control.MemberName(s.Name, s.UUID)})
	}
	return members, nil
}

// run carries out "set HOME [STANDBY]" or "switchover TO".
func (c *regionCluster) run(t *testing.T, command string) error {
	words := append(strings.Fields(command), "")
	if words[0] == "set" {
		return c.operator.SetRegions(t.Context(), words[1], words[2])
	}
	return c.operator.SwitchOver(t.Context(), words[1])
}

func (c *regionCluster) stored(t *testing.T) control.Regions {
	r, err := control.GetRegions(t.Context(), c)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func describe(r control.Regions) string {
	text := fmt.Sprintf("%s/%s epoch %d", r.Home, r.Standby, r.Epoch)
	if r.Switchover != nil {
		text += fmt.Sprintf(" %s to %s", r.Switchover.Phase, r.Switchover.To)
	}
	return text
}

func TestCallsChangeTheRecordAndAreSafeToRepeat(t *testing.T) {
	for _, tc := range []struct{ nodes, commands, want string }{
		{"eu eu eu", "set eu us", "eu/us epoch 1"},
		{"eu eu eu", "set eu " + strings.Repeat("u", 63), "eu/" + strings.Repeat("u", 63) + " epoch 1"},
		{"eu eu eu us", "set eu us, set eu", "eu/ epoch 1"},
		{"eu us eu us eu us", "set eu us", "eu/us epoch 1 moving-shards to eu"},
		{"eu eu eu us us us", "set eu us, switchover eu", "eu/us epoch 1"},
		{"eu eu eu us us us", "set eu us, switchover us", "eu/us epoch 1 preparing to us"},
		{"eu eu eu us us us", "set eu us, switchover us, switchover eu", "eu/us epoch 1"},
		{"eu eu eu us us us", "set us eu, switchover eu", "eu/us epoch 2 moving-shards to eu"},
	} {
		c := newCluster(strings.Fields(tc.nodes)...)
		for command := range strings.SplitSeq(tc.commands, ", ") {
			err := c.run(t, command)
			first := c.stored(t)
			if err = errors.Join(err, c.run(t, command)); err != nil || c.stored(t).Revision != first.Revision {
				t.Errorf("%s: repeating %q fails or writes: %v", tc.commands, command, err)
			}
		}
		if got := describe(c.stored(t)); got != tc.want || c.reported.Revision != c.stored(t).Revision {
			t.Errorf("%s: stored %q and reported %+v, want %q", tc.commands, got, c.reported, tc.want)
		}
	}
}

func TestARefusalSaysWhyAndChangesNothing(t *testing.T) {
	nothing := func(*regionCluster) {}
	for _, tc := range []struct {
		before  string
		change  func(*regionCluster)
		command string
		want    string
	}{
		{"", func(c *regionCluster) { c.operator.Clustered = false }, "set eu us", "this node is the whole cluster"},
		{"", nothing, "set eu,zone=a us", "1 to 63 letters"},
		{"", nothing, "set eu " + strings.Repeat("u", 64), "1 to 63 letters"},
		{"", nothing, "switchover \x1b[2J", `"\x1b[2J" must have`},
		{"", nothing, "set ue us", "outside region ue, which needs 3 running nodes to take them and has 0"},
		{"", func(c *regionCluster) { c.view.Stores[1].Locality = control.Locality{Zone: "a"} }, "set eu us", "no region: n2"},
		{"", nothing, "switchover us", "the cluster has no regions"},
		{"set eu us", nothing, "set us eu", "the home is eu"},
		{"set eu us", nothing, "switchover ap", "ap is not the standby region"},
		{"set eu us", func(c *regionCluster) { c.view.Stores[5].Live = false }, "switchover us", "needs 3 running nodes that are not draining, and has 2"},
		{"set eu us", func(c *regionCluster) { c.view.Wanted[0].Frozen = true }, "switchover us", "shard 1 is being split"},
		{"set us eu", nothing, "set us", "a switchover to us is running"},
	} {
		c := newCluster("eu", "eu", "eu", "us", "us", "us")
		if tc.before != "" {
			if err := c.run(t, tc.before); err != nil {
				t.Fatal(err)
			}
		}
		tc.change(c)
		before := c.stored(t).Revision
		err := c.run(t, tc.command)
		if !errors.As(err, new(*shard.Refused)) || !strings.Contains(err.Error(), tc.want) || c.stored(t).Revision != before {
			t.Errorf("%q: got %v and %+v, want a refusal with %q", tc.command, err, c.stored(t), tc.want)
		}
	}
}

func TestAHomeWithoutNodesCanBeRenamed(t *testing.T) {
	c := newCluster("ap", "ap", "ap")
	err := errors.Join(control.PutRegions(t.Context(), c, control.Regions{Home: "eu", Epoch: 4}), c.run(t, "set ap"))
	if got := describe(c.stored(t)); err != nil || got != "ap/ epoch 5" {
		t.Errorf("got %q, %v", got, err)
	}
}

func TestACancellationThatRacesWithTheCommitBecomesAReversal(t *testing.T) {
	c := newCluster("eu", "eu", "eu", "us", "us", "us")
	err := errors.Join(c.run(t, "set eu us"), c.run(t, "switchover us"))
	c.beforeWrite = func() {
		r := c.stored(t)
		r.Home, r.Standby, r.Epoch, r.Switchover.Phase = "us", "eu", 2, control.SwitchoverMovingShards
		if err := control.PutRegions(t.Context(), c, r); err != nil {
			t.Error(err)
		}
	}
	err = errors.Join(err, c.run(t, "switchover eu"))
	if got := describe(c.stored(t)); err != nil || got != "eu/us epoch 3 moving-shards to eu" {
		t.Errorf("got %q, %v", got, err)
	}
}

func TestCallsAreUnavailableWithoutTheControlPlane(t *testing.T) {
	c := newCluster("eu", "eu", "eu")
	c.memory.SetUnavailable(true)
	if err := c.run(t, "set eu us"); !errors.As(err, new(*shard.Unavailable)) {
		t.Errorf("got %v", err)
	}
}
