package node

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/internal/testutil/testnet"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/proto/carillon/v1/carillonv1connect"
	"github.com/carillon-scheduler/carillon/shard"
)

func TestARunningNodeUsesANewlyPublishedMap(t *testing.T) {
	cfg := DefaultConfig()
	cfg.DataDir, cfg.Listen, cfg.Shards, cfg.Logger = t.TempDir(), "127.0.0.1:0", 2, slog.New(slog.DiscardHandler)
	running := startSplitNodes(t, cfg)[0]
	n := running.node

	next := shard.EvenMap(n.local.Map.Current().Version()+1, 1, 2, 9) // shard 9 has no replica
	n.local.Map.Publish(next)

	s := n.live.Load()
	if got := s.gateway.Shards(); !slices.Equal(got, next.Shards()) {
		t.Errorf("the gateway has the shards %v", got)
	}
	if reasons := s.readiness.Reasons(); !slices.Contains(reasons, "1 of 3 shards have no established leader") {
		t.Errorf("readiness reports %q", reasons)
	}
	if status, err := s.status.Cluster(t.Context(), 0, 0); err != nil || len(status.Shards) != 3 {
		t.Errorf("the status has %d shards; error: %v", len(status.Shards), err)
	}
	metrics := httptest.NewRecorder()
	s.metricsPage.ServeHTTP(metrics, httptest.NewRequest("GET", "/metrics", nil))
	if !strings.Contains(metrics.Body.String(), "\ncarillon_shards_without_leader 1\n") {
		t.Error("the metrics do not count the new shard")
	}
	backups := carillonv1connect.NewBackupServiceClient(testnet.RPCClient(&http.Client{Transport: &http.Transport{DisableKeepAlives: true}}, "http://"+running.addr))
	layout, err := backups.GetBackupLayout(t.Context(), &carillonv1.GetBackupLayoutRequest{})
	if err != nil {
		t.Fatal(err)
	}
	if slots := next.Slots(); layout.MapVersion != next.Version() || !slices.Equal(layout.Slots, slots[:]) {
		t.Errorf("a backup would use version %d, with the shards %v", layout.MapVersion, layout.Shards)
	}
}
