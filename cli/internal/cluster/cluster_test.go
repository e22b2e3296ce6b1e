package cluster

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/cli/internal/output"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestStatusShowsLocalitiesIfAnyNodeHasOne(t *testing.T) {
	rows := nodeRows(&carillonv1.GetClusterResponse{Nodes: []*carillonv1.Node{
		{Locality: &carillonv1.Locality{Region: "eu", Zone: "eu-1a"}}, {Locality: &carillonv1.Locality{Zone: "b"}}, {},
	}})
	for i, want := range [][2]string{{"REGION", "ZONE"}, {"eu", "eu-1a"}, {"-", "b"}, {"-", "-"}} {
		if got := [2]string(rows[i][len(rows[0])-2:]); got != want {
			t.Errorf("row %d ends with %q, want %q", i, got, want)
		}
	}
}

// The status of a cluster that is not well: a silent node, a learner that is being filled, a clock that is off.
func TestStatusOfAClusterThatIsNotWell(t *testing.T) {
	at := timestamppb.New(time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC))
	res := &carillonv1.GetClusterResponse{
		ClusterId: "c", Time: at,
		Nodes: []*carillonv1.Node{
			{
				Name: "n1", Ready: true, ShardsLed: 2, StartTime: at, State: carillonv1.StoreState_STORE_STATE_DRAINING, Replicas: 2,
				ControlRole: carillonv1.ControlRole_CONTROL_ROLE_VOTER, Controller: true, ClockOffset: durationpb.New(0),
			},
			{
				Name: "n2", StartTime: at, State: carillonv1.StoreState_STORE_STATE_UP, ClockHeld: true,
				ControlRole: carillonv1.ControlRole_CONTROL_ROLE_LEARNER, ClockOffset: durationpb.New(-310 * time.Millisecond),
			},
			{Name: "n3", State: carillonv1.StoreState_STORE_STATE_GONE, SilentSince: at, ClockHeld: true},
		},
		Shards: []*carillonv1.Shard{
			{Id: 1, Leader: "n1", Epoch: 4, Established: true, Backlog: &carillonv1.Backlog{Jobs: 7}, Members: []*carillonv1.Replica{
				{Node: "n1", Active: true}, {Node: "n2", Active: true, Learner: true, Snapshot: true, Lag: 90}, {Node: "n3", Lag: 12},
			}},
			{Id: 2, Replicas: []string{"n1", "n3"}, Backlog: &carillonv1.Backlog{Jobs: 2}},
		},
		Backlog: &carillonv1.Backlog{Jobs: 9}, UncountedShards: 1,
		Tenants: []*carillonv1.TenantLoad{{Tenant: "large", Jobs: 6, More: true}, {Tenant: "small", Jobs: 1}},
		Hot: &carillonv1.HotSpots{
			Started: 40, Tenants: []*carillonv1.HotSpot{{Tenant: "large", Started: 30, Ready: 2}, {Tenant: "small", Ready: 7}},
			FairnessKeys: []*carillonv1.HotSpot{{Tenant: "large", Queue: "mail", FairnessKey: "cust-42", Started: 20, Ready: 1}},
		},
		Alarms: []*carillonv1.Alarm{{Name: "node-silent", Node: "n1", Message: "no heartbeat from n3 for 12s", Since: at}},
	}
	var out bytes.Buffer
	p := &output.Printer{Out: &out}
	for _, rows := range [][][]string{
		clusterRows(res)[:6], nodeRows(res), shardRows(res), tenantRows(res), hotTenantRows(res.GetHot()), hotKeyRows(res.GetHot()), alarmRows(res),
	} {
		if err := p.Table(rows); err != nil {
			t.Fatal(err)
		}
	}
	want := `cluster        c
time           2026-01-01T00:00:00Z
shards         1 of 2 have an established leader
control plane  1 voters, 1 learners; controller n1
replicas       unknown for 1 shard without a leader; the others have 3, of which 1 are learners; at most 90 entries behind
skew           7 jobs in shard 1, 2 in shard 2; tenant large has 6+ of 9 jobs (66 %); not all jobs of 1 shard were counted by tenant; tenant large had 75 % of the last minute's starts; fairness key cust-42 of large had 50 %
NODE  STATE     ADDRESS  VERSION  READY  CLOCK  OFFSET  CONTROL  LEADS  REPLICAS  STARTED               LAST SEEN
n1    draining  -        -        true   ok     0s      voter    2      2         2026-01-01T00:00:00Z  -
n2    up        -        -        false  held   -310ms  learner  0      0         2026-01-01T00:00:00Z  -
n3    gone      -        -        false  -      -       -        0      0         -                     2026-01-01T00:00:00Z
SHARD  LEADER  EPOCH  STATE                REPLICAS                         LAG  APPLIED  JOBS  WAITING  READY  RUNNING  DEAD
1      n1      4      replica-unreachable  n1,n2(snapshot),n3(unreachable)  90   0        7     0        0      0        0
2      -       0      no-leader            n1,n3                            -    0        2     0        0      0        0
TENANT  JOBS
large   6+
small   1
HOT TENANT  STARTED  SHARE  READY
large       30       75 %   2
small       0        0 %    7
HOT KEY  TENANT  QUEUE  STARTED  SHARE  READY
cust-42  large   mail   20       50 %   1
ALARM        NODE  SHARD  SINCE                 MESSAGE
node-silent  n1    -      2026-01-01T00:00:00Z  no heartbeat from n3 for 12s
`
	if out.String() != want {
		t.Errorf("prints\n%s\nmust print\n%s", out.String(), want)
	}
}

// A server's answer about a shard that was not asked for is none of ours.
func TestAnswersAboutOtherShardsArePassedOver(t *testing.T) {
	asked := &carillonv1.LeaderTransfer{Shard: 3, From: "n1", Reason: "it was busy"}
	mergeTransfers(map[uint32]*carillonv1.LeaderTransfer{3: asked}, []*carillonv1.LeaderTransfer{
		{Shard: 4, From: "n2", To: "n3"}, {Shard: 3, From: "n2", To: "n2", Done: true},
	})
	if asked.From != "n1" || asked.To != "n2" || !asked.Done || asked.Reason != "" {
		t.Errorf("%v", asked)
	}
}

func TestNodeThatDoesNotRespondIsShownAsUnreachable(t *testing.T) {
	for state, want := range map[carillonv1.StoreState]string{
		carillonv1.StoreState_STORE_STATE_UP: "unreachable", carillonv1.StoreState_STORE_STATE_UNSPECIFIED: "unreachable",
		carillonv1.StoreState_STORE_STATE_DRAINING: "draining,unreachable", carillonv1.StoreState_STORE_STATE_GONE: "gone",
	} {
		rows := nodeRows(&carillonv1.GetClusterResponse{Nodes: []*carillonv1.Node{{Name: "n1", State: state, Unreachable: true}}})
		if got := rows[1][1]; got != want {
			t.Errorf("%s is shown as %q, want %q", state, got, want)
		}
	}
}

func TestStatusShowsTheRecoveryPoint(t *testing.T) {
	now := time.Date(2026, 1, 1, 0, 1, 0, 0, time.UTC)
	ago := func(d time.Duration) *timestamppb.Timestamp { return timestamppb.New(now.Add(-d)) }
	for want, archive := range map[string]*carillonv1.ArchiveStatus{
		"": nil,
		"recovery point  2026-01-01T00:00:56Z (4s ago) in s3://b/p\n": {Location: "s3://b/p", RecoveryPoint: ago(4 * time.Second)},
		"recovery point  2026-01-01T00:01:02Z (0s ago) in /a\n":       {Location: "/a", RecoveryPoint: ago(-2 * time.Second)},
		"recovery point  none yet in /a\narchive key     keep it\n":   {Location: "/a", KeyChange: "keep it"},
		"recovery point   none yet in /a; awaiting a base of 2 shards\narchive problem  n2: denied\n": {
			Location: "/a", ShardsAwaitingBase: []uint32{1, 4}, Problem: "n2: denied",
		},
	} {
		var got strings.Builder
		err := (&output.Printer{Out: &got}).Table(archiveRows(&carillonv1.GetClusterResponse{Time: ago(0), Archive: archive}))
		if err != nil || got.String() != want {
			t.Errorf("got %q and %v, want %q", &got, err, want)
		}
	}
}

func TestStatusSaysWhetherANodeThatIsBehindIsGaining(t *testing.T) {
	for want, growth := range map[string]*int64{
		"; the trend is not known yet":                                  nil,
		", and is not gaining":                                          new(int64(0)),
		", and the backlog is growing by 50 a second":                   new(int64(50)),
		", is gaining 100 a second, and should catch up in about 1m30s": new(int64(-100)),
	} {
		behind := &carillonv1.NodeBacklog{Jobs: 9000, Lateness: durationpb.New(12300 * time.Millisecond), GrowthPerSecond: growth}
		rows := behindRows([]*carillonv1.Node{{Name: "n1"}, {Name: "n2", Behind: behind}})
		if want = "n2 is 9000 jobs and 12s behind" + want; len(rows) != 1 || rows[0][1] != want {
			t.Errorf("got %q, want %q", rows, want)
		}
	}
}
