package node

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/internal/testutil/testserver"
)

// An empty directory loses every job of a single node, and is safe in a cluster only while the other nodes have a majority.
func TestTheAdviceForADamagedDirectoryFitsTheNode(t *testing.T) {
	secret := filepath.Join(t.TempDir(), "secret")
	err := os.WriteFile(secret, []byte(strings.Repeat("0123456789abcdef", 4)), 0o600)
	if err != nil {
		t.Fatal(err)
	}
	addrs := make([]string, 2)
	for i := range addrs {
		addrs[i] = testserver.Addr(t)
	}
	for _, isClustered := range []bool{false, true} {
		cfg := DefaultConfig()
		cfg.DataDir, cfg.Listen, cfg.Logger = t.TempDir(), "127.0.0.1:0", slog.New(slog.DiscardHandler)
		if isClustered {
			cfg.Listen, cfg.Join, cfg.ClusterSecretFile = addrs[0], addrs[1:], secret
		}
		err := os.MkdirAll(filepath.Join(cfg.DataDir, "pebble", "left"), 0o700) // a store without the other files
		if err != nil {
			t.Fatal(err)
		}
		err = Run(t.Context(), cfg)
		if err == nil {
			t.Fatal("the node ran")
		}
		says := func(text string) bool { return strings.Contains(err.Error(), text) }
		if says("a leader for every shard") != isClustered || says("empty") != isClustered || says("from a backup") == isClustered {
			t.Errorf("clustered: %t; error: %v", isClustered, err)
		}
	}
}
