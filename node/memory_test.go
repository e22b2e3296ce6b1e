package node

import (
	"log/slog"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/carillon-scheduler/carillon/internal/testutil/testwait"
)

// An in-memory node works like any other, reports when it is ready, and writes no files.
func TestNodeInMemory(t *testing.T) {
	defer goleak.VerifyNone(t, goleak.IgnoreCurrent())
	dir := t.TempDir()
	t.Chdir(dir)
	cfg := DefaultConfig()
	cfg.InMemory, cfg.DataDir, cfg.Listen, cfg.VirtualClock = true, "", "127.0.0.1:0", march
	cfg.Logger = slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn}))
	launched := launchNode(t, cfg)
	r := launched.AwaitReady()
	n := &running{t: t, addr: r.Address}
	n.must("POST", "/v1/jobs", map[string]any{"id": "a", "queue": "mail", "schedule": map[string]any{"delay": "3600s"}})
	if work := settled(t, r); work.Leased != 0 || work.Queues["mail"].Ready != 0 {
		t.Errorf("before its time: %+v", work)
	}
	n.advance(time.Hour)
	if work := settled(t, r); work.Queues["mail"].Ready != 1 {
		t.Errorf("at its time: %+v", work)
	}
	n.must("POST", "/v1/workers/claim", map[string]any{
		"worker": "w1", "claimId": "c1", "queues": []string{"mail"}, "maxExecutions": 1, "lease": "3600s",
	})
	if work := settled(t, r); work.Leased != 1 || work.Queues["mail"].Ready != 0 {
		t.Errorf("when it was claimed: %+v", work)
	}
	if res := n.must("GET", "/v1/cluster", nil); res["alarms"] != nil {
		t.Errorf("alarms: %v", res["alarms"])
	}
	http.DefaultClient.CloseIdleConnections()
	launched.Stop()
	files, err := os.ReadDir(dir)
	if err != nil || len(files) > 0 {
		t.Errorf("it left %v, %v", files, err)
	}
}

// settled waits until the node is idle and returns its work. A call can return before all of its effects have happened.
func settled(t *testing.T, r *Running) (work Work) {
	t.Helper()
	if !testwait.Within(20 * time.Second).Every(time.Millisecond).Poll(func() bool {
		var err error
		work, err = r.Work(t.Context())
		noError(t, err)
		return work.Settled
	}) {
		t.Fatalf("never settled: %+v", work)
	}
	return work
}

func TestInMemoryNodeRejectsClusterAndEtcdSettings(t *testing.T) {
	for want, change := range map[string]func(*Config){
		"in-memory: is only for a single node": func(c *Config) {
			c.Join, c.ClusterSecretFile, c.Listen = []string{"127.0.0.1:7071"}, "secret", "127.0.0.1:7070"
		},
		"etcd-socket: an in-memory node has no etcd": func(c *Config) { c.EtcdSocket = "etcd.sock" },
	} {
		cfg := DefaultConfig()
		cfg.InMemory, cfg.Logger = true, slog.New(slog.DiscardHandler)
		change(&cfg)
		if err := cfg.Validate(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}
