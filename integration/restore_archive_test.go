package integration

import (
	"encoding/json"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/backup/archive"
	"github.com/carillon-scheduler/carillon/backup/objstore"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestAClusterRestoredFromAnArchiveSplitsAndIsRestoredAgain(t *testing.T) {
	parallel(t)
	site := newArchiveSite(t)
	old := site.startNode("--shards", "1")
	old.createLater("first-", 20)
	old.must("events", "consumers", "create", "behind")
	old.must("queues", "create", "work", "--concurrency", "1")
	old.create(&carillonv1.JobSpec{Id: "leased", Queue: "work", Schedule: in(0)})
	lease := old.claimForAnHour("w", "work")
	old.must("cluster", "split", "1")
	old.createLater("second-", 20)
	events := len(old.allEvents(nil))
	old.awaitRecoveryPoint(time.Now())
	old.must(site.command("verify")...) // while the node writes
	old.kill()

	// Each restored node continues in the same archive.
	restore := func() recoveryCLI {
		c := newRestoreTarget(t)
		c.must(site.command("restore", "--at", "latest", "--data", c.dir)...)
		site.attach(c.server)
		c.start()
		c.awaitRecoveryPoint(time.Now())
		return c
	}
	quarantined := restore()
	recoveryPoint := quarantined.quarantine("status").GetQuarantine().GetBackupTime().AsTime()
	quarantined.kill()
	c := restore()
	if got := c.quarantine("status").GetQuarantine().GetBackupTime().AsTime(); !got.Equal(recoveryPoint) {
		t.Errorf("nothing has run since %v, but the recovery point is %v", recoveryPoint, got)
	}
	if got := len(c.allEvents(nil)); got != events {
		t.Errorf("%d events were restored, want %d", got, events)
	}
	consumer := call(t, c.events().GetEventConsumer, &carillonv1.GetEventConsumerRequest{Name: "behind"}).GetConsumer()
	unread := call(t, c.events().ReadEvents, &carillonv1.ReadEventsRequest{Cursor: consumer.GetCursor()}).GetEvents()
	if len(unread) == 0 || unread[0].GetJobId() != "leased" {
		t.Errorf("the consumer continues with %v", unread)
	}
	c.wantClean(2, 1)
	c.quarantine("release", "--as", "run", "--yes")
	if again := c.claimForAnHour("w", "work"); again.GetFencingNumber() <= lease.GetFencingNumber() {
		t.Errorf("the new lease is %v, and the old one was %v", again, lease)
	}
	c.must("cluster", "split", "2")
	c.hasJobs("first-", 20)
	c.hasJobs("second-", 20)
	c.wantClean(3, 1)
	c.awaitRecoveryPoint(time.Now())
	var report struct {
		Result    string
		Histories []struct{ ID string }
	}
	requireOK(t, json.Unmarshal([]byte(c.must(site.command("verify", "-o", "json")...)), &report))
	if report.Result != "ok" || len(report.Histories) != 3 {
		t.Errorf("the verification reports %+v", report)
	}
}

func TestBackupCommandsTellAnArchiveFromAFullBackup(t *testing.T) {
	parallel(t)
	site := newArchiveSite(t)
	old := site.startNode("--shards", "1")
	old.createLater("job-", 5)
	full := old.backUp()
	old.awaitRecoveryPoint(time.Now())
	old.kill()

	listed := old.must("backup", "list", "--from", site.location)
	times := regexp.MustCompile(`(?m)^restorable (\S+) to (\S+), no gaps$`).FindStringSubmatch(listed)
	if times == nil {
		t.Fatalf("the archive is listed as:\n%s", listed)
	}
	var listing struct {
		Histories []struct{ Restorable []struct{ From, To string } }
	}
	requireOK(t, json.Unmarshal([]byte(old.must("backup", "list", "--from", site.location, "-o", "json")), &listing))
	if got := listing.Histories[0].Restorable[0]; got.From != times[1] || got.To != times[2] {
		t.Errorf("JSON has %v, and the text has %s", got, times[0])
	}
	restore := func(flags ...string) []string {
		return site.command("restore", slices.Concat([]string{"--data", t.TempDir()}, flags)...)
	}
	old.must(restore("--at", times[1])...)
	if out, warnings, _ := old.run(restore("--at", times[2], "--shards", "2", "-o", "json")...); !strings.Contains(out, `"jobs": 5`) ||
		!strings.Contains(warnings, "--shards drops the events") {
		t.Errorf("a restore with --shards prints:\n%s%s", out, warnings)
	}
	old.fails(2, "--at is required", restore()...)
	old.fails(2, "is not latest, a time such as", restore("--at", "yesterday")...)
	old.fails(2, "has no time zone", restore("--at", "2026-01-31 09:00")...)
	old.fails(1, "the archive begins at", restore("--at", "-2h")...)
	old.fails(1, `has no history "other"`, restore("--at", "latest", "--history", "other")...)
	old.fails(2, "--checksums-only", "backup", "verify", "--from", site.location)
	old.must("backup", "verify", "--from", site.location, "--checksums-only")

	if listed := old.must("backup", "list", "--from", full); !strings.Contains(listed, "recovery point") {
		t.Errorf("the full backup is listed as:\n%s", listed)
	}
	old.fails(2, "is a full backup", "backup", "restore", "--from", full, "--at", "latest", "--data", t.TempDir())
	old.fails(1, "manifest.json or archive.json", "backup", "list", "--from", t.TempDir())
	old.fails(2, `"from" not set`, "backup", "list")
	old.fails(2, "--from is required", "backup", "restore", "--data", t.TempDir())
	old.fails(2, "--data is required", "backup", "restore", "--from", full)
}

func TestVerifyFailsForAnArchiveThatRestoresNothing(t *testing.T) {
	parallel(t)
	dir := t.TempDir()
	continuous, err := archive.InitContinuous(t.Context(), objstore.Directory(dir), archive.Keys{})
	requireOK(t, err)
	c := newRestoreTarget(t)
	c.fails(1, "no time can be restored", "backup", "verify", "--from", dir)
	_, err = continuous.BeginHistory(t.Context(), archive.HistoryInfo{StartMS: time.Now().UnixMilli()})
	requireOK(t, err)
	c.fails(1, "no time can be restored", "backup", "verify", "--from", dir)
}
