package integration

import (
	"encoding/hex"
	"net/http"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/internal/testutil/testnet"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/proto/carillon/v1/carillonv1connect"
)

// exitNeedsDecision is the exit code of a repair that leaves something to a person.
const exitNeedsDecision = 10

// repair runs cluster repair, and requires an exit code and phrases in its output.
func (s *server) repair(args string, code int, phrases ...string) string {
	s.t.Helper()
	cmd := exec.Command(binary(s.t), append([]string{"cluster", "repair", "--addr", s.addr}, strings.Fields(args)...)...)
	out, _ := cmd.CombinedOutput()
	isMissing := func(phrase string) bool { return !strings.Contains(string(out), phrase) }
	if got := cmd.ProcessState.ExitCode(); got != code || slices.ContainsFunc(phrases, isMissing) {
		s.t.Fatalf("cluster repair %s: exit code %d, want %d and %q\n%s\n%s", args, got, code, phrases, out, s.log)
	}
	return string(out)
}

// auditedRepairs counts the audit records of repairs whose detail contains text.
func (s *server) auditedRepairs(text string) (n int) {
	s.t.Helper()
	audit := carillonv1connect.NewAuditServiceClient(testnet.RPCClient(s.http, s.url("")))
	for _, r := range call(s.t, audit.ListAuditRecords, &carillonv1.ListAuditRecordsRequest{Target: "shard/1"}).GetRecords() {
		if r.GetCategory() == carillonv1.AuditCategory_AUDIT_CATEGORY_RECOVERY && strings.Contains(r.GetDetail(), text) {
			n++
		}
	}
	return n
}

// restartDamaged stops nodes, damages shard 1 in each of them, and waits until the cluster has all its replicas again.
func (f *fleet) restartDamaged(nodes []*server, damage func(i int, s storedShard)) {
	f.t.Helper()
	f.nodes[0].verify() // every replica has then applied all earlier commands
	for i, s := range nodes {
		s.stopCleanly()
		damageShard(f.t, s.dir, 1, func(rows storedShard) { damage(i, rows) })
	}
	for _, s := range nodes {
		s.launch()
	}
	f.awaitVerifiable()
}

// awaitVerifiable waits until a verification through any node reaches all three replicas.
func (f *fleet) awaitVerifiable() {
	f.t.Helper()
	f.awaitReady()
	for _, s := range f.nodes {
		s.awaitStatus("three voters", whole)
		await(f.t, "all replicas are verified", func() bool {
			report, err := try(s.cluster().VerifyCluster, &carillonv1.VerifyClusterRequest{})
			return err == nil && len(report.Shards[0].Replicas) == 3 &&
				!slices.ContainsFunc(report.Shards[0].Replicas, func(r *carillonv1.ReplicaVerification) bool { return !r.Done })
		})
	}
}

func startRepairFleet(t *testing.T) *fleet {
	t.Helper()
	f := startFleet(t, 3, "--shards", "1")
	f.awaitVerifiable()
	return f
}

func TestRepairRebuildsTheReplicaThatDiffers(t *testing.T) {
	parallel(t)
	f := startRepairFleet(t)
	f.nodes[0].createLater("kept", 20)
	for i, role := range []string{"follower", "leader"} {
		damaged, other := f.nodes[i+1], f.nodes[0]
		f.restartDamaged([]*server{damaged}, func(_ int, s storedShard) { s.miscountJobs(7) })
		leader := map[string]*server{"follower": other, "leader": damaged}[role]
		other.cli("cluster", "transfer", "--shard", "1", "--to", f.name(leader))
		f.awaitVerifiable()

		step := "rebuild the replica on " + f.name(damaged)
		other.repair("", 1, "planned", step, "nothing was changed; add --apply")
		if _, code := other.verify(); code != 1 || other.auditedRepairs(step) != 0 {
			t.Fatalf("%s: the plan changed something: verify exits with %d", role, code)
		}
		leader.repair("--apply", 0, "done", step, "the shard passed verification")
		f.awaitVerifiable()
		other.wantClean(1, 3)
		if n := other.auditedRepairs(step); n != 1 {
			t.Errorf("%s: the rebuild has %d audit records", role, n)
		}
	}
	// The rebuilt replicas are a majority by themselves.
	f.nodes[0].kill()
	await(t, "the others serve", func() bool {
		_, err := try(f.nodes[1].jobs().ListJobs, &carillonv1.ListJobsRequest{})
		return err == nil
	})
	f.nodes[1].hasJobs("kept", 20)
}

func TestRepairDerivesWhatIsWrongOnAllReplicasButNeverChoosesAmongThree(t *testing.T) {
	parallel(t)
	f := startRepairFleet(t)
	s := f.nodes[1]
	s.create(&carillonv1.JobSpec{Id: "hourly", Schedule: every(time.Hour, soon(time.Hour))})
	f.restartDamaged(f.nodes, func(_ int, s storedShard) { s.miscountJobs(7); s.loseTimer("hourly") })
	steps := []string{"restore the timers of recurring jobs and workflows, or the order of sequences (rows: 1)", "correct the jobs counter by -7"}
	s.repair("", 1, steps...)
	s.repair("--apply", 0, steps...)
	s.wantClean(1, 3)

	f.restartDamaged(f.nodes[1:], func(i int, s storedShard) { s.miscountJobs(uint64(i) + 1) })
	if out := s.repair("--apply", exitNeedsDecision, "no two of three replicas agree"); strings.Contains(out, "done") {
		t.Errorf("something was repaired:\n%s", out)
	}
	report, _ := s.verify()
	digests := map[string]bool{}
	for _, r := range report.Shards[0].Replicas {
		digests[r.Digest] = true
	}
	if len(digests) != 3 {
		t.Errorf("a replica was replaced: %s", protojson.Format(report))
	}
}

func TestRepairMakesAJobWithoutATimerFireAgain(t *testing.T) {
	parallel(t)
	s := startServer(t, "", "--shards", "1", "--virtual-clock", march.Format(time.RFC3339))
	s.create(&carillonv1.JobSpec{Id: "hourly", Queue: "q", Schedule: every(time.Hour, march.Add(time.Hour))})
	s.repair("--apply", 0, "Nothing to repair: 1 of 1 shards are healthy.")
	s.stopCleanly()
	plantWrongCounter(t, s.dir, 1)
	damageShard(t, s.dir, 1, func(s storedShard) { s.loseTimer("hourly") })
	s.start()
	if fired := s.advance(march.Add(time.Hour)); fired != 0 {
		t.Fatalf("%d fired without a timer", fired)
	}

	s.repair("", 1, "planned", "restore the timers of recurring jobs", "it is 8, but a recount finds 1")
	s.nothing("q")
	s.repair("--apply", 0, "the shard passed verification")
	if lease := s.claimOne("w", "q"); !strings.Contains(lease.String(), "hourly") {
		t.Errorf("lease: %v", lease)
	}
	if s.auditedRepairs("restore the timers") != 1 || s.auditedRepairs("correct the jobs counter") != 1 {
		t.Error("a step is missing from the audit log")
	}
	s.wantClean(1, 1)
	if alarms := s.status().GetAlarms(); slices.ContainsFunc(alarms, func(a *carillonv1.Alarm) bool { return a.GetName() == "verify" }) {
		t.Errorf("alarms after the repair: %v", alarms)
	}
}

func TestRepairListsLostDataByJobAndLeavesItToAPerson(t *testing.T) {
	parallel(t)
	s := startServer(t, "", "--shards", "1")
	for _, id := range []string{"invoice-1", "invoice-2", "invoice-3"} {
		s.create(&carillonv1.JobSpec{Id: id, Schedule: at(soon(time.Hour))})
	}
	s.stopCleanly()
	unreadable := keys.Job("default", "garbled")
	damageShard(t, s.dir, 1, func(s storedShard) {
		s.loseTimer("invoice-1")
		s.loseTimer("invoice-3")
		s.set(unreadable, []byte{0xFF})
	})
	s.start()

	discard := "--shard 1 --apply --discard " + hex.EncodeToString(unreadable)
	for _, args := range []string{"", "--apply"} {
		s.repair(args, exitNeedsDecision, "tenant default, job invoice-1: the one-shot job has no execution",
			"carillon jobs delete --tenant default invoice-3", discard, "a person must decide")
	}
	cmd := exec.Command(binary(t), "cluster", "repair", "--addr", s.addr, "-o", "json")
	out, _ := cmd.Output()
	report := &carillonv1.PlanRepairResponse{}
	if err := protojson.Unmarshal(out, report); err != nil || len(report.Shards[0].Losses) != 3 || !report.Shards[0].NeedsDecision {
		t.Fatalf("%v: %s", err, out)
	}

	healthy := hex.EncodeToString(keys.Job("default", "invoice-2"))
	s.repair("--shard 1 --apply --discard "+healthy, exitNeedsDecision, "was not discarded")
	s.repair("--shard 1 --apply --discard xyz", 2, "is not the hexadecimal row of a loss")
	s.repair("--discard "+healthy, 2, "--discard needs --apply and exactly one --shard")
	for rows, want := range map[string]string{`"xyz"`: "not the hexadecimal row", strings.Repeat(`"6a",`, bound.MaxRepairRows) + `"6a"`: "at most 100"} {
		status, body := s.send(http.MethodPost, "/v1/cluster/repair/apply", "application/json", []byte(`{"shard": 1, "discard_rows": [`+rows+`]}`))
		if status != http.StatusBadRequest || !strings.Contains(body, want) {
			t.Errorf("%d %s, want %q", status, body, want)
		}
	}
	s.repair("--shard 9", 3, "there is no shard 9")

	s.repair(discard, exitNeedsDecision, "discard the row")
	s.cli("jobs", "delete", "--tenant", "default", "invoice-1")
	s.cli("jobs", "delete", "--tenant", "default", "invoice-3")
	s.repair("--apply", 0, "the shard passed verification")
	s.wantClean(1, 1)
	s.onlyExecution("invoice-2")
}
