// Package clienttest runs a real Carillon server inside a Go test. The server keeps
// its state in memory and has a virtual clock that the test controls, so a month of
// schedules, retries and leases takes only as long as the handlers need to run.
//
//	srv := clienttest.Start(t)
//	_, err := srv.Client().Create(ctx, client.Job{ID: "report", Schedule: client.Every(time.Hour)})
//	srv.Work(client.WorkerConfig{Queues: []string{"default"}}, handler)
//	srv.Advance(24 * time.Hour) // returns after handler has run 24 times
//
// A server starts in about a fifth of a second, listens on a free loopback port,
// writes no files and stops when its test ends. Parallel tests can each have their
// own. Methods are safe for concurrent use, but those that can fail the test should,
// like t.FailNow, be called from the test's goroutine.
//
// See docs/guides/testing.md for more.
package clienttest

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"sync"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/node"
	"github.com/carillon-scheduler/carillon/node/testnode"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// Epoch is the virtual clock's initial time, unless [At] sets another.
var Epoch = time.Date(2026, time.January, 1, 0, 0, 0, 0, time.UTC)

const (
	// callTimeout limits each call made by this package.
	callTimeout = time.Minute
	// shards is small so that startup is fast, but more than one so that tests see the
	// effects of sharding.
	shards = 4
)

// Server is an in-process Carillon server that runs until its test ends. Create one
// with [Start].
type Server struct {
	// Addr is the server's host:port, for use by clients in any language and by the
	// CLI's --addr flag.
	Addr string

	t         testing.TB
	node      *node.Running
	client    *client.Client
	isVirtual bool

	mu sync.Mutex
	// queues counts, by queue, the registered workers that Advance waits for.
	queues map[string]int // guarded by mu
}

type options struct {
	at    time.Time
	real  bool
	level slog.Level
}

// Option configures a [Server]. Pass options to [Start].
type Option func(*options)

// At sets the virtual clock's initial time, which must be in the years 1970 to 9999.
// The default is [Epoch].
func At(instant time.Time) Option { return func(o *options) { o.at = instant } }

// RealClock makes the server use the system clock. Jobs then fire in real time, and
// [Server.Advance] fails the test.
func RealClock() Option { return func(o *options) { o.real = true } }

// LogLevel sets the minimum level of server log records written to the test's log,
// which is shown on failure or with go test -v. The default is [slog.LevelWarn].
func LogLevel(level slog.Level) Option { return func(o *options) { o.level = level } }

// Start starts a server and returns when it is ready. The server stops when the test
// ends, after any cleanup functions registered later. If it fails to start or to stop
// cleanly, the test fails.
func Start(t testing.TB, opts ...Option) *Server {
	t.Helper()
	o := options{at: Epoch, level: slog.LevelWarn}
	for _, opt := range opts {
		opt(&o)
	}
	if !o.real && o.at.IsZero() {
		t.Fatal("clienttest: At was given the zero time; leave it out to begin at Epoch, or use RealClock")
	}
	cfg := o.config()
	cfg.Logger = slog.New(slog.NewTextHandler(testLog{t}, &slog.HandlerOptions{Level: o.level}))
	running := testnode.Start(t, func(ctx context.Context, ready func(*node.Running)) error {
		cfg.Ready = ready
		if err := node.Run(ctx, cfg); err != nil {
			return fmt.Errorf("clienttest: %w", err)
		}
		return nil
	}).AwaitReady()
	s := &Server{Addr: running.Address, t: t, node: running, isVirtual: !o.real, queues: map[string]int{}}
	s.client = s.NewClient()
	return s
}

// config returns the configuration of a small in-memory node.
func (o *options) config() node.Config {
	cfg := node.DefaultConfig()
	cfg.InMemory, cfg.Listen, cfg.Shards, cfg.VerifyEvery = true, "127.0.0.1:0", shards, 0
	cfg.CacheBytes, cfg.MemTableBytes, cfg.RowCacheBytes = 8<<20, 4<<20, 8<<20
	if !o.real {
		cfg.VirtualClock = o.at
	}
	return cfg
}

// Client returns a shared client of the server. It is closed when the test ends.
func (s *Server) Client() *client.Client { return s.client }

// NewClient returns a new client of the server with the given options. It is closed
// when the test ends.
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

// Now returns the server's current time. Tests should compute absolute times from it
// rather than from [time.Now].
func (s *Server) Now() time.Time {
	s.t.Helper()
	return s.clock().GetTime().AsTime()
}

func (s *Server) clock() *carillonv1.Clock {
	s.t.Helper()
	// Do not use the test's context. It is cancelled before cleanup, when handlers may
	// still be running and calling Now.
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	clock, err := s.client.GetClock(ctx, &carillonv1.GetClockRequest{})
	if err != nil {
		s.t.Fatalf("clienttest: read clock: %v", err)
	}
	return clock
}

// testLog forwards the server's log to the test's log.
type testLog struct{ t testing.TB }

func (l testLog) Write(line []byte) (int, error) {
	l.t.Log(string(bytes.TrimSpace(line)))
	return len(line), nil
}
