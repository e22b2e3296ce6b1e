package integration

import (
	"encoding/json"
	"log/slog"
	"net/http"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/settings"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/store"
)

// verify runs the command and returns its report and exit code.
func (s *server) verify(args ...string) (*carillonv1.VerifyClusterResponse, int) {
	s.t.Helper()
	cmd := exec.Command(binary(s.t), append([]string{"cluster", "verify", "--addr", s.addr, "-o", "json"}, args...)...)
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	report := &carillonv1.VerifyClusterResponse{}
	if jsonErr := protojson.Unmarshal(out, report); jsonErr != nil {
		s.t.Fatalf("%v, %v: %s\n%s\n%s", err, jsonErr, out, stderr.String(), s.log)
	}
	return report, cmd.ProcessState.ExitCode()
}

// wantClean verifies and wants replicas on that many nodes to agree.
func (s *server) wantClean(shards, replicas int) {
	s.t.Helper()
	report, code := s.verify()
	if code != 0 || report.Result != carillonv1.VerifyResult_VERIFY_RESULT_OK || len(report.Shards) != shards {
		s.t.Fatalf("exit code %d: %s", code, protojson.Format(report))
	}
	for _, shard := range report.Shards {
		if len(shard.Replicas) != replicas || shard.Index == 0 || shard.Replicas[0].Rows == 0 {
			s.t.Fatalf("%s", protojson.Format(shard))
		}
	}
}

// A node of its own is verified as well, by REST too, and unasked.
func TestVerifyOneNode(t *testing.T) {
	parallel(t)
	s := startServer(t, "", "--shards", "2", "--verify-every", "1s")
	s.createMany(300, func(int) *carillonv1.JobSpec { return &carillonv1.JobSpec{Schedule: at(soon(time.Hour))} })
	s.wantClean(2, 1)
	status, body := s.send(http.MethodPost, "/v1/cluster/verify", "application/json", []byte(`{"shards": [1]}`))
	var answer struct {
		Result string
		Shards []struct{ Shard int }
	}
	if err := json.Unmarshal([]byte(body), &answer); err != nil || status != http.StatusOK ||
		answer.Result != "VERIFY_RESULT_OK" || len(answer.Shards) != 1 {
		t.Errorf("%d %s %v", status, body, err)
	}
	if status, body := s.send(http.MethodPost, "/v1/cluster/verify", "application/json", []byte(`{"shards": [9]}`)); status != http.StatusNotFound {
		t.Errorf("%d %s", status, body)
	}
	runs := func() float64 { return s.metric("carillon_verify_runs_total") }
	asked := runs()
	await(t, "a verification runs without a request", func() bool { return runs() > asked })
	if wrong := s.metric("carillon_verify_violations_total"); wrong != 0 {
		t.Errorf("%v violations", wrong)
	}
}

// Three nodes under load agree at every entry that is looked at; one that is away is missed; one whose disk has lost a row is
// found, and so is which one that is.
func TestVerifyThreeNodes(t *testing.T) {
	parallel(t)
	f := startFleet(t, 3, "--shards", "4")
	f.nodes[0].awaitStatus("three voters everywhere", whole)
	f.nodes[1].createMany(200, func(int) *carillonv1.JobSpec { return &carillonv1.JobSpec{Schedule: at(soon(time.Hour))} })
	f.nodes[0].cli("queues", "create", "tick", "--concurrency", "50", "--rate", "5000/s") // so that permits move meanwhile
	k := f.tick(4)
	for range 3 {
		f.nodes[0].wantClean(4, 3)
	}
	k.finish()
	f.nodes[2].wantClean(4, 3)

	spoiled := f.nodes[2]
	if code := spoiled.stop(); code != 0 {
		t.Fatalf("exit code %d\n%s", code, spoiled.log)
	}
	report, code := f.nodes[0].verify("--shard", "1")
	if code != 1 || report.Result != carillonv1.VerifyResult_VERIFY_RESULT_INCOMPLETE {
		t.Errorf("exit code %d: %s", code, protojson.Format(report))
	}
	if status := f.nodes[0].status(); !hasVerifyAlarm(status, "verify-incomplete") {
		t.Errorf("alarms %v", status.GetAlarms())
	}
	loseJob(t, filepath.Join(spoiled.dir, "pebble"), 1)
	spoiled.launch()
	f.awaitReady()
	f.nodes[0].awaitStatus("all is as before", whole)
	report, code = f.nodes[0].verify("--shard", "1", "--shard", "2")
	if code != 1 || report.Shards[0].Result != carillonv1.VerifyResult_VERIFY_RESULT_WRONG ||
		report.Shards[1].Result != carillonv1.VerifyResult_VERIFY_RESULT_OK {
		t.Fatalf("exit code %d: %s", code, protojson.Format(report))
	}
	for _, r := range report.Shards[0].Replicas {
		if !r.Done || (r.ViolationCount > 0) != (r.Node == "n3") {
			t.Errorf("%s", protojson.Format(r))
		}
	}
	if wrong := f.nodes[0].metric("carillon_verify_violations_total"); wrong == 0 {
		t.Error("no violation is counted")
	}
	f.nodes[1].awaitStatus("only the alarm about the damage remains", func(c *carillonv1.GetClusterResponse) bool {
		return hasVerifyAlarm(c, "verify") && !hasVerifyAlarm(c, "verify-incomplete")
	})
}

func hasVerifyAlarm(c *carillonv1.GetClusterResponse, name string) bool {
	return slices.ContainsFunc(c.GetAlarms(), func(a *carillonv1.Alarm) bool { return a.GetName() == name })
}

// Permits beyond a limit and a job in the wrong shard are reported. The alarm and the time of the verification survive a restart.
func TestVerifyAcrossShards(t *testing.T) {
	parallel(t)
	s := startServer(t, "", "--shards", "2")
	s.cli("queues", "create", "limited", "--concurrency", "3")
	s.createMany(20, func(int) *carillonv1.JobSpec { return &carillonv1.JobSpec{Schedule: at(soon(time.Hour))} })
	if verified := s.shard(1).GetLastVerified(); verified != nil {
		t.Errorf("a new shard was verified at %v", verified)
	}
	s.wantClean(2, 1)
	s.stopCleanly()
	editRows(t, filepath.Join(s.dir, "pebble"), func(engine store.Engine, batch store.Batch) {
		era := settings.ReadQueue(store.NewReader(engine, 1), "limited").GetLimits().GetEra()
		permits, err := (&storagev1.Permits{Era: era, Version: 1, Concurrency: 2}).MarshalVT()
		if err != nil {
			t.Fatal(err)
		}
		for shard := uint32(1); shard <= 2; shard++ {
			batch.Set(store.AppendKey(nil, shard, keys.Permits(storagev1.LimitOf_LIMIT_OF_QUEUE, "limited")), permits)
		}
	})
	s.start()
	s.awaitStatus("the last verification is known", func(c *carillonv1.GetClusterResponse) bool {
		return c.GetShards()[0].GetLastVerified() != nil
	})
	if table := s.cli("cluster", "status", "--shards"); !strings.Contains(table, "VERIFIED") ||
		s.metric(`carillon_verify_last_complete_timestamp_seconds{shard="1"}`) == 0 {
		t.Errorf("the last verification is not shown:\n%s", table)
	}
	const excess = `permits: the shards hold 4 permits of queue "limited", whose concurrency limit is 3, row `
	if table, err := exec.Command(binary(t), "cluster", "verify", "--addr", s.addr).Output(); err == nil || !strings.Contains(string(table), excess) {
		t.Errorf("%v:\n%s", err, table)
	}

	s.stopCleanly()
	editRows(t, filepath.Join(s.dir, "pebble"), func(engine store.Engine, batch store.Batch) {
		store.NewReader(engine, 1).Scan([]byte{keys.KindJob}, []byte{keys.KindJob + 1}, func(key, value []byte) bool {
			batch.Set(store.AppendKey(nil, 2, key), value)
			return false
		})
	})
	s.start()
	s.awaitStatus("the alarm is raised again", func(c *carillonv1.GetClusterResponse) bool { return hasVerifyAlarm(c, "verify") })
	if report, code := s.verify("--shard", "2"); code != 1 || !strings.Contains(report.String(), "which belongs to shard 1") {
		t.Errorf("exit code %d: %s", code, protojson.Format(report))
	}
}

// loseJob removes a job's row from a shard on a node's disk.
func loseJob(t *testing.T, dir string, shard uint32) {
	t.Helper()
	editRows(t, dir, func(engine store.Engine, batch store.Batch) {
		var lost []byte
		store.NewReader(engine, shard).Scan([]byte{keys.KindJob}, []byte{keys.KindJob + 1}, func(key, _ []byte) bool {
			lost = key
			return false
		})
		if lost == nil {
			t.Fatal("the shard has no jobs")
		}
		batch.Delete(store.AppendKey(nil, shard, lost))
	})
}

// editRows commits a batch to the store of a stopped node.
func editRows(t *testing.T, dir string, edit func(store.Engine, store.Batch)) {
	t.Helper()
	engine, err := store.OpenPebble(dir, store.Options{
		Logger: slog.New(slog.DiscardHandler), OnFatal: func(err error) { panic(err) },
	})
	if err != nil {
		t.Fatal(err)
	}
	batch := engine.NewBatch()
	edit(engine, batch)
	wait, err := engine.Commit(batch, true)
	if err == nil {
		err = wait()
	}
	if err != nil {
		t.Fatal(err)
	}
	if err := engine.Close(); err != nil {
		t.Fatal(err)
	}
}
