package client

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"path"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/carillon-scheduler/carillon/client/internal/transport"
	"github.com/carillon-scheduler/carillon/internal/testutil/testnet"
	"github.com/carillon-scheduler/carillon/node/faulty"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// pair is two nodes with one state, a and b, of which a can be frozen. It is a transport without pings, and by dial a
// network for the library's own.
type pair struct {
	*faulty.Server
	frozen atomic.Bool

	mu sync.Mutex
	// sent counts requests by host and method: "a Claim".
	sent map[string]int
}

func newPair(t *testing.T) *pair { return &pair{Server: faulty.Start(t), sent: map[string]int{}} }

func (p *pair) count(what string) int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.sent[what]
}

func (p *pair) Do(req *http.Request) (res *http.Response, err error) {
	p.mu.Lock()
	p.sent[req.URL.Host+" "+path.Base(req.URL.Path)]++
	p.mu.Unlock()
	unreachable := func() bool { return req.URL.Host == "a" && p.frozen.Load() }
	if !unreachable() {
		if res, err = p.Server.Do(req); !unreachable() {
			return res, err
		}
	}
	<-req.Context().Done()
	return nil, req.Context().Err()
}

// wire is a connection to a: nothing passes while that is frozen.
type wire struct {
	net.Conn
	to *pair
}

func (w wire) Write(b []byte) (int, error) {
	if w.to.frozen.Load() {
		return len(b), nil
	}
	return w.Conn.Write(b)
}

func (w wire) Read(b []byte) (int, error) {
	for {
		if n, err := w.Conn.Read(b); err != nil || !w.to.frozen.Load() {
			return n, err
		}
	}
}

// withoutPings makes a pair and a client of it that has it as its transport.
func withoutPings(t *testing.T, address string) (*pair, *Client) {
	p := newPair(t)
	return p, clientOf(t, address, WithTransport(p))
}

// withPings makes a pair and a client that speaks HTTP/2 to it.
func withPings(t *testing.T, address string) (*pair, *Client) {
	p, listener := newPair(t), testnet.Listen()
	server := &http.Server{Handler: p.Server, Protocols: new(http.Protocols)}
	server.Protocols.SetUnencryptedHTTP2(true)
	var serving sync.WaitGroup
	serving.Go(func() { _ = server.Serve(listener) }) // it says that it was closed
	t.Cleanup(func() {
		if err := server.Close(); err != nil {
			t.Error(err)
		}
		serving.Wait()
	})
	c := clientOf(t, address)
	c.own.Direct.DialContext = func(ctx context.Context, _, address string) (net.Conn, error) {
		conn, err := listener.DialContext(ctx)
		if err == nil && address == "a:80" {
			return wire{conn, p}, nil
		}
		return conn, err
	}
	return p, c
}

func clientOf(t *testing.T, address string, opts ...Option) *Client {
	c, err := New(address, append(opts, WithLogger(slog.New(slog.DiscardHandler)))...)
	if err != nil {
		t.Fatal(err)
	}
	SkipVersionCheck(c)
	t.Cleanup(func() {
		if err := c.Close(); err != nil {
			t.Error(err)
		}
	})
	return c
}

// handlers runs a worker until the test ends. It has the context of each handler that has begun; they go on until that ends.
func handlers(t *testing.T, c *Client, config WorkerConfig) <-chan context.Context {
	config.Queues, config.Grace = []string{"default"}, -1
	begun := make(chan context.Context, 100)
	w := NewWorker(c, config, func(ctx context.Context, _ *Execution) ([]byte, error) {
		begun <- ctx
		<-ctx.Done()
		return nil, nil
	})
	var running sync.WaitGroup
	running.Go(func() {
		if err := w.Run(t.Context()); err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(running.Wait)
	synctest.Wait()
	return begun
}

// submit makes a job that is due, by a client of its own.
func (p *pair) submit(t *testing.T) {
	if _, err := clientOf(t, "", WithTransport(p.Server)).Create(t.Context(), Job{Schedule: After(0)}); err != nil {
		t.Fatal(err)
	}
	synctest.Wait()
}

func within[T any](t *testing.T, limit time.Duration, what string, happens <-chan T) T {
	t.Helper()
	began := time.Now()
	got := <-happens
	if took := time.Since(began); took > limit {
		t.Errorf("%s after %s, want at most %s", what, took, limit)
	}
	return got
}

// The frozen node has leased the execution to the claim: only that claim, made again, gets it before the hour is over.
func TestIdleWorkerLeavesAFrozenNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, c := withPings(t, "a,b")
		begun := handlers(t, c, WorkerConfig{Lease: time.Hour})
		p.frozen.Store(true)
		p.submit(t)
		within(t, 3*time.Second, "the handler began", begun)
	})
}

func TestFullWorkerHearsOfACancelThoughItsNodeIsFrozen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, c := withPings(t, "a,b")
		p.submit(t)
		handling := <-handlers(t, c, WorkerConfig{Concurrency: 1, Lease: 30 * time.Second})
		p.frozen.Store(true)
		other := clientOf(t, "", WithTransport(p.Server))
		for e, err := range other.ListExecutions(t.Context(), &carillonv1.ListExecutionsRequest{}) {
			if err == nil {
				_, err = other.CancelExecution(t.Context(), &carillonv1.CancelExecutionRequest{Id: e.GetId()})
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		within(t, 15*time.Second, "the cancel came", handling.Done())
	})
}

// Calls of the API would count against the worker's rate limit.
func TestAnIdleWorkerMakesOnlyHealthChecks(t *testing.T) {
	for address, want := range map[string]int{"a,b": 21, "a": 0} {
		synctest.Test(t, func(t *testing.T) {
			p, c := withoutPings(t, address)
			handlers(t, c, WorkerConfig{})
			time.Sleep(29 * time.Second)
			if checks := p.count("a Check"); checks != want || p.Calls("Claim") != 1 || p.Calls("GetClock") != 0 {
				t.Errorf("%s: %d checks, want %d; %d claims, %d probes", address, checks, want, p.Calls("Claim"), p.Calls("GetClock"))
			}
		})
	}
}

func TestClaimFollowsTheHeartbeatsFromAFrozenNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, c := withoutPings(t, "a,b")
		claims := make(chan string, 100)
		p.Before(func(_ context.Context, call faulty.Call) error {
			if req, ok := call.Request.(*carillonv1.ClaimRequest); ok {
				claims <- fmt.Sprint(req.GetFirstTry(), " ", req.GetClaimId())
			}
			return nil
		})
		p.submit(t)
		begun := handlers(t, c, WorkerConfig{Lease: 3 * time.Second})
		<-begun
		<-claims
		time.Sleep(slotsLinger)
		first := <-claims
		p.frozen.Store(true)
		p.submit(t)
		within(t, 3*time.Second, "the handler began", begun)
		if again := <-claims; again != "false"+first[len("true"):] {
			t.Errorf("claim %q was followed by %q", first, again)
		}
	})
}

func TestClaimStays(t *testing.T) {
	unavailable := func(context.Context) error { return faulty.Fail(connect.CodeUnavailable, "no leader") }
	hangs := func(context.Context) error { time.Sleep(2 * time.Second); return nil }
	for name, tc := range map[string]struct {
		address string
		answer  func(context.Context) error
		frozen  bool
	}{
		"at a node that says unavailable": {address: "a,b", answer: unavailable},
		"at a node where one call hangs":  {address: "a,b", answer: hangs},
		"at the only node":                {address: "a", answer: hangs, frozen: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p, c := withoutPings(t, tc.address)
				p.Before(func(ctx context.Context, call faulty.Call) error {
					if call.Method == "GetCluster" {
						return tc.answer(ctx)
					}
					return nil
				})
				handlers(t, c, WorkerConfig{})
				p.frozen.Store(tc.frozen)
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				if _, err := c.GetCluster(ctx, &carillonv1.GetClusterRequest{}); err == nil {
					t.Fatal("the call succeeded")
				}
				time.Sleep(20 * time.Second)
				if claims, probes := p.count("a Claim")+p.count("b Claim"), p.count("a GetClock"); claims != 1 || probes != 0 {
					t.Errorf("%d claims and %d looks, want 1 and 0", claims, probes)
				}
			})
		})
	}
}

func TestCallsReturnToTheFirstNodeWhenItHasAnswered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, c := withoutPings(t, "a,b")
		callFor := func(d time.Duration) {
			for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
				if _, err := c.GetCluster(t.Context(), &carillonv1.GetClusterRequest{}); err != nil {
					t.Fatal(err)
				}
			}
		}
		p.frozen.Store(true)
		callFor(tryTimeout + 3*transport.MinProbeDelay + transport.MinProbeDelay/2)
		if calls, probes := p.count("a GetCluster"), p.count("a GetClock"); calls != 1 || probes != 3 {
			t.Errorf("the frozen node had %d calls and %d looks, want 1 and 3", calls, probes)
		}
		p.frozen.Store(false)
		callFor(transport.MinProbeDelay)
		if c.endpoints.Current() != 0 {
			t.Error("calls have not returned")
		}
	})
}

func TestCloseEndsALook(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, c := withoutPings(t, "a,b")
		p.frozen.Store(true)
		c.endpoints.Leave(0, time.Now().Add(-transport.MinProbeDelay))
		began := time.Now()
		if _, err := c.GetCluster(t.Context(), &carillonv1.GetClusterRequest{}); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		if err := c.Close(); err != nil || time.Since(began) != 0 || p.count("a GetClock") != 1 {
			t.Errorf("closed after %s and %d looks: %v", time.Since(began), p.count("a GetClock"), err)
		}
	})
}
