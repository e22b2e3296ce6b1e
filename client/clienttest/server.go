// Package clienttest runs a Carillon server inside of a test: the real one, with its state in memory and its clock in the
// test's hand, so that a month of schedules, retries and leases takes as long as the handlers do.
//
//	srv := clienttest.Start(t)
//	_, err := srv.Client().Create(ctx, client.Job{ID: "report", Schedule: client.Every(time.Hour)})
//	srv.Work(client.WorkerConfig{Queues: []string{"default"}}, handler)
//	srv.Advance(24 * time.Hour) // 24 calls of handler have returned
//
// A server is ready within a fifth of a second, listens on a free port of the loopback, writes no file, and ends with its
// test. Tests may run in parallel, each with a server of its own. Methods are for any goroutine, except that those that can
// fail the test are, like t.FailNow, for the test's own.
package clienttest

import (
	"bytes"
	"context"
	"log/slog"
	"sync"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/node"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// Epoch is where the clock stands at the start unless At says otherwise.
var Epoch = time.Date(2026, time.January, 1, 0, 0, 0, 0, time.UTC)

const (
	// startTimeout bounds the start, callTimeout one call of this package's own.
	startTimeout = time.Minute
	callTimeout  = time.Minute
	// shards are few, so that a start is short, and more than one, so that tests meet what comes of several.
	shards = 4
)

// Server is a server that runs as long as its test. Make it with Start.
type Server struct {
	// Addr is the server's host:port, for clients in any language and for the command line's --addr.
	Addr string

	t      testing.TB
	node   *node.Running
	client *client.Client

	mu sync.Mutex
	// queues are those with workers that Advance waits for, and how many there are of each.
	queues map[string]int // guarded by mu
}

type options struct {
	at    time.Time
	real  bool
	level slog.Level
}

// Option changes how Start sets a server up.
type Option func(*options)

// At has the clock begin at an instant from 1970 to 9999; the default is Epoch.
func At(instant time.Time) Option { return func(o *options) { o.at = instant } }

// RealClock has the server keep the machine's time: what is due falls due by itself, and Advance fails.
func RealClock() Option { return func(o *options) { o.real = true } }

// LogLevel has the server log to the test from that level on, which is shown when the test fails or under go test -v. The
// default is slog.LevelWarn.
func LogLevel(level slog.Level) Option { return func(o *options) { o.level = level } }

// Start starts a server and returns when it is ready. It ends after the test, and after what was registered with t.Cleanup
// later than it. A server that does not start, or does not end well, fails the test.
func Start(t testing.TB, opts ...Option) *Server {
	t.Helper()
	o := options{at: Epoch, level: slog.LevelWarn}
	for _, opt := range opts {
		opt(&o)
	}
	if !o.real && o.at.IsZero() {
		t.Fatal("clienttest: At was given the zero time; leave it out to begin at Epoch, or use RealClock")
	}
	ready := make(chan *node.Running, 1)
	cfg := o.config()
	cfg.Ready = func(running *node.Running) { ready <- running }
	cfg.Logger = slog.New(slog.NewTextHandler(testLog{t}, &slog.HandlerOptions{Level: o.level}))

	ctx, stop := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- node.Run(ctx, cfg) }()
	t.Cleanup(func() {
		stop()
		if err := <-ended; err != nil {
			t.Errorf("clienttest: server ended: %v", err)
		}
	})
	late := time.NewTimer(startTimeout)
	defer late.Stop()
	select {
	case running := <-ready:
		s := &Server{Addr: running.Address, t: t, node: running, queues: map[string]int{}}
		s.client = s.NewClient()
		return s
	case err := <-ended:
		ended <- nil
		t.Fatalf("clienttest: start server: %v", err)
	case <-late.C:
		t.Fatalf("clienttest: the server is not ready after %s", startTimeout)
	}
	return nil
}

// config is that of a small node.
func (o *options) config() node.Config {
	cfg := node.DefaultConfig()
	cfg.InMemory, cfg.Listen, cfg.Shards, cfg.VerifyEvery = true, "127.0.0.1:0", shards, 0
	cfg.CacheBytes, cfg.MemTableBytes, cfg.RowCacheBytes = 8<<20, 4<<20, 8<<20
	if !o.real {
		cfg.VirtualClock = o.at
	}
	return cfg
}

// Client is a client of the server, which is closed with it.
func (s *Server) Client() *client.Client { return s.client }

// NewClient makes another client of the server, which is closed with it.
func (s *Server) NewClient(opts ...client.Option) *client.Client {
	s.t.Helper()
	c, err := client.New(s.Addr, opts...)
	if err != nil {
		s.t.Fatalf("clienttest: %v", err)
	}
	s.t.Cleanup(func() {
		if err := c.Close(); err != nil {
			s.t.Errorf("clienttest: close client: %v", err)
		}
	})
	return c
}

// Now is what time it is for jobs. A test gives absolute times relative to it, not to time.Now.
func (s *Server) Now() time.Time {
	s.t.Helper()
	return s.clock().GetTime().AsTime()
}

func (s *Server) clock() *carillonv1.Clock {
	s.t.Helper()
	// Not the test's context: that ends before its cleanup, in which handlers still run and ask for the time.
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	clock, err := s.client.GetClock(ctx, &carillonv1.GetClockRequest{})
	if err != nil {
		s.t.Fatalf("clienttest: read clock: %v", err)
	}
	return clock
}

// testLog writes a server's log to its test's.
type testLog struct{ t testing.TB }

func (l testLog) Write(line []byte) (int, error) {
	l.t.Log(string(bytes.TrimSpace(line)))
	return len(line), nil
}
