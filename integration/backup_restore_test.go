package integration

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// recoveryCLI runs commands against one server, as the caller with a token if that is set.
type recoveryCLI struct {
	*server
	token string
}

func (c recoveryCLI) run(args ...string) (stdout, stderr string, code int) {
	c.t.Helper()
	cmd := exec.CommandContext(c.t.Context(), binary(c.t), args...)
	cmd.Env = append(os.Environ(), "CARILLON_ADDR="+c.addr)
	if c.token != "" {
		cmd.Env = append(cmd.Env, "CARILLON_TOKEN="+c.token)
	}
	var out, errOut strings.Builder
	cmd.Stdout, cmd.Stderr = &out, &errOut
	if err := cmd.Run(); cmd.ProcessState == nil {
		c.t.Fatal(err)
	}
	return out.String(), errOut.String(), cmd.ProcessState.ExitCode()
}

func (c recoveryCLI) must(args ...string) string {
	c.t.Helper()
	stdout, stderr, code := c.run(args...)
	if code != 0 {
		c.t.Fatalf("carillon %v: exit code %d\n%s%s", args, code, stdout, stderr)
	}
	return stdout
}

func (c recoveryCLI) fails(wantCode int, phrase string, args ...string) {
	c.t.Helper()
	if stdout, stderr, code := c.run(args...); code != wantCode || !strings.Contains(stderr, phrase) {
		c.t.Errorf("carillon %v: exit code %d, want %d and %q\n%s%s", args, code, wantCode, phrase, stdout, stderr)
	}
}

// backUp returns the directory of a new backup.
func (c recoveryCLI) backUp(flags ...string) string {
	c.t.Helper()
	to := filepath.Join(c.t.TempDir(), "backup")
	c.must(append([]string{"backup", "create", "--to", to}, flags...)...)
	return to
}

// quarantine runs 'backup status' or 'backup release'.
func (c recoveryCLI) quarantine(args ...string) *carillonv1.GetQuarantineResponse {
	c.t.Helper()
	status := &carillonv1.GetQuarantineResponse{}
	if err := protojson.Unmarshal([]byte(c.must(slices.Concat([]string{"backup"}, args, []string{"-o", "json"})...)), status); err != nil {
		c.t.Fatal(err)
	}
	return status
}

// newRestoreTarget returns a server that is not running, and whose directory does not exist.
func newRestoreTarget(t *testing.T) recoveryCLI {
	s := &server{t: t, dir: filepath.Join(t.TempDir(), "data"), addr: freeAddr(t), http: newHTTPClient()}
	t.Cleanup(s.kill)
	return recoveryCLI{server: s}
}

func (c recoveryCLI) restoreArgs(from string, flags ...string) []string {
	return append([]string{"backup", "restore", "--from", from, "--data", c.dir}, flags...)
}

func startRestored(t *testing.T, from string, flags ...string) recoveryCLI {
	t.Helper()
	c := newRestoreTarget(t)
	c.must(c.restoreArgs(from, flags...)...)
	c.start()
	return c
}

// unfinishedWork is a backup with the one-shot jobs "leased", "ready" and "due" in queue work, of which the last is due only after the
// backup, the job "later" in the distant future, and the recurring job "tick" in queue tick.
type unfinishedWork struct {
	backup string
	// lease is that of job "leased", and fencing the highest number of the old cluster, which it issued after the backup.
	lease   *carillonv1.Lease
	fencing uint64
}

func backUpUnfinishedWork(t *testing.T) unfinishedWork {
	t.Helper()
	old := recoveryCLI{server: startServer(t, "", "--shards", "1")}
	old.create(&carillonv1.JobSpec{Id: "leased", Queue: "work", Schedule: in(0)})
	w := unfinishedWork{lease: old.claimOne("w", "work")}
	old.create(&carillonv1.JobSpec{Id: "ready", Queue: "work", Schedule: in(0)})
	old.create(&carillonv1.JobSpec{Id: "later", Queue: "work", Schedule: in(time.Hour)})
	due := soon(2 * time.Second)
	old.create(&carillonv1.JobSpec{Id: "due", Queue: "work", Schedule: at(due)})
	old.create(&carillonv1.JobSpec{Id: "tick", Queue: "tick", Schedule: every(time.Second, due)})
	w.backup = old.backUp()
	w.fencing = old.claimOne("w", "work").GetFencingNumber()
	old.kill()
	sleepUntil(due.Add(2 * time.Second))
	return w
}

func (w unfinishedWork) wantQuarantine(c recoveryCLI) {
	t := c.t
	t.Helper()
	c.job("later")
	if leases := append(c.claim("w", "work", 10, 500*time.Millisecond), c.claim("w", "tick", 10, 0)...); len(leases) > 0 {
		t.Errorf("a cluster in quarantine has leased %v", leases)
	}
	c.fails(6, "carillon backup release", "jobs", "create", "--id", "new")
	refused(t, connect.CodeFailedPrecondition, c.jobs().TriggerJob, &carillonv1.TriggerJobRequest{Id: "tick", IdempotencyKey: "k"})
	if _, err := try(c.workers().CompleteExecution, succeeded(w.lease, "w", "")); err == nil {
		t.Error("a lease of the old cluster was completed")
	}
	for _, id := range []string{"leased", "ready", "due", "tick"} {
		if out := c.must("jobs", "explain", id); !strings.HasPrefix(out, "quarantine:") || strings.Contains(out, "worker") {
			t.Errorf("job %s is explained as\n%s", id, out)
		}
	}
	status := c.quarantine("status")
	total := status.GetTotal()
	if status.GetQuarantine().GetState() != carillonv1.QuarantineState_QUARANTINE_STATE_QUARANTINED || len(status.GetQueues()) != 2 ||
		total.GetLeased() != 1 || total.GetRecurringJobs() != 1 || status.GetQueues()[1].GetReady()+total.GetOneShotJobs() != 2 {
		t.Errorf("the status is %v", status)
	}
	await(t, "the alarm", c.hasQuarantineAlarm)
}

func (c recoveryCLI) hasQuarantineAlarm() bool {
	return strings.Contains(protojson.Format(c.status()), "nothing fires")
}

func TestRestoredWorkWaitsForItsRelease(t *testing.T) {
	parallel(t)
	w := backUpUnfinishedWork(t)
	affected := []string{"due", "leased", "ready"}
	// Each subtest restores the same backup, and must issue higher fencing numbers than all before it.
	wantHigherFencing := func(t *testing.T, leases ...*carillonv1.Lease) {
		t.Helper()
		before := w.fencing
		for _, lease := range leases {
			if w.fencing = max(w.fencing, lease.GetFencingNumber()); lease.GetFencingNumber() <= before {
				t.Errorf("fencing number %d was issued after %d", lease.GetFencingNumber(), before)
			}
		}
	}
	wantEnded := func(c recoveryCLI, released *carillonv1.Quarantine, want carillonv1.ExecutionState) {
		c.t.Helper()
		if released.GetExecutions() < 3 || released.GetOccurrences() == 0 {
			c.t.Errorf("the release reports %v", released)
		}
		for _, id := range affected {
			if e := c.onlyExecution(id); e.GetState() != want {
				c.t.Errorf("job %s has %v, want the state %v", id, e, want)
			}
		}
		c.nothing("work")
		next := c.claimOne("w", "tick")
		if !next.GetNominalTime().AsTime().After(released.GetUntil().AsTime()) {
			c.t.Errorf("%v runs although it was due before the release %v", next, released)
		}
		wantHigherFencing(c.t, next)
		c.wantClean(1, 1)
	}
	t.Run("dead letters", func(t *testing.T) {
		c := startRestored(t, w.backup)
		w.wantQuarantine(c)
		c.fails(2, "--yes", "backup", "release")
		c.fails(2, "in the future", "backup", "release", "--yes", "--until", "2100-01-01T00:00:00Z")
		c.must("backup", "release", "--yes", "--dry-run")
		c.kill()
		c.start()
		w.wantQuarantine(c)
		wantEnded(c, c.quarantine("release", "--yes").GetQuarantine(), deadState)
		await(t, "the end of the alarm", func() bool { return !c.hasQuarantineAlarm() })
		c.fails(6, "cannot be changed", "backup", "release", "--yes", "--as", "run")
		if list := c.must("dead-letters", "list", "--reason", "restored", "--queue", "work"); strings.Count(list, "\n") != 1+len(affected) {
			t.Errorf("the dead letters are:\n%s", list)
		}
		c.must("dead-letters", "requeue", c.onlyExecution("ready").GetId())
		c.complete(succeeded(c.claimOne("w", "work"), "w", ""), succeededState)
		c.must("jobs", "create", "--id", "new")
	})
	t.Run("skip", func(t *testing.T) {
		c := startRestored(t, w.backup)
		wantEnded(c, c.quarantine("release", "--yes", "--as", "skip").GetQuarantine(), carillonv1.ExecutionState_EXECUTION_STATE_SKIPPED)
	})
	t.Run("run", func(t *testing.T) {
		c := startRestored(t, w.backup, "--shards", "3")
		c.quarantine("release", "--yes", "--as", "run")
		var leases []*carillonv1.Lease
		var ran []string
		for range affected {
			lease := c.claimOne("w", "work")
			c.complete(succeeded(lease, "w", ""), succeededState)
			leases, ran = append(leases, lease), append(ran, lease.GetJobId())
		}
		if slices.Sort(ran); !slices.Equal(ran, affected) {
			t.Errorf("%v ran, want %v", ran, affected)
		}
		wantHigherFencing(t, leases...)
		c.nothing("work")
		c.wantClean(3, 1)
	})
}

func TestRestoreChangesTheNumberOfShards(t *testing.T) {
	parallel(t)
	const jobs = 200
	c := recoveryCLI{server: startServer(t, "", "--shards", "3")}
	c.must("queues", "create", "mail", "--rate", "100/s", "--max-attempts", "25")
	c.create(&carillonv1.JobSpec{Id: "follows", Queue: "mail", Schedule: in(time.Hour)})
	c.create(&carillonv1.JobSpec{Id: "own", Queue: "mail", Schedule: in(time.Hour), Retry: &carillonv1.RetryPolicy{MaxAttempts: 5}})
	c.createLater("later-", jobs)
	queue := c.queue("mail")
	for _, shards := range []int{8, 2} {
		c.createMany(20, func(i int) *carillonv1.JobSpec {
			return &carillonv1.JobSpec{Id: fmt.Sprint("leased-", shards, "-", i), Queue: "work", Schedule: in(0)}
		})
		for range 20 {
			c.claimOne("w", "work")
		}
		from, oldCluster := c.backUp(), c.status().GetClusterId()
		c.kill()
		c = startRestored(t, from, "--shards", fmt.Sprint(shards))
		c.wantClean(shards, 1)
		c.hasJobs("later-", jobs)
		if c.status().GetClusterId() == oldCluster {
			t.Error("the cluster id has not changed")
		}
		if got := c.queue("mail"); got.GetVersion() != queue.GetVersion() || !proto.Equal(got.GetStartRate(), queue.GetStartRate()) {
			t.Errorf("the queue is %v, and was %v", got, queue)
		}
		for id, want := range map[string]uint32{"follows": 25, "own": 5} {
			if got := c.job(id).GetRetry().GetMaxAttempts(); got != want {
				t.Errorf("job %s has %d attempts, want %d", id, got, want)
			}
		}
		if released := c.quarantine("release", "--yes").GetQuarantine(); released.GetExecutions() != 20 {
			t.Errorf("the release reports %v, want 20 executions", released)
		}
		c.wantClean(shards, 1)
	}
}

func TestRestoreKeepsAClusterSecured(t *testing.T) {
	parallel(t)
	adminFile, backupKey, dataKey := writeKeyFile(t, 1), writeKeyFile(t, 2), writeKeyFile(t, 3)
	old := recoveryCLI{startServer(t, "", "--shards", "2", "--admin-token-file", adminFile), strings.Repeat("1", 64)}
	var created struct{ Secret string }
	if err := json.Unmarshal([]byte(old.must("tokens", "create", "ops", "--role", "admin", "-o", "json")), &created); err != nil {
		t.Fatal(err)
	}
	old.must("jobs", "create", "--id", "marked", "--in", "1h", "--payload", storedPayload)
	from := old.backUp("--encryption-key-file", backupKey)
	old.kill()

	c := newRestoreTarget(t)
	c.fails(1, "key", c.restoreArgs(from)...)
	c.fails(1, "key", c.restoreArgs(from, "--encryption-key-file", dataKey)...)
	c.must(c.restoreArgs(from, "--encryption-key-file", backupKey, "--data-encryption-key-file", dataKey)...)
	c.wantMarkersOnDisk("")
	c.startIsRefused("encrypt")
	c.useKeyFile(dataKey)
	c.start()
	refused(t, connect.CodeUnauthenticated, c.jobs().GetJob, &carillonv1.GetJobRequest{Id: "marked"})
	c.token = created.Secret
	c.must("jobs", "get", "marked")
	c.quarantine("release", "--yes")
	await(t, "the restore and the release in the audit log", func() bool {
		log := c.must("audit", "list", "--category", "recovery")
		return strings.Contains(log, "Restore ") && strings.Contains(log, "ReleaseQuarantine")
	})
}

func TestFailedRestoreLeavesNothingToStartFrom(t *testing.T) {
	parallel(t)
	old := recoveryCLI{server: startServer(t, "", "--shards", "2")}
	old.createLater("later-", 50)
	from := old.backUp()
	old.fails(6, "not restored from a backup", "backup", "release", "--yes")
	old.kill()
	before := old.dataChecksums()
	old.fails(1, "not empty", old.restoreArgs(from)...)
	if !maps.Equal(before, old.dataChecksums()) {
		t.Error("a refused restore has changed the directory")
	}

	damaged := filepath.Join(t.TempDir(), "damaged")
	copyTree(t, from, damaged)
	files, err := filepath.Glob(filepath.Join(damaged, "shard*"))
	if err != nil || len(files) != 2 {
		t.Fatalf("the backup has the shard files %v: %v", files, err)
	}
	content, err := os.ReadFile(files[1])
	if err != nil {
		t.Fatal(err)
	}
	content[len(content)-1] ^= 1
	if err := os.WriteFile(files[1], content, 0o600); err != nil {
		t.Fatal(err)
	}
	c := newRestoreTarget(t)
	c.fails(2, "between 1 and 1024", c.restoreArgs(from, "--shards", "0")...)
	c.fails(2, "between 1 and 1024", c.restoreArgs(from, "--shards", "1025")...)
	c.fails(1, "checksum", c.restoreArgs(damaged)...)
	c.startIsRefused("restore into it has not finished")
	c.must(c.restoreArgs(from)...)
	c.start()
	c.hasJobs("later-", 50)
}

func TestOperatorSortsOutRestoredWork(t *testing.T) {
	parallel(t)
	old := recoveryCLI{server: startServer(t, "", "--shards", "2")}
	old.create(&carillonv1.JobSpec{Id: "snoozed", Queue: "work", Schedule: in(0)})
	snooze := released(old.claimOne("w", "work"), "w")
	snooze.Outcome = &carillonv1.CompleteExecutionRequest_Snoozed{Snoozed: &carillonv1.Snoozed{Delay: durationpb.New(30 * 24 * time.Hour)}}
	old.complete(snooze, carillonv1.ExecutionState_EXECUTION_STATE_RETRYING)
	for _, flag := range []string{"--id=cancel-1", "--id=delete-1", "--unique-key=k", "--tenant=gone"} {
		old.must("jobs", "create", "--queue", "work", flag)
	}
	backup := old.backUp()
	old.kill()

	c := startRestored(t, backup)
	c.must("executions", "cancel", "--prefix", "cancel-")
	c.must("jobs", "delete", "--prefix", "delete-")
	call(t, c.tenants().DeleteTenant, &carillonv1.DeleteTenantRequest{Name: "gone"})
	c.quarantine("release", "--yes")
	dead := c.list(&carillonv1.ListExecutionsRequest{State: deadState})
	if len(dead) != 1 {
		t.Fatalf("the dead letters are %v, want only that of the unique job", dead)
	}
	c.must("jobs", "create", "--queue", "work", "--unique-key=k")
	c.fails(6, "same unique key", "dead-letters", "requeue", dead[0].GetId())
	if _, stderr, _ := c.run("dead-letters", "requeue", "--all"); !strings.Contains(stderr, "1 of the dead letters could not be requeued") {
		t.Errorf("a requeue by filter printed %q", stderr)
	}
	c.wantClean(2, 1)
}
