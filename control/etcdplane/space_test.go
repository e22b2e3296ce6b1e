package etcdplane

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/carillon-scheduler/carillon/control"
)

const smallQuota = 1 << 20

// fillDatabase writes large values until etcd refuses. With one key, all but the last value are history.
func fillDatabase(t *testing.T, s *Server, key func(i int) string) {
	t.Helper()
	for i := range 1000 {
		_, err := s.Client().Put(t.Context(), key(i), strings.Repeat("x", 64<<10))
		if errors.Is(err, rpctypes.ErrNoSpace) {
			return
		}
		must(t, err)
		s.etcd.Server.Backend().ForceCommit()
	}
	t.Fatal("the quota was never reached")
}

func oneKey(int) string     { return "/filler" }
func manyKeys(i int) string { return fmt.Sprint("/filler/", i) }

func runServer(t *testing.T, s *Server) {
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		if err := s.Run(ctx); err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(func() {
		cancel()
		running.Wait()
	})
}

func TestAFullDatabaseRecoversAtARestart(t *testing.T) {
	t.Parallel()
	cfg := ServerConfig{Dir: t.TempDir(), QuotaBytes: smallQuota}
	full := startServer(t, cfg)
	must(t, openEtcd(t, full).Bootstrap(t.Context(), control.Seed{ClusterID: "c", Shards: 4, Stores: []string{"a"}}))
	fillDatabase(t, full, oneKey)
	full.Close()

	p := openEtcd(t, startServer(t, cfg))
	_, err := p.Register(t.Context(), control.Store{ClusterID: "c", UUID: "a", Name: "a", Addr: "a:1", Boots: 1, BootID: "boot"})
	must(t, err)
	equal(t, len(p.Health(t.Context()).Alarms), 0)
	m, err := p.Map(t.Context())
	must(t, err)
	equal(t, len(m.Shards), 4)
}

func TestAFullClusterRecoversWhileItRuns(t *testing.T) {
	t.Parallel()
	nodes := []*node{newNode(t, "n1", "11111111-a"), newNode(t, "n2", "22222222-a"), newNode(t, "n3", "33333333-a")}
	for _, n := range nodes {
		n.quota = smallQuota
	}
	formCluster(t, nodes...)
	nodes[0].put("/kept", "1")
	fillDatabase(t, nodes[2].server, oneKey)
	nodes[2].stop() // its alarm must not block the others
	for _, n := range nodes[:2] {
		runServer(t, n.server)
	}
	nodes[0].put("/after", "2")
	nodes[2].start("")
	nodes[2].put("/returned", "3")
	equal(t, nodes[2].get("/kept")+nodes[2].get("/after")+nodes[1].get("/returned"), "123")
}

func TestSpaceIsReclaimedAtThreeQuartersOfTheQuota(t *testing.T) {
	t.Parallel()
	s := startServer(t, ServerConfig{Dir: t.TempDir()})
	for range 20 {
		_, err := s.Client().Put(t.Context(), "/filler", strings.Repeat("x", 64<<10))
		must(t, err)
	}
	s.etcd.Server.Backend().ForceCommit()
	size := s.space.size()
	s.space.quota = size * 4 / 3
	must(t, s.space.reclaim(t.Context()))
	equal(t, s.space.size(), size)
	s.space.quota -= 4
	must(t, s.space.reclaim(t.Context()))
	if after := s.space.size(); after > size/4 {
		t.Errorf("the database shrank from %d to only %d bytes", size, after)
	}
}

func TestADatabaseFullOfCurrentKeysIsExplained(t *testing.T) {
	t.Parallel()
	cfg := ServerConfig{Dir: t.TempDir(), Name: "n1", Token: "c", QuotaBytes: smallQuota, Logger: slog.New(slog.DiscardHandler)}
	s := startServer(t, cfg)
	s.space.quota /= 4 // defragmentation alone must not be enough, although free pages may have taken half of the quota
	fillDatabase(t, s, manyKeys)
	wantError(t, s.space.reclaim(t.Context()), errDatabaseFull)
	s.space.lastTime = time.Now().Add(time.Hour)
	equal(t, s.space.due(), false)

	_, err := s.Client().Delete(t.Context(), "/filler/", clientv3.WithPrefix())
	must(t, err)
	must(t, s.space.reclaim(t.Context()))
}

func TestAStartWithADatabaseFullOfCurrentKeysIsRefused(t *testing.T) {
	t.Parallel()
	cfg := ServerConfig{Dir: t.TempDir(), Name: "n1", Token: "c", Logger: slog.New(slog.DiscardHandler)}
	s := startServer(t, cfg)
	for i := range smallQuota / (64 << 10) {
		_, err := s.Client().Put(t.Context(), manyKeys(i), strings.Repeat("x", 64<<10))
		must(t, err)
	}
	s.Close()

	cfg.QuotaBytes = smallQuota
	_, err := StartServer(t.Context(), cfg)
	wantError(t, err, errDatabaseFull)
}

func TestAMemberWithAFullDatabaseCanBeRescued(t *testing.T) {
	// Not parallel: a rescue needs the process to itself.
	cfg := ServerConfig{Dir: t.TempDir(), Name: "n1", Token: "c", QuotaBytes: smallQuota, Logger: slog.New(slog.DiscardHandler)}
	s := startServer(t, cfg)
	must(t, openEtcd(t, s).Bootstrap(t.Context(), control.Seed{ClusterID: "c", Shards: 1, Stores: []string{"a"}}))
	fillDatabase(t, s, oneKey)
	s.Close()
	shards, err := RescueMember(t.Context(), cfg, Rescue{Store: "a", Replicas: map[uint32]Survivor{1: {RID: 1}}})
	must(t, err)
	equal(t, len(shards), 1)
}
