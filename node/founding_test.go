package node

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/node/backup/export"
	"github.com/carillon-scheduler/carillon/node/internal/recovery"
)

// interruptStart starts a node in dir and stops it just before its replicas would run. It calls inspect at that point.
func interruptStart(t *testing.T, dir string, inspect func(*services)) {
	t.Helper()
	cfg := DefaultConfig()
	cfg.DataDir, cfg.Listen, cfg.Shards, cfg.Logger = dir, "127.0.0.1:0", 4, slog.New(slog.DiscardHandler)
	n, err := newNode(cfg, newSecretFiles(cfg))
	if err != nil {
		t.Fatal(err)
	}
	if err := n.bind(); err != nil {
		t.Fatal(err)
	}
	s, err := n.open(t.Context())
	if err == nil {
		inspect(s)
	}
	if err := errors.Join(err, n.work.Stop(), n.close()); err != nil {
		t.Fatal(err)
	}
}

func TestANewClusterRecordsItsProtectionsBeforeItCanBeBackedUp(t *testing.T) {
	interruptStart(t, t.TempDir(), func(s *services) {
		records, readErr := (&export.Control{Plane: s.plane}).Records(t.Context())
		decoded, err := recovery.DecodeRecords(records)
		if err := errors.Join(readErr, err); err != nil || !decoded.Cluster.AreKnown {
			t.Errorf("a restore would call these records too old: %v, %v", records, err)
		}
	})
}

func TestAnInterruptedFirstStartIsNotMistakenForAnUpgrade(t *testing.T) {
	dir := t.TempDir()
	interruptStart(t, dir, func(*services) {})
	n := runNode(t, dir, func(c *Config) { c.RaiseLevelAfter = time.Hour })
	res, err := http.Get("http://" + n.addr + "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	metrics, err := io.ReadAll(res.Body)
	if err := errors.Join(err, res.Body.Close()); err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(string(metrics), fmt.Sprintf("\ncarillon_level %d\n", bound.MaxLevel)) {
		t.Errorf("the new cluster is ready, but not at level %d", bound.MaxLevel)
	}
	n.stop()
	interruptStart(t, dir, func(s *services) {
		if s.levels.Forming() {
			t.Error("the cluster still counts as new, so an upgrade would not wait for --raise-level-after")
		}
	})
}
