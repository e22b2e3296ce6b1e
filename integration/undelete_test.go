package integration

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/backup/undo"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// undelete runs 'backup undelete' with the given arguments, and returns its report.
func (c recoveryCLI) undelete(wantCode int, args ...string) (report undo.Report) {
	c.t.Helper()
	out, stderr, code := c.run(append(args, "-o", "json")...)
	if err := json.Unmarshal([]byte(out), &report); err != nil || code != wantCode {
		c.t.Fatalf("%q: exit code %d, want %d; error: %v\n%s%s", args, code, wantCode, err, out, stderr)
	}
	return report
}

// Case O6.
func TestArchiveUndoesABulkDeleteAsTheRunbookSays(t *testing.T) {
	parallel(t)
	site := newArchiveSite(t)
	live := site.startNode(append(virtualMorning(), "--shards", "2")...)
	do := func(line string) string { return live.must(strings.Fields(line)...) }
	live.createForNextYear("invoice-", 300)
	do("jobs create --id invoice-ready --queue work --in 0s")
	do("jobs create --id invoice-due --queue work --in 30s --payload " + strings.Repeat("x", 5000))
	do("jobs create --id invoice-paused --queue work --every 20s")
	do("jobs pause invoice-paused --reason audit")
	do("jobs create --id invoice-cron --queue other --cron @hourly")
	do("jobs create --id unrelated --in 100h")
	before := live.archiveNow()
	want := []*carillonv1.Job{live.job("invoice-7"), live.job("invoice-paused"), live.job("invoice-cron")}
	do("jobs delete --prefix invoice-")
	do("jobs delete unrelated")
	do("jobs create --id invoice-9 --in 200h")
	want = append(want, live.job("invoice-9"))
	live.advance(before.Add(45 * time.Second))

	temp := t.TempDir()
	args := site.command("undelete", "--at", before.Format(time.RFC3339), "--prefix", "invoice-", "--temp-dir", temp)
	if plan := live.undelete(2, args...); plan.Restored != 303 || plan.HeldForReview != 0 || len(plan.Jobs) != 1 || plan.Jobs[0].ID != "invoice-9" {
		t.Errorf("the plan is %+v", plan)
	}
	live.requireJobCount(1)
	r := newReader(t, live.server)
	r.ports = append(r.ports, "s3://backups/prod", site.location, "archive.key", site.keyFile, "2027-01-10T09:00:00Z", before.Format(time.RFC3339))
	r.types(fences(t, runbook, "Undoing a mistaken bulk delete", 1)[0].text)
	if again := live.undelete(0, append(args, "--yes")...); again.Present != 303 || again.Recreated != 1 {
		t.Errorf("repeating it gave %+v", again)
	}

	live.archiveNow()
	live.requireJobCount(304)
	for _, job := range want {
		if got := live.job(job.Id); !proto.Equal(got, job) {
			t.Errorf("got %v, want %v", got, job)
		}
	}
	if ready := do("executions list --state ready"); !strings.Contains(ready, "invoice-ready") || !strings.Contains(ready, "invoice-due") ||
		strings.Contains(ready, "invoice-paused") {
		t.Errorf("the ready executions are:\n%s", ready)
	}
	if log := do("audit list"); !strings.Contains(log, "DeleteJobs") || !strings.Contains(log, "UndeleteJobs") {
		t.Errorf("the audit log lacks the delete or the undelete:\n%s", log)
	}
	if left, err := os.ReadDir(temp); err != nil || len(left) > 0 {
		t.Errorf("temporary files are left: %v; error: %v", left, err)
	}
	do("cluster verify")
	do("reconcile --from -1h")
	live.must(site.command("verify")...)
}

func TestUndeleteRestoresADeletedTenantAfterASplit(t *testing.T) {
	parallel(t)
	live := newRestoreTarget(t)
	live.args = []string{"--shards", "1"}
	live.start()
	do := func(line string) string { return live.must(strings.Fields(line + " --tenant acme")...) }
	do("tenants create acme --max-pending 4321")
	do("jobs create --id ready --in 0s")
	do("jobs create --id recurring --every 1h")
	do("jobs create --id drained --in 1h --queue old")
	dir := filepath.Join(t.TempDir(), "backup")
	live.must("backup", "create", "--to", dir)
	do("cluster split 1")
	do("tenants delete acme")
	do("queues drain old")

	args := []string{"backup", "undelete", "--from", dir, "--yes"}
	live.fails(1, `no job of tenant "default"`, args...)
	got := live.undelete(1, append(args, "--tenant", "acme")...)
	isDrained := func(n undo.Note) bool { return n.ID == "drained" && strings.Contains(n.Reason, "drain") }
	if !got.TenantRecreated || got.Restored != 2 || got.HeldForReview != 1 || !slices.ContainsFunc(got.Jobs, isDrained) {
		t.Errorf("got %+v", got)
	}
	for line, want := range map[string]string{"tenants get acme -o json": "4321", "dead-letters list --reason restored": "acme~ready~"} {
		if out := do(line); !strings.Contains(out, want) {
			t.Errorf("%s lacks %s:\n%s", line, want, out)
		}
	}
	do("cluster verify")
	do("reconcile --from -1h")
}

func TestUndeleteRestoresTheSettingsOfAForgottenTenant(t *testing.T) {
	parallel(t)
	live := newRestoreTarget(t)
	live.args = append(virtualMorning(), "--shards", "1")
	live.start()
	do := func(line string) string { return live.must(strings.Fields(line + " --tenant acme")...) }
	do("tenants create acme --max-pending 4321")
	do("jobs create --id later --in 2400h")
	dir := filepath.Join(t.TempDir(), "backup")
	live.must("backup", "create", "--to", dir)
	do("tenants delete acme")
	do("clock advance 744h")
	do("jobs create --id accepted-again --in 1h")

	for _, mode := range []string{"--dry-run", "--yes"} {
		if got := live.undelete(0, "backup", "undelete", "--from", dir, "--tenant", "acme", mode); !got.TenantRecreated || got.Restored != 1 {
			t.Errorf("with %s, got %+v", mode, got)
		}
	}
	if out := do("tenants get acme -o json"); !strings.Contains(out, "4321") {
		t.Errorf("the quota is lost:\n%s", out)
	}
}

func TestUndeleteAsksAboutAnotherClustersBackupAndReportsABackfill(t *testing.T) {
	parallel(t)
	live, other := newRestoreTarget(t), newRestoreTarget(t)
	for _, c := range []recoveryCLI{live, other} {
		c.args = append(virtualMorning(), "--shards", "1")
		c.start()
		c.must("jobs", "create", "--id", "report", "--cron", "@daily")
	}
	live.must(strings.Fields("jobs backfill report --id march --from 2020-03-01 --to 2020-03-05 --overlap queue-all")...)
	await(t, "the backfill has begun", func() bool { return strings.Contains(live.must("executions", "list", "--state", "ready"), "report") })
	args := []string{"backup", "undelete", "--from", live.backUp()}

	other.fails(0, "the backup is of cluster", append(args, "--dry-run")...)
	other.fails(2, "confirm with --other-cluster", append(args, "--yes")...)
	if got := other.undelete(0, append(args, "--yes", "--other-cluster")...); got.Selected != 1 {
		t.Errorf("with --other-cluster, got %+v", got)
	}

	live.must("jobs", "delete", "report")
	got := live.undelete(1, append(args, "--yes")...)
	if len(got.Jobs) != 1 || !strings.Contains(got.Jobs[0].Reason, "had --from 2020-03-02T00:00:00Z --to 2020-03-05") {
		t.Errorf("the report does not name the rest of the backfill: %+v", got)
	}
}
