//go:build soak

package ageing

import (
	"context"
	"fmt"
	"log/slog"
	"path/filepath"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/testutil/testwait"
	"github.com/carillon-scheduler/carillon/node"
	"github.com/carillon-scheduler/carillon/node/testnode"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const hangTimeout = 30 * time.Second

// server is a node on a virtual clock. Unlike that of clienttest, it has a data directory and a real etcd.
type server struct {
	t    *testing.T
	node *node.Running
	api  *client.Client
	etcd *clientv3.Client
	now  time.Time
}

func startServer(t *testing.T) *server {
	s := &server{t: t, now: time.Date(2026, time.January, 5, 0, 0, 0, 0, time.UTC)}
	cfg := node.DefaultConfig()
	cfg.DataDir, cfg.EtcdSocket = t.TempDir(), filepath.Join(t.TempDir(), "etcd")
	cfg.Listen, cfg.Shards, cfg.VirtualClock, cfg.DiskReserveBytes = "127.0.0.1:0", 2, s.now, 0
	cfg.CacheBytes, cfg.MemTableBytes, cfg.RowCacheBytes = 1<<20, 1<<20, 1<<20 // small enough to fill during the warm-up
	cfg.Logger = slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelError}))
	s.node = testnode.Start(t, func(ctx context.Context, ready func(*node.Running)) error {
		cfg.Ready = ready
		return node.Run(ctx, cfg)
	}).AwaitReady()
	s.api = s.connect()
	t.Cleanup(func() { s.check(s.api.Close()) })
	var err error
	s.etcd, err = clientv3.New(clientv3.Config{Endpoints: []string{"unix://" + cfg.EtcdSocket}, DialTimeout: hangTimeout})
	s.check(err)
	t.Cleanup(func() { s.check(s.etcd.Close()) })
	return s
}

func (s *server) connect(opts ...client.Option) *client.Client {
	c, err := client.New(s.node.Address, append(opts, client.WithLogger(slog.New(slog.DiscardHandler)))...)
	s.check(err)
	return c
}

// background calls run in a goroutine. stop cancels it and waits for it.
func (s *server) background(run func(context.Context) error) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- run(ctx) }()
	return func() {
		cancel()
		s.check(<-ended)
	}
}

func (s *server) check(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatalf("at %s: %v", s.now.Format(time.DateTime), err)
	}
}

// must checks the error of a call whose response is not needed.
func (s *server) must(_ any, err error) {
	s.t.Helper()
	s.check(err)
}

// advance moves the clock while no attempt is running, and lets the workers finish the executions that become ready.
func (s *server) advance(d time.Duration) {
	s.t.Helper()
	s.awaitWorkers()
	s.now = s.now.Add(d)
	for done := false; !done; {
		res, err := s.api.AdvanceClock(s.t.Context(), &v1.AdvanceClockRequest{Goal: &v1.AdvanceClockRequest_To{To: timestamppb.New(s.now)}})
		s.check(err)
		done = res.Done
	}
	s.awaitWorkers()
}

func (s *server) awaitWorkers() {
	s.t.Helper()
	// A year has thousands of these waits, so they need short pauses.
	testwait.Within(hangTimeout).Every(2*time.Millisecond).NoError(s.t, func() error {
		work, err := s.node.Work(s.t.Context())
		s.check(err)
		idle := work.Settled && work.Leased == 0
		for _, q := range work.Queues {
			idle = idle && (q.Ready == 0 || q.Claims > 0)
		}
		if !idle {
			return fmt.Errorf("at %s the workers did not finish: %+v", s.now.Format(time.DateTime), work)
		}
		return nil
	})
}
