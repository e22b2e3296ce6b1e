package admin

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/cron/schedule"
	"github.com/carillon-scheduler/carillon/fsm/check"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/node/expand"
	"github.com/carillon-scheduler/carillon/node/replica"
	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
	"github.com/carillon-scheduler/carillon/store"
)

// Replicas that agree are fine; who differs from whom is said, and what is missing is not taken for right.
func TestJudge(t *testing.T) {
	seen := func(node string, digest uint64) backend.ReplicaVerification {
		return backend.ReplicaVerification{Node: node, Done: true, Index: 9, Chain: 1, Digest: digest, Rows: 5}
	}
	spoiled := seen("n3", 2)
	spoiled.ViolationCount, spoiled.Violations = 3, []check.Violation{{Rule: check.RuleTimer, Key: []byte("t"), Detail: "gone"}}
	unnamed := seen("n2", 2)
	unnamed.ViolationCount = 2 // and none is named: another node may say so
	late := seen("n2", 2)
	late.Index, late.Chain = 10, 7
	for _, c := range []struct {
		name     string
		replicas []backend.ReplicaVerification
		result   backend.VerifyResult
		problems string
	}{
		{"agreed", []backend.ReplicaVerification{seen("n1", 2), seen("n2", 2), seen("n3", 2)}, backend.VerifyOK, ""},
		{"alone", []backend.ReplicaVerification{seen("n1", 2)}, backend.VerifyOK, ""},
		{"one row", []backend.ReplicaVerification{seen("n1", 2), seen("n2", 4), seen("n3", 2)}, backend.VerifyWrong,
			"replicas have different rows: n1, n3: 0000000000000002 (5); n2: 0000000000000004 (5)"},
		{"another entry", []backend.ReplicaVerification{seen("n1", 2), late}, backend.VerifyWrong,
			"replicas have different applied entries: n1: 9; n2: 10\n" +
				"replicas have different hash chains: n1: 0000000000000001; n2: 0000000000000007"},
		{"violations", []backend.ReplicaVerification{seen("n1", 2), spoiled}, backend.VerifyWrong,
			"3 invariant violations on n3, the first: timer: gone (row \"t\")"},
		{"violations that are not named", []backend.ReplicaVerification{seen("n1", 2), unnamed}, backend.VerifyWrong,
			"2 invariant violations on n2"},
		{"away", []backend.ReplicaVerification{seen("n1", 2), {Node: "n2", Reason: "dead"}}, backend.VerifyIncomplete,
			"the replica on n2 was not verified: dead"},
		{"away and wrong", []backend.ReplicaVerification{{Node: "n2", Reason: "dead"}, spoiled}, backend.VerifyWrong,
			"the replica on n2 was not verified: dead\n3 invariant violations on n3, the first: timer: gone (row \"t\")"},
		{"nobody", []backend.ReplicaVerification{{Node: "n2", Reason: "dead"}}, backend.VerifyIncomplete,
			"the replica on n2 was not verified: dead"},
	} {
		t.Run(c.name, func(t *testing.T) {
			report := backend.ShardVerification{Replicas: c.replicas}
			judge(&report)
			if got := strings.Join(report.Problems, "\n"); report.Result != c.result || got != c.problems {
				t.Errorf("%d: %s", report.Result, got)
			}
		})
	}
}

// snapshotOf is a snapshot of one shard with some rows, and what a look at it is asked as.
func snapshotOf(t *testing.T, rows int, emptyRows ...[]byte) (replica.Verify, *countedSnapshot) {
	t.Helper()
	engine := store.OpenMemory()
	if err := replica.Bootstrap(engine, []replica.Seed{{Shard: 3, ID: 1, Voters: []uint64{1}}}); err != nil {
		t.Fatal(err)
	}
	b := engine.NewBatch()
	for i := range rows {
		q := &storagev1.QueueSettings{Name: fmt.Sprintf("q-%05d", i)}
		value, err := q.MarshalVT()
		if err != nil {
			t.Fatal(err)
		}
		b.Set(store.AppendKey(nil, 3, keys.Queue(q.Name)), value)
	}
	for _, key := range emptyRows {
		b.Set(store.AppendKey(nil, 3, key), []byte{})
	}
	if _, err := engine.Commit(b, false); err != nil {
		t.Fatal(err)
	}
	snap, err := engine.NewSnapshot()
	if err != nil {
		t.Fatal(err)
	}
	index, chain, err := replica.AppliedAt(snap, 3)
	if err != nil {
		t.Fatal(err)
	}
	return replica.Verify{Shard: 3, ID: "v", Index: index, Chain: chain}, &countedSnapshot{Snapshot: snap}
}

// countedSnapshot counts how often it is closed.
type countedSnapshot struct {
	store.Snapshot
	closed int
}

func (s *countedSnapshot) Close() error { s.closed++; return s.Snapshot.Close() }

// A look counts and hashes every row and closes what it was given, also when it ends early.
func TestCheckHashesRowsAndClosesSnapshot(t *testing.T) {
	asked, rows := snapshotOf(t, 2500)
	found, err := NewChecker(nil, builtinSchedules(), inShard3, 100).check(t.Context(), checkJob{asked, rows})
	if err != nil || found.Rows != 2500 || found.Digest == 0 || found.ViolationCount != 0 || rows.closed != 1 {
		t.Errorf("%v %v, closed %d times", found, err, rows.closed)
	}
	asked, rows = snapshotOf(t, 2500)
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err = NewChecker(nil, builtinSchedules(), inShard3, 100).check(ended, checkJob{asked, rows}); !errors.Is(err, context.Canceled) || rows.closed != 1 {
		t.Errorf("%v, closed %d times", err, rows.closed)
	}
	asked, rows = snapshotOf(t, 1)
	asked.Index++
	if _, err = NewChecker(nil, builtinSchedules(), inShard3, 100).check(t.Context(), checkJob{asked, rows}); err == nil || rows.closed != 1 {
		t.Errorf("%v, closed %d times", err, rows.closed)
	}
}

// What is too much at once fails and is closed at once, and so is what comes after the end.
func TestCheckerIsBounded(t *testing.T) {
	v := NewChecker(slog.New(slog.DiscardHandler), builtinSchedules(), inShard3, 100)
	if found := v.result(3, "0"); found.State != clusterv1.VerificationState_VERIFICATION_STATE_PENDING || found.Index != 0 {
		t.Errorf("%v", found)
	}
	var all []*countedSnapshot
	ask := func(id string) *clusterv1.VerificationResponse {
		asked, rows := snapshotOf(t, 1)
		asked.ID = id
		all = append(all, rows)
		v.Enqueue(asked, rows)
		return v.result(asked.Shard, id)
	}
	for i := range maxChecks {
		if found := ask(fmt.Sprint(i)); found.State != clusterv1.VerificationState_VERIFICATION_STATE_PENDING || found.Index == 0 {
			t.Fatalf("%v", found)
		}
	}
	if found := ask("one more"); found.State != clusterv1.VerificationState_VERIFICATION_STATE_FAILED {
		t.Errorf("%v", found)
	}
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	if err := v.Run(ended); err != nil {
		t.Fatal(err)
	}
	if found := ask("late"); found.State != clusterv1.VerificationState_VERIFICATION_STATE_FAILED {
		t.Errorf("%v", found)
	}
	for i, rows := range all {
		if rows.closed != 1 {
			t.Errorf("snapshot %d is closed %d times", i, rows.closed)
		}
	}
	for i := range maxFindings + 10 {
		v.keep(replica.Verify{Shard: 1, ID: fmt.Sprint(i)}, &clusterv1.VerificationResponse{})
	}
	if len(v.findings) != maxFindings || len(v.order) != maxFindings {
		t.Errorf("%d findings are kept, %d keys", len(v.findings), len(v.order))
	}
}

var inShard3 = shard.NewLiveMap(shard.EvenMap(1, 3))

// builtinSchedules evaluates schedules with the built-in time zone data.
func builtinSchedules() expand.Evaluator {
	calendar := schedule.Builtin()
	return expand.Evaluator{ZoneVersion: calendar.ZoneData().Version(), Horizon: calendar.Horizon, Pass: calendar.Pass}
}
