package failover

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/node/internal/peerrpc"
	"github.com/carillon-scheduler/carillon/node/peer"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// testRegion has the real node a, with shard 1. Node b, with shard 2, and the old home's node are scripted.
type testRegion struct {
	*testNode
	own Inventory
	b   Report
	// failures has the errors of the nodes that cannot be reached.
	failures       map[string]error
	archivePointMS func(context.Context) (int64, error)
}

var errDown = errors.New("connection refused")

func newTestRegion(t *testing.T) *testRegion {
	r := &testRegion{testNode: newTestNode(t), b: holding("b", mapAfter(), at(2, 6, 30)), failures: map[string]error{"home": errDown}}
	r.b.Node.Addr = "b"
	r.archivePointMS = func(context.Context) (int64, error) { return 0, ErrNoArchive }
	r.own = holding("a", mapAfter(), at(1, 6, 20)).Inventory
	r.own.Regions, r.own.Revision = control.Regions{Home: "eu", Standby: "us", Epoch: 1}, 1
	for name, region := range map[string]string{"a": "us", "b": "us", "home": "eu"} {
		record := control.StoreRecord{UUID: name, Name: name, Addr: name}
		record.Locality.Region = region
		r.own.Stores = append(r.own.Stores, record)
	}
	r.cfg.Self.Name = "a"
	r.cfg.Inventory = func(context.Context) (Inventory, error) { return r.own, nil }
	r.cfg.Client = func() *http.Client { return &http.Client{Transport: r} }
	return r
}

func (r *testRegion) RoundTrip(req *http.Request) (*http.Response, error) {
	name, server, res := req.URL.Host, peerrpc.NewServer(), httptest.NewRecorder()
	if err := r.failures[name]; err != nil {
		return nil, err
	}
	server.Register(reportCall.servedBy(name, func(context.Context, struct{}) (Report, error) {
		if name == "home" {
			return Report{Inventory: Inventory{Health: Health{Led: 1}}}, nil
		}
		return r.b, nil
	}))
	server.Register(findHomeCall.servedBy(name, func(context.Context, []Node) (string, error) { return "", nil }))
	server.Register(fenceCall.servedBy(name, func(_ context.Context, a Attempt) (struct{}, error) {
		r.b.Running, r.b.IsRequested = &Record{Attempt: a, Stage: Promoted}, true
		return struct{}{}, nil
	}))
	_, handler := peerrpc.Handler(server, callOptions...)
	handler.ServeHTTP(res, req)
	return res.Result(), nil
}

func (r *testRegion) call(isDryRun bool, planID string) (*carillonv1.Failover, error) {
	return (&Operator{r.Participant, r.archivePointMS}).FailOver(r.t.Context(), &carillonv1.FailOverRequest{
		To: "us", OldHomeStopped: true, AcceptLostShards: true, DryRun: isDryRun, PlanId: planID,
	})
}

func (r *testRegion) must(isDryRun bool, planID string) *carillonv1.Failover {
	r.t.Helper()
	res, err := r.call(isDryRun, planID)
	ok(r.t, err)
	return res
}

func inTestRegion(t *testing.T, test func(*testing.T, *testRegion)) {
	synctest.Test(t, func(t *testing.T) { test(t, newTestRegion(t)) })
}

func TestOnlyTheReviewedPlanBegins(t *testing.T) {
	inTestRegion(t, func(t *testing.T, r *testRegion) {
		reviewed, replicas := r.must(true, "").PlanId, r.b.Replicas
		for name, change := range map[string]func(){
			"a node is down":    func() { r.failures["b"] = errDown },
			"a replica is gone": func() { r.b.Replicas = nil },
		} {
			change()
			if _, err := r.call(false, reviewed); err == nil || !strings.Contains(err.Error(), "the plan has changed") || r.IsFenced() {
				t.Fatalf("%s: got %v", name, err)
			}
			r.failures["b"], r.b.Replicas = nil, replicas
		}
		if res := r.must(false, reviewed); !r.IsFenced() || res.PlanId != reviewed {
			t.Fatalf("got %v", res)
		}
		r.b.Replicas = nil
		_, err := r.learnPlan(t.Context(), r.advance(Detached))
		if !errors.Is(err, errLostShards) {
			t.Errorf("a loss that was not reviewed gives %v", err)
		}
	})
}

// advance moves node a to a stage, and returns its attempt.
func (r *testRegion) advance(stage Stage) *Attempt {
	next := *r.record()
	next.Stage = stage
	ok(r.t, r.save(next))
	return &next.Attempt
}

func TestOnlyTheCallerThatReviewedAReplacementBeginsIt(t *testing.T) {
	inTestRegion(t, func(t *testing.T, r *testRegion) {
		first := r.must(false, "").PlanId
		r.failures["b"] = errDown
		replacement := r.must(true, "").PlanId
		for _, id := range []string{"", first} {
			if res := r.must(false, id); res.Epoch != 2 || !strings.Contains(res.Message, "waiting for b;") {
				t.Fatalf("a poll with the plan %q gives %v", id, res)
			}
		}
		if res := r.must(false, replacement); res.Epoch != 3 || len(res.Nodes) != 1 {
			t.Errorf("the confirmation gives %v", res)
		}
	})
}

func TestTheBuilderCommitsOnlyWhileItIsAskedAndTheHomeIsLost(t *testing.T) {
	inTestRegion(t, func(t *testing.T, r *testRegion) {
		r.must(false, "")
		a := r.advance(Promoted)
		want := func(when string, want bool) {
			t.Helper()
			if got, err := r.mayFinish(t.Context(), a); got != want {
				t.Fatalf("%s: got %t, %v", when, got, err)
			}
		}
		want("after the call", true)
		r.b.IsRequested = false
		want("after a participant has restarted", false)
		r.must(false, "")
		time.Sleep(requestLifetime)
		want("after the command was interrupted", false)
		r.must(false, "")
		want("after it was repeated", true)
		r.failures["home"] = nil
		want("after the home has returned", false)
		r.own.Stores = nil
		want("after an interrupted rebuild has dropped the home's stores", false)
	})
}

func TestARunningParticipantIsNotGivenUpAfterTheCommit(t *testing.T) {
	inTestRegion(t, func(t *testing.T, r *testRegion) {
		r.must(false, "")
		finished := *r.record()
		finished.Plan = &Plan{}
		r.running, r.last, r.own.Regions = nil, &finished, finished.regions()
		r.failures["b"] = &peer.MismatchError{Store: "b"}
		if res := r.must(true, ""); res.Epoch != 2 || !strings.Contains(res.Message, "b is running but has not finished") {
			t.Errorf("got %v", res)
		}
		r.failures["b"] = &peer.MismatchError{Store: "another store at its address"}
		if res := r.must(true, ""); res.Epoch != 3 {
			t.Errorf("got %v", res)
		}
	})
}

func TestAReplacementComparesTheOriginalReplicas(t *testing.T) {
	for name, c := range map[string]struct {
		returned []Replica
		want     string
	}{
		"nothing has returned":        {nil, "2=/0 3=a/1 4=a/1"},
		"the recreated shard":         {[]Replica{at(2, 6, 30)}, "2=b/2 3=a/1 4=a/1"},
		"one child":                   {[]Replica{at(4, 7, 50)}, "2=/0 3=a/1 4=a/1"},
		"both children":               {[]Replica{at(3, 7, 40), at(4, 7, 50)}, "2=/0 3=b/3 4=b/4"},
		"a newer copy of the parent":  {[]Replica{at(1, 7, 90)}, "2=/0 3=b/1 4=b/1"},
		"an older copy of the parent": {[]Replica{at(1, 0, 1)}, "2=/0 3=a/1 4=a/1"},
	} {
		t.Run(name, func(t *testing.T) {
			n, engine := newTestNode(t), storeWith(t, mapAfter(firstSplit), map[uint32]*storagev1.Meta{1: {}})
			n.cfg.Inventory = func(context.Context) (Inventory, error) { return ReadInventory(engine, nil) }
			// attempt carries out node a's part of another attempt.
			attempt := func(epoch uint64, others ...Report) *Plan {
				ok(t, n.join(epoch, fmt.Sprint(epoch), fmt.Sprint(epoch-1)))
				ok(t, detach(t.Context(), engine))
				own, err := n.report(t.Context(), struct{}{})
				ok(t, err)
				next := *n.record()
				next.Builder = n.cfg.Self
				next.Plan, err = Choose(append(others, own))
				ok(t, err)
				ok(t, n.save(next))
				ok(t, promote(t.Context(), engine, next.Plan, next.shardsOf("a"), 1))
				return next.Plan
			}
			attempt(2)
			for epoch := uint64(3); epoch <= 4; epoch++ {
				plan := attempt(epoch, holding("b", mapAfter(), c.returned...))
				var got []string
				for _, s := range plan.Shards {
					got = append(got, fmt.Sprintf("%d=%s/%d", s.Shard, s.Store, s.Source))
				}
				if strings.Join(got, " ") != c.want || plan.pointMS() == 0 {
					t.Errorf("epoch %d: got %v with the recovery point %d, want %s", epoch, got, plan.pointMS(), c.want)
				}
			}
		})
	}
}

func TestASavedCoveredTimeInTheFutureIsIgnored(t *testing.T) {
	engine, now := storeWith(t, mapAfter(), map[uint32]*storagev1.Meta{1: {}, 2: {}}), time.Now()
	past := now.Add(-time.Hour).UnixMilli()
	saved := &ControlCopy{}
	saved.CoveredMS = map[uint32]int64{1: past, 2: now.Add(time.Hour).UnixMilli()}
	ok(t, saveCopy(engine, saved))
	inventory, err := ReadInventory(engine, nil)
	ok(t, err)
	if got := inventory.Replicas; got[0].PointMS != past || got[1].PointMS != 1000 {
		t.Errorf("got %+v", got)
	}
}

func TestAnArchiveThatHangsDoesNotPreventAPlan(t *testing.T) {
	inTestRegion(t, func(t *testing.T, r *testRegion) {
		if plan := r.must(true, ""); plan.Message != "" {
			t.Errorf("without an archive, the plan is %v", plan)
		}
		r.archivePointMS = func(ctx context.Context) (int64, error) { <-ctx.Done(); return 0, ctx.Err() }
		began := time.Now()
		plan := r.must(true, "")
		if took := time.Since(began); took != archiveTimeout || !strings.HasPrefix(plan.Message, "the archive's recovery point is unknown") {
			t.Errorf("after %v, the plan is %v", took, plan)
		}
	})
}
