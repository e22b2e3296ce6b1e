package integration

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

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

func TestAPlainBackupOfAnEncryptedClusterCausesAWarning(t *testing.T) {
	parallel(t)
	key := []string{"--encryption-key-file", writeKeyFile(t, 1)}
	encrypted := recoveryCLI{server: startServer(t, t.TempDir(), append([]string{"--shards", "1"}, key...)...)}
	plain := recoveryCLI{server: startServer(t, t.TempDir(), "--shards", "1")}
	for name, c := range map[string]struct {
		cluster recoveryCLI
		flags   []string
		warns   bool
	}{
		"only the cluster is encrypted": {encrypted, nil, true},
		"both are encrypted":            {encrypted, key, false},
		"neither is encrypted":          {plain, nil, false},
	} {
		_, stderr, code := c.cluster.run(append([]string{"backup", "create", "--to", t.TempDir()}, c.flags...)...)
		if code != 0 || strings.Contains(stderr, "but this backup is not") != c.warns {
			t.Errorf("%s: exit code %d, want 0 and warning=%t\n%s", name, code, c.warns, stderr)
		}
	}
}

func TestARestoredClusterAsksForItsArchiveUntilToldToStop(t *testing.T) {
	parallel(t)
	site := newArchiveSite(t)
	old := site.startNode("--shards", "1", "--encryption-key-file", writeKeyFile(t, 1))
	remembers := func(c recoveryCLI) bool {
		backups := carillonv1connect.NewBackupServiceClient(c.http, c.url(""))
		records := call(t, backups.ExportControlRecords, &carillonv1.ExportControlRecordsRequest{}).Records
		return slices.ContainsFunc(records, func(r *carillonv1.ControlRecord) bool { return strings.Contains(string(r.Value), site.location) })
	}
	await(t, "the archive is remembered", func() bool { return remembers(old) })
	c := newRestoreTarget(t)
	c.prints(c.restoreArgs(old.backUp()), "this restore writes plaintext", site.location)
	c.start()
	c.awaitArchiveReminder(site)
	c.stop()

	c.fails(2, "archive-off: cannot be combined", "serve", "--data", c.dir, "--listen", c.addr, "--archive-off", "--archive-to", site.location)
	c.args = []string{"--archive-off"}
	c.start()
	await(t, "the archive is forgotten", func() bool { return !remembers(c) })
	c.awaitSamples(`carillon_alarm_raised{alarm="archive-behind"} 0`)
}
