package integration

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/internal/testutil/testnet"
	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/proto/carillon/v1/carillonv1connect"
)

// prints runs a command that must succeed, and checks that its output has the phrases.
func (c recoveryCLI) prints(args []string, phrases ...string) {
	c.t.Helper()
	stdout, stderr, code := c.run(args...)
	if code != 0 || slices.ContainsFunc(phrases, func(p string) bool { return !strings.Contains(stdout+stderr, p) }) {
		c.t.Fatalf("carillon %v: exit code %d, want 0 and %q\n%s%s", args, code, phrases, stdout, stderr)
	}
}

func (s *server) awaitArchiveReminder(site *archiveSite) {
	s.t.Helper()
	s.awaitSamples(`carillon_alarm_raised{alarm="archive-behind"} 1`, "carillon_archive_recovery_point_timestamp_seconds 0")
	if a := s.status().GetArchive(); a.GetLocation() != site.location || !strings.Contains(a.GetProblem(), "--archive-off") {
		s.t.Errorf("the archive's status is %v", a)
	}
}

// The cases share a cluster, because six processes are slow to start.
func TestAFailoverAndARestoreKeepTheProtections(t *testing.T) {
	testtier.Slow(t)
	site, r, key, token := newArchiveSite(t), newTwoRegions(t, 3, "--shards", "2"), writeKeyFile(t, 1), strings.Repeat("1", 64)
	for _, s := range r.nodes {
		at := slices.Index(s.args, "--cluster-secret-file")
		s.args, s.http.Transport = slices.Delete(s.args, at, at+2), withToken{s.http.Transport, token}
		s.prelude = fmt.Sprintf(`exec bash -c 'exec "$@" --encryption-key-file <(cat %q) --admin-token-file <(cat %[1]q) `+
			`--cluster-secret-file <(cat %q)' bash "$@"`, key, r.secret)
	}
	site.attach(r.eu...)
	withoutArchive := r.us[0].args
	site.attach(r.us[0])
	r.start()
	archiving, other := recoveryCLI{r.us[0], token}, recoveryCLI{r.us[1], token}
	r.eu[0].createLater("kept-", 10)
	other.awaitStandbys(time.Now())

	t.Log("the plan compares the standby with the archive")
	point := r.eu[0].awaitRecoveryPoint(time.Now())
	r.destroy(r.eu...)
	plan := archiving.awaitParticipants("us")
	if plan.ArchiveRecoveryPoint.AsTime().Before(point) {
		t.Errorf("the archive has reached %v, but the plan is %v", point, plan)
	}
	dryRun := []string{"region", "failover", "--to", "us", "--dry-run"}
	archiving.prints(dryRun, "archive's recovery point")
	archiving.prints(append(dryRun, "-o", "json"), "archiveRecoveryPoint")
	other.prints(dryRun, "the archive's recovery point is unknown (this node runs without --archive-to)")

	t.Log("the failover needs no pipe again, and remembers the archive")
	archiving.stop()
	archiving.args, archiving.env = withoutArchive, nil
	archiving.launch()
	other.awaitParticipants("us")
	other.failOver("us")
	other.awaitArchiveReminder(site)

	t.Log("a restore onto nodes of both regions keeps the regions")
	r.destroy(r.us...)
	file := filepath.Join(t.TempDir(), "plan.json")
	other.must(site.command("restore", "--at", "latest", "--nodes", "n1,n4", "--write-plan", file)...)
	for _, s := range []*server{r.eu[0], r.us[0]} {
		other.prints(site.command("restore", "--plan", file, "--name", r.name(s), "--data", s.dir, "--data-encryption-key-file", key),
			"standby region", "--locality region=eu")
	}
	launchAll(r.nodes)
	r.awaitAll(r.nodes)
	r.awaitHome("eu", r.eu[0])
	other.awaitStandbys(time.Now())
	other.hasJobs("kept-", 10)
}

func TestAnEncryptedClusterBecomesPlaintextOnlyOnRequest(t *testing.T) {
	parallel(t)
	site, key, empty := newArchiveSite(t), writeKeyFile(t, 1), t.TempDir()
	old, target := site.startNode("--shards", "1", "--encryption-key-file", key), filepath.Join(empty, "refused")
	plan := filepath.Join(t.TempDir(), "plan.json")
	old.must(site.command("restore", "--at", "latest", "--nodes", "n1,n2", "--write-plan", plan)...)
	for _, args := range [][]string{
		{"backup", "create", "--to", target},
		{"backup", "restore", "--from", old.backUp("--encryption-key-file", key), "--encryption-key-file", key, "--data", target},
		{"backup", "restore", "--from", old.backUp("--allow-unencrypted"), "--data", target},
		site.command("restore", "--at", "latest", "--data", target),
		site.command("restore", "--plan", plan, "--name", "n1", "--data", target),
	} {
		old.fails(1, "--allow-unencrypted", args...)
		if written, err := os.ReadDir(empty); err != nil || len(written) > 0 {
			t.Fatalf("%v wrote %v (%v)", args, written, err)
		}
		old.must(append(args, "--allow-unencrypted")...)
		requireOK(t, os.RemoveAll(target))
	}

	old.must("jobs", "create", "--id", "later", "--in", "1h")
	undelete := []string{"backup", "undelete", "--from", old.backUp("--allow-unencrypted"), "--yes", "--other-cluster"}
	old.must("jobs", "delete", "later")
	old.must(undelete...)
	plain := recoveryCLI{server: startServer(t, t.TempDir(), "--shards", "1")}
	plain.must("jobs", "create", "--id", "later", "--in", "1h")
	plain.fails(1, "--allow-unencrypted", undelete...)
	plain.must(append(undelete, "--allow-unencrypted")...)
}

func TestANodeWithoutAKeyJoinsEncryptedNodesOnlyOnRequest(t *testing.T) {
	parallel(t)
	f, key := newFleet(t, 3, "--shards", "1"), []string{"--encryption-key-file", writeKeyFile(t, 1)}
	first, late, plain := f.nodes[0], f.nodes[1], f.nodes[2]
	refused := func(s *server) {
		t.Helper()
		recoveryCLI{server: first}.fails(1, "--allow-unencrypted", append([]string{"serve", "--data", s.dir, "--listen", s.addr}, s.args...)...)
	}
	first.args = slices.Concat(first.args, key)
	first.launch()
	await(t, "the first node responds", func() bool {
		res, err := first.http.Get(first.url("/healthz"))
		return err == nil && res.Body.Close() == nil
	})
	refused(late)

	t.Log("the refused node starts with a key on the same directory")
	late.args, plain.args = slices.Concat(late.args, key), slices.Concat(plain.args, []string{"--allow-unencrypted"})
	launchAll(f.nodes[1:])
	f.awaitAll(f.nodes)

	t.Log("a node that already has shards restarts without the flag, but its empty replacement does not")
	plain.stop()
	plain.args = plain.args[:len(plain.args)-1]
	plain.start()
	plain.stop()
	plain.dir = t.TempDir()
	refused(plain)
}

func TestARestoredClusterAsksForItsArchiveUntilToldToStop(t *testing.T) {
	parallel(t)
	site := newArchiveSite(t)
	old := site.startNode("--shards", "1", "--encryption-key-file", writeKeyFile(t, 1))
	remembers := func(c recoveryCLI) bool {
		backups := carillonv1connect.NewBackupServiceClient(testnet.RPCClient(c.http, c.url("")))
		records := call(t, backups.ExportControlRecords, &carillonv1.ExportControlRecordsRequest{}).Records
		return slices.ContainsFunc(records, func(r *carillonv1.ControlRecord) bool { return strings.Contains(string(r.Value), site.location) })
	}
	await(t, "the archive is remembered", func() bool { return remembers(old) })
	c := newRestoreTarget(t)
	c.prints(c.restoreArgs(old.backUp("--allow-unencrypted"), "--allow-unencrypted"), site.location)
	c.start()
	c.awaitArchiveReminder(site)
	c.stop()

	c.fails(2, "archive-off: cannot be combined", "serve", "--data", c.dir, "--listen", c.addr, "--archive-off", "--archive-to", site.location)
	c.args = []string{"--archive-off"}
	c.start()
	await(t, "the archive is forgotten", func() bool { return !remembers(c) })
	c.awaitSamples(`carillon_alarm_raised{alarm="archive-behind"} 0`)
}
