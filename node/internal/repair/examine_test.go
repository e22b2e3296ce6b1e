package repair

import (
	"context"
	"log/slog"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/fsm/check"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// threeNodes is a placement of shard 1 on n1, n2 and n3.
func threeNodes() control.View {
	shard := control.Shard{ID: 1, Gen: 1, NextRID: 4}
	var stores []control.StoreView
	for i, name := range []string{"n1", "n2", "n3"} {
		var s control.StoreView
		s.UUID, s.Name, s.Live, s.State = "store-"+name, name, true, control.StoreUp
		stores, shard.Replicas = append(stores, s), append(shard.Replicas, control.Replica{RID: uint64(i + 1), Store: s.UUID})
	}
	return control.View{Stores: stores, Wanted: []control.Shard{shard}, Actual: map[uint32]control.Actual{1: {Gen: 1, Voters: shard.Replicas}}}
}

func verified(node string, digest, violations uint64) backend.ReplicaVerification {
	return backend.ReplicaVerification{Node: node, Done: true, Digest: digest, ViolationCount: violations}
}

func reportOf(result backend.VerifyResult, replicas ...backend.ReplicaVerification) backend.ShardVerification {
	return backend.ShardVerification{Shard: 1, Result: result, Replicas: replicas}
}

func TestAReplicaIsRebuiltOnlyIfTwoOthersAgreeAndAreNoWorse(t *testing.T) {
	const wrong = backend.VerifyWrong
	n1, n2, n3 := verified("n1", 1, 0), verified("n2", 1, 0), verified("n3", 1, 0)
	for _, c := range []struct {
		name              string
		report            backend.ShardVerification
		rebuilt, obstacle string
		needsDecision     bool
	}{
		{name: "one differs", report: reportOf(wrong, verified("n1", 2, 1), n2, n3), rebuilt: "n1"},
		{name: "one differs without violations", report: reportOf(wrong, n1, verified("n2", 2, 0), n3), rebuilt: "n2"},
		{name: "all differ", report: reportOf(wrong, n1, verified("n2", 2, 1), verified("n3", 3, 1)), obstacle: "no two", needsDecision: true},
		{
			name: "the odd one is better", report: reportOf(wrong, verified("n1", 2, 1), verified("n2", 2, 1), n3),
			obstacle: "may be the best copy", needsDecision: true,
		},
		{name: "one is away", report: reportOf(wrong, n1, verified("n2", 2, 1), backend.ReplicaVerification{Node: "n3"}), obstacle: "must be running"},
		{name: "a fourth is joining", report: reportOf(wrong, n1, n2, verified("n3", 2, 1), verified("n4", 1, 0)), obstacle: "being moved"},
		{name: "the third was not asked", report: reportOf(backend.VerifyOK, n1, n2), obstacle: "being moved"},
		{name: "the checks across shards were incomplete", report: reportOf(backend.VerifyIncomplete, n1, n2, n3)},
		{name: "a problem that no step addresses", report: reportOf(wrong, n1, n2, n3), needsDecision: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			plan, rebuilt := judge(threeNodes(), c.report).plan(), ""
			for _, step := range plan.Planned {
				rebuilt += step.Node
			}
			obstacles := strings.Join(plan.Obstacles, "\n")
			if plan.Healthy || rebuilt != c.rebuilt || plan.NeedsDecision != c.needsDecision ||
				!strings.Contains(obstacles, c.obstacle) || (obstacles == "") != (c.obstacle == "") {
				t.Errorf("plan: %v", plan)
			}
		})
	}
}

func TestAStandbyIsJudgedByTheVoters(t *testing.T) {
	view := threeNodes()
	var standby control.StoreView
	standby.UUID, standby.Name, standby.Live, standby.State = "store-s", "s", true, control.StoreUp
	view.Stores, view.Wanted[0].Standbys, view.Wanted[0].NextRID = append(view.Stores, standby), []control.Replica{{RID: 4, Store: "store-s"}}, 5
	const wrong = backend.VerifyWrong
	n1, n2, n3 := verified("n1", 1, 0), verified("n2", 1, 0), verified("n3", 1, 0)
	for name, c := range map[string]struct {
		report            backend.ShardVerification
		rebuilt, obstacle string
	}{
		"all agree":                 {report: reportOf(backend.VerifyOK, n1, n2, n3, verified("s", 1, 0))},
		"the standby is away":       {report: reportOf(backend.VerifyOK, n1, n2, n3)},
		"the standby differs":       {report: reportOf(wrong, n1, n2, n3, verified("s", 2, 0)), rebuilt: "s"},
		"a voter differs":           {report: reportOf(wrong, n1, verified("n2", 2, 0), n3), rebuilt: "n2"},
		"it sides with a bad voter": {report: reportOf(wrong, n1, n2, verified("n3", 2, 0), verified("s", 2, 0)), rebuilt: "n3"},
		"it replaces no voter":      {report: reportOf(backend.VerifyOK, n1, n2, verified("s", 1, 0)), obstacle: "being moved"},
		"it is better": {
			report:   reportOf(wrong, verified("n1", 2, 1), verified("n2", 2, 1), verified("n3", 2, 1), verified("s", 1, 0)),
			obstacle: "may be the best copy",
		},
	} {
		e, rebuilt := judge(view, c.report), ""
		if e.rebuild != nil {
			rebuilt = e.rebuild.node
			if left := e.rebuild.next; len(left.Replicas)+len(left.Standbys) != 3 || (len(left.Standbys) == 0) != (rebuilt == "s") {
				t.Errorf("%s: the next placement is %+v", name, left)
			}
		}
		obstacles := strings.Join(e.obstacles, "\n")
		if rebuilt != c.rebuilt || !strings.Contains(obstacles, c.obstacle) || (obstacles == "") != (c.obstacle == "") {
			t.Errorf("%s: rebuilds %q, with obstacles %q", name, rebuilt, obstacles)
		}
	}
}

// scriptedCluster returns its reports in turn, and replaces a dropped replica at once.
type scriptedCluster struct {
	view    control.View
	reports []backend.ShardVerification
}

func (c *scriptedCluster) Placement(context.Context) (control.View, error) { return c.view, nil }

func (c *scriptedCluster) DropReplica(_ context.Context, next control.Shard, _ control.Basis) error {
	c.view.Wanted[0].Gen = next.Gen + 1
	c.view.Actual[1] = control.Actual{Gen: next.Gen + 1, Voters: c.view.Wanted[0].Replicas}
	return nil
}

func (c *scriptedCluster) VerifyShards(context.Context, []uint32) ([]backend.ShardVerification, error) {
	next := c.reports[:1]
	c.reports = c.reports[1:]
	return next, nil
}

func (c *scriptedCluster) apply(t *testing.T, d *storagev1.Diagnosis) *carillonv1.ShardRepair {
	t.Helper()
	r := &Repairer{
		Plane: c, Verifier: c, Logger: slog.New(slog.DiscardHandler),
		Diagnose: func(context.Context, string, uint32) (*storagev1.Diagnosis, error) { return d, nil },
	}
	result, err := r.ApplyRepair(t.Context(), 1, nil, func(*carillonv1.RepairStep) {})
	if err != nil {
		t.Fatal(err)
	}
	return result
}

func TestARebuildIsHealthyOnlyOnceTheNewReplicaHasBeenVerified(t *testing.T) {
	n1, n2 := verified("n1", 1, 0), verified("n2", 1, 0)
	c := &scriptedCluster{view: threeNodes(), reports: []backend.ShardVerification{
		reportOf(backend.VerifyWrong, n1, n2, verified("n3", 2, 1)),
		reportOf(backend.VerifyOK, n1, n2),
		reportOf(backend.VerifyOK, n1, n2, verified("n3", 1, 0)),
	}}
	if result := c.apply(t, nil); !result.Healthy || len(result.Applied) != 1 || len(c.reports) > 0 {
		t.Errorf("%d verifications are left after %v", len(c.reports), result)
	}
}

func TestAJobInTheWrongShardIsListedForAPerson(t *testing.T) {
	report := reportOf(backend.VerifyWrong, verified("n1", 1, 1), verified("n2", 1, 1), verified("n3", 1, 1))
	report.Replicas[0].Violations = []check.Violation{{Rule: check.RuleSlot, Key: keys.Job("t", "stray")}}
	if plan := judge(threeNodes(), report).plan(); len(plan.Losses) != 1 || plan.Losses[0].JobId != "stray" || !plan.NeedsDecision {
		t.Errorf("plan: %v", plan)
	}
}

func TestEveryActionAndRemedyIsDescribed(t *testing.T) {
	for number, name := range storagev1.RowAction_name {
		if a := storagev1.RowAction(number); number != 0 && a != storagev1.RowAction_ROW_ACTION_DISCARD && rowActions[a] == "" {
			t.Errorf("%s has no description", name)
		}
	}
	for number, name := range storagev1.Remedy_name {
		if number != 0 && remedies[storagev1.Remedy(number)] == "" {
			t.Errorf("%s has no advice", name)
		}
	}
}

func TestAdviceQuotesIDsForTheShell(t *testing.T) {
	for id, want := range map[string]string{"a-1": "a-1`", "a b'c": `'a b'\''c'`, "-x": "-- -x`", "JOB$ROW": "'JOB$ROW'`"} {
		advice := describeLoss(1, &storagev1.Loss{Tenant: "t", JobId: id, Remedy: storagev1.Remedy_REMEDY_DELETE_JOB}).Advice
		if !strings.Contains(advice, "jobs delete --tenant t "+want) {
			t.Errorf("advice for %q: %s", id, advice)
		}
	}
}
