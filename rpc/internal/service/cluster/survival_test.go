package cluster

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

type fixture struct {
	*v1.GetClusterResponse
	controlVoters int
}

// protected has its votes on n0 to n2 in three zones, the standbys on n3, and a spare node n4 in the zone of n0.
func protected() *fixture {
	f := &fixture{controlVoters: 3, GetClusterResponse: &v1.GetClusterResponse{
		Time:    &timestamppb.Timestamp{Seconds: 1059},
		Archive: &v1.ArchiveStatus{Location: "s3://b/p", RecoveryPoint: &timestamppb.Timestamp{Seconds: 1000}},
		Regions: &v1.Regions{Home: "eu", Standby: "us", Shards: 2, ShardsWithStandby: 2, Lag: durationpb.New(29 * time.Second)},
		Shards:  []*v1.Shard{{Id: 1, Established: true}, {Id: 2, Established: true}},
	}}
	for i, locality := range []string{"eu/a", "eu/b", "eu/c", "us/a", "eu/a"} {
		region, zone, _ := strings.Cut(locality, "/")
		f.Nodes = append(f.Nodes, &v1.Node{Name: fmt.Sprint("n", i), Locality: &v1.Locality{Region: region, Zone: zone}})
	}
	for i, n := range f.Nodes[:4] {
		if i < 3 {
			n.ControlRole = v1.ControlRole_CONTROL_ROLE_VOTER
		}
		for _, s := range f.Shards {
			s.Members = append(s.Members, &v1.Replica{Node: n.Name, Active: true, Learner: i == 3, Standby: i == 3})
		}
	}
	return f
}

func (f *fixture) stop(i int) { f.Nodes[i].Unreachable, f.Nodes[i].ControlRole = true, 0 }

func (f *fixture) raise(alarm, node string) { f.Alarms = []*v1.Alarm{{Name: alarm, Node: node}} }

func TestASingleNodeIsNotGivenCommandsThatNeedACluster(t *testing.T) {
	for _, s := range assessSurvival(&v1.GetClusterResponse{Nodes: []*v1.Node{{Name: "n1", ControlRole: v1.ControlRole_CONTROL_ROLE_VOTER}}}, 1) {
		if !strings.HasPrefix(s.Command, "carillon serve ") {
			t.Errorf("%v: the command is %q", s.Scope, s.Command)
		}
	}
}

func TestWipingAndRestartingAreAdvisedOnlyWhileThereIsAQuorum(t *testing.T) {
	for name, tc := range map[string]struct {
		change    func(*fixture)
		hasQuorum bool
	}{
		"one voter down":      {func(f *fixture) { f.stop(2) }, true},
		"two voters down":     {func(f *fixture) { f.stop(1); f.stop(2); f.stop(3) }, false},
		"a shard is not led":  {func(f *fixture) { f.stop(2); f.Shards[1].Established = false }, false},
		"no control majority": {func(f *fixture) { f.stop(2); f.stop(4); f.controlVoters = 4 }, false},
	} {
		f := protected()
		tc.change(f)
		f.Archive.Problem = "control plane unavailable"
		var remedies string
		for _, s := range assessSurvival(f.GetClusterResponse, f.controlVoters) {
			remedies += s.Remedy + "\n"
		}
		if strings.Contains(remedies, "restart the nodes") != tc.hasQuorum {
			t.Errorf("%s: the remedies for a failing archive are:\n%s", name, remedies)
		}
		if strings.Contains(remedies, "empty") != tc.hasQuorum || strings.Contains(remedies, "cluster rescue") == tc.hasQuorum {
			t.Errorf("%s: the remedies are:\n%s", name, remedies)
		}
	}
}

func TestGapsFollowTheCurrentState(t *testing.T) {
	for name, tc := range map[string]struct {
		change     func(*fixture)
		gaps, text string
	}{
		"protected":                   {func(*fixture) {}, "", "manual failover to us"},
		"empty status":                {func(f *fixture) { f.Reset() }, "NODE ZONE REGION ALL_DISKS", "no voter"},
		"voter down":                  {func(f *fixture) { f.stop(2) }, "NODE ZONE", "start or reconnect n2"},
		"spare down":                  {func(f *fixture) { f.stop(4) }, "", ""},
		"fourth voter down":           {func(f *fixture) { f.stop(4); f.controlVoters = 4 }, "NODE ZONE", "for the control plane"},
		"possible voter down":         {func(f *fixture) { f.stop(4); f.controlVoters = 0 }, "NODE ZONE", "cannot see"},
		"control learner":             {func(f *fixture) { f.Nodes[2].ControlRole, f.controlVoters = v1.ControlRole_CONTROL_ROLE_LEARNER, 2 }, "NODE ZONE", "wait"},
		"shard learner":               {func(f *fixture) { f.Shards[1].Members[2].Learner = true }, "NODE ZONE", "no quorum for shard 2"},
		"snapshot":                    {func(f *fixture) { f.Shards[1].Members[2].Snapshot = true }, "NODE ZONE", "no quorum for shard 2"},
		"inactive replica":            {func(f *fixture) { f.Shards[1].Members[2].Active = false }, "NODE ZONE", "no quorum for shard 2"},
		"no leader":                   {func(f *fixture) { f.Shards[0].Established = false }, "NODE ZONE REGION", "reachable for shard 1"},
		"relayed voter":               {func(f *fixture) { f.raise("link-cut", "n1") }, "NODE ZONE", "link-cut"},
		"stalled spare":               {func(f *fixture) { f.raise("disk-stalled", "n4") }, "", ""},
		"lost disk of a rebuilt node": {func(f *fixture) { f.stop(4); f.Nodes[4].Name = "n0" }, "", ""},

		"no zone":               {func(f *fixture) { f.Nodes[1].Locality.Zone = "" }, "ZONE", "no zone is set for n1"},
		"two zones":             {func(f *fixture) { f.Nodes[1].Locality.Zone = "a" }, "ZONE", "at least three zones"},
		"crowded shard":         {func(f *fixture) { f.Shards[1].Members[2].Node = "n4" }, "ZONE", "eu/a, there is no quorum for shard 2"},
		"crowded control plane": {func(f *fixture) { f.Nodes[4].ControlRole, f.Nodes[2].ControlRole = f.Nodes[2].ControlRole, 0 }, "ZONE", "for the control"},
		"drained zone": {func(f *fixture) {
			f.Shards[1].Members[2].Node, f.Nodes[2].State = "n4", v1.StoreState_STORE_STATE_DRAINING
		}, "ZONE", "carillon cluster undrain n2"},

		"one region":      {func(f *fixture) { f.Regions = nil }, "REGION", "carillon region set"},
		"no region":       {func(f *fixture) { f.Regions, f.Nodes[0].Locality.Region = nil, "" }, "REGION", "restart n0 with a region"},
		"three regions":   {func(f *fixture) { f.Regions, f.Nodes[0].Locality.Region, f.Nodes[1].Locality.Region = nil, "x", "y" }, "", "any one region"},
		"no standby node": {func(f *fixture) { f.Regions.Standby = "asia" }, "REGION", "start nodes in asia"},
		"standby down":    {func(f *fixture) { f.stop(3); f.controlVoters = 0 }, "REGION", "start or reconnect n3"},
		"standby filling": {func(f *fixture) { f.Regions.ShardsWithStandby = 1 }, "REGION", "1 of 2"},
		"standby behind":  {func(f *fixture) { f.Regions.Lag.Seconds++ }, "REGION", "behind"},
		"old copy":        {func(f *fixture) { f.Regions.CopyTime = f.Time }, "REGION", "cannot reach"},
		"switchover":      {func(f *fixture) { f.Regions.Switchover = &v1.Switchover{To: "us"} }, "REGION", "switchover --to us"},

		"no archive":         {func(f *fixture) { f.Archive = nil }, "ALL_DISKS", "--archive-to"},
		"failing archive":    {func(f *fixture) { f.Archive.Problem = "denied" }, "ALL_DISKS", "denied"},
		"no recovery point":  {func(f *fixture) { f.Archive.RecoveryPoint = nil }, "ALL_DISKS", "no recovery point"},
		"old recovery point": {func(f *fixture) { f.Time.Seconds++ }, "ALL_DISKS", "would lose"},
		"no base":            {func(f *fixture) { f.Archive.ShardsAwaitingBase = []uint32{2} }, "ALL_DISKS", "shard 2"},
		"archive alarm":      {func(f *fixture) { f.raise("archive-behind", "n3") }, "ALL_DISKS", "archive-behind"},
		"directory":          {func(f *fixture) { f.Archive.Location = "/mnt" }, "", "only if the directory /mnt is on other disks"},
	} {
		t.Run(name, func(t *testing.T) {
			f := protected()
			tc.change(f)
			var gaps []string
			var text strings.Builder
			for i, s := range assessSurvival(f.GetClusterResponse, f.controlVoters) {
				if int(s.Scope) != i+1 || s.Detail == "" || s.Survives != (s.Remedy == "") || s.Survives != (s.Command == "") {
					t.Errorf("result %d is %v", i, s)
				}
				if fmt.Fprintln(&text, s.Detail, s.Remedy, s.Command); !s.Survives {
					gaps = append(gaps, strings.TrimPrefix(s.Scope.String(), "FAILURE_SCOPE_"))
				}
			}
			if strings.Join(gaps, " ") != tc.gaps || !strings.Contains(text.String(), tc.text) {
				t.Errorf("the gaps are %v, want [%s] and %q:\n%s", gaps, tc.gaps, tc.text, &text)
			}
		})
	}
}
