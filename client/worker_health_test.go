package client_test

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/launch"
	"github.com/carillon-scheduler/carillon/node/faulty"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// probed is a running worker with one slot. Its handler ignores its context, and returns when unblock is closed.
type probed struct {
	*client.Worker
	t       *testing.T
	unblock chan struct{}
	stop    context.CancelFunc
	ended   chan error
}

func startProbed(t *testing.T, c *client.Client, config client.WorkerConfig) *probed {
	p := &probed{t: t, unblock: make(chan struct{}), ended: make(chan error, 1)}
	config.Queues, config.Concurrency = []string{"default"}, 1
	p.Worker = client.NewWorker(c, config, func(context.Context, *client.Execution) ([]byte, error) {
		<-p.unblock
		return nil, nil
	})
	ctx, stop := context.WithCancel(t.Context())
	p.stop = stop
	go func() { p.ended <- p.Run(ctx) }()
	return p
}

func (p *probed) finish() {
	close(p.unblock)
	p.stop()
	if err := <-p.ended; err != nil {
		p.t.Error(err)
	}
}

// expectAfter lets virtual time pass. An empty reason means healthy.
func (p *probed) expectAfter(d time.Duration, reason string) {
	p.t.Helper()
	time.Sleep(d)
	synctest.Wait()
	if err := p.Health(); (err == nil) != (reason == "") || err != nil && !strings.Contains(err.Error(), reason) {
		p.t.Errorf("the health is %v, want %q", err, reason)
	}
}

// failCalls makes every call fail with the stored code, unless that is 0.
func failCalls(s *faulty.Server) *atomic.Uint32 {
	code := new(atomic.Uint32)
	s.Before(func(context.Context, faulty.Call) error {
		if c := connect.Code(code.Load()); c != 0 {
			return connect.NewError(c, "injected")
		}
		return nil
	})
	return code
}

func TestAWorkerIsHealthyDuringAnOutageWhileBusyAndWhileStopping(t *testing.T) {
	in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
		code := failCalls(s)
		code.Store(uint32(connect.CodeUnavailable))
		p := startProbed(t, c, client.WorkerConfig{Grace: time.Hour, Logger: slog.New(slog.DiscardHandler)})
		for range 100 {
			p.expectAfter(7*time.Second, "")
		}
		code.Store(0)
		until(t, s, create(t, c, client.Job{}), leased)
		p.expectAfter(20*time.Minute, "")
		p.stop()
		p.expectAfter(20*time.Minute, "")
		p.finish()
		p.expectAfter(0, "not running")
	})
}

func TestAWorkerIsUnhealthyWhileItsTokenIsRefused(t *testing.T) {
	in(t, func(t *testing.T, s *faulty.Server, _ *client.Client) {
		code := failCalls(s)
		code.Store(uint32(connect.CodeUnauthenticated))
		p := startProbed(t, newClient(t, s, client.WithToken("expired")), client.WorkerConfig{Wait: time.Minute})
		p.expectAfter(time.Second, "refuses the worker")
		code.Store(0)
		p.expectAfter(30*time.Second, "")
		p.finish()
	})
}

func TestAWorkerIsUnhealthyWhenAllSlotsAreStuck(t *testing.T) {
	in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
		p, id := startProbed(t, c, client.WorkerConfig{MaxStuck: -1}), create(t, c, client.Job{})
		until(t, s, id, leased)
		checked(c.CancelExecution(t.Context(), &carillonv1.CancelExecutionRequest{Id: id}))
		p.expectAfter(4*time.Minute, "")
		p.expectAfter(2*time.Minute, "cannot be stopped")
		p.finish()
	})
}

type blockedHandler struct {
	slog.Handler
	unblock chan struct{}
}

func (h blockedHandler) Enabled(context.Context, slog.Level) bool { return true }
func (h blockedHandler) WithAttrs([]slog.Attr) slog.Handler       { return h }

func (h blockedHandler) Handle(context.Context, slog.Record) error {
	<-h.unblock
	return nil
}

func TestAWorkerIsUnhealthyWhenItsClaimLoopIsStuck(t *testing.T) {
	in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
		failCalls(s).Store(uint32(connect.CodeUnavailable))
		log := blockedHandler{unblock: make(chan struct{})}
		p := startProbed(t, c, client.WorkerConfig{Logger: slog.New(log)})
		p.expectAfter(time.Minute, "")
		p.expectAfter(5*time.Minute, "claim loop is stuck")
		close(log.unblock)
		p.expectAfter(time.Minute, "")
		p.finish()
	})
}

func TestTheProbeIsServedWhileTheWorkerRuns(t *testing.T) {
	s, claimed := faulty.Start(t), make(chan struct{}, 1)
	s.Before(func(context.Context, faulty.Call) error {
		select {
		case claimed <- struct{}{}:
		default:
		}
		return nil
	})
	var isBroken atomic.Bool
	config := client.WorkerConfig{Queues: []string{"default"}, HealthAddress: checked(launch.FreeAddr()), HealthCheck: func() error {
		if isBroken.Load() {
			return errors.New("the pool is <closed>")
		}
		return nil
	}}
	c := newClient(t, s)
	p := startProbed(t, c, config)
	<-claimed
	web := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	url := "http://" + config.HealthAddress + "/healthz"
	for _, want := range []string{"200 OK: ok", "503 Service Unavailable: the pool is <closed>"} {
		res := checked(web.Get(url))
		got := res.Status + ": " + strings.TrimSpace(string(checked(io.ReadAll(res.Body))))
		if res.Body.Close(); got != want || !strings.HasPrefix(res.Header.Get("Content-Type"), "text/plain") {
			t.Errorf("the response is %q as %s, want %q", got, res.Header.Get("Content-Type"), want)
		}
		isBroken.Store(true)
	}
	if err := <-startProbed(t, c, config).ended; err == nil || !strings.Contains(err.Error(), "health probe") {
		t.Errorf("a second worker at the same address ended with %v", err)
	}
	p.finish()
	if _, err := web.Get(url); err == nil {
		t.Error("the probe outlives the worker")
	}
	config.HealthAddress = "8081"
	if err := <-startProbed(t, c, config).ended; !errors.Is(err, client.ErrInvalid) {
		t.Errorf("an address without a colon gives %v", err)
	}
}
