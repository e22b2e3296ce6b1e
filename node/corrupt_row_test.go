package node

import (
	"bytes"
	"errors"
	"log/slog"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/internal/testutil/testwait"
	"github.com/carillon-scheduler/carillon/store"
)

// damageRows makes the rows of some kinds undecodable, in shard 1 of a stopped node.
func damageRows(t *testing.T, dir string, kinds ...byte) {
	t.Helper()
	engine, err := store.OpenPebble(filepath.Join(dir, "pebble"), store.Options{
		Logger: slog.New(slog.DiscardHandler), OnFatal: func(err error) { panic(err) },
	})
	if err != nil {
		t.Fatal(err)
	}
	batch := engine.NewBatch()
	store.NewReader(engine, 1).Scan(nil, nil, func(key, _ []byte) bool {
		if bytes.IndexByte(kinds, key[0]) >= 0 {
			batch.Set(store.AppendKey(nil, 1, key), []byte{0xff})
		}
		return true
	})
	wait, err := engine.Commit(batch, true)
	if err == nil {
		err = wait()
	}
	if err := errors.Join(err, engine.Close()); err != nil {
		t.Fatal(err)
	}
}

func oneShard(c *Config) { c.Shards = 1 }

func TestAnUndecodableRowFailsTheReadAndRaisesAnAlarm(t *testing.T) {
	dir := t.TempDir()
	a := runEventNode(t, dir, oneShard)
	start := a.read("").Cursor
	a.createLater("default", "q", "damaged")
	a.ok("POST /v1/queues", `{"name":"audited"}`, nil)
	a.stop()
	damageRows(t, dir, keys.KindJob, keys.KindEvent, keys.KindAudit)

	a = runEventNode(t, dir, oneShard)
	for _, path := range []string{
		"jobs", "jobs/damaged", "jobs/damaged/history", "jobs/damaged/occurrences", "jobs/damaged/wait", "schedules/zone-changes",
		"failures", "audit", "events?cursor=" + start, "reconciliation?from=2020-01-01T00:00:00Z",
	} {
		a.fails("GET /v1/"+path, "", "internal", "shard 1 has a row that cannot be decoded; run `carillon cluster verify`")
	}
	if _, status, _ := a.send("GET /v1/cluster?top_tenants=5", ""); !strings.Contains(status, `"corrupt-row"`) {
		t.Errorf("the status has no alarm: %s", status)
	}
	if _, report, _ := a.send("POST /v1/cluster/verify", "{}"); !strings.Contains(report, "damaged") {
		t.Errorf("verification does not name the row: %s", report)
	}
	a.createLater("other", "q", "healthy")
	a.ok("GET /v1/jobs?tenant=other", "", nil)
}

func TestMeasuringAConsumersLagReportsAnUndecodableRow(t *testing.T) {
	dir := t.TempDir()
	a := runEventNode(t, dir, oneShard)
	a.ok("POST /v1/event-consumers", `{"name":"c"}`, nil)
	a.createLater("acme", "q", "damaged")
	a.stop()
	damageRows(t, dir, keys.KindEvent)

	a = runEventNode(t, dir, oneShard)
	testwait.Within(time.Minute).Until(t, "the alarm is raised", func() bool {
		return a.metric(`carillon_alarm_raised{alarm="corrupt-row"}`) == 1
	})
	a.createLater("other", "q", "healthy")
}
