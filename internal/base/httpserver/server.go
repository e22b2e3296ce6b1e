// Package httpserver holds what all of Carillon's HTTP listeners have in common: limits on headers, bodies and slow
// callers (New, Transfer, Limit), a shutdown that waits for every handler (Serve), and the check that keeps web pages away
// from a server without authentication (Guard).
//
// It serves a node's public and peer ports and the metrics listeners of the CLI's workers. A Transfer belongs to the
// goroutine of its request, except for Interrupt. Everything else is safe for concurrent use.
package httpserver

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
)

const (
	// maxStreams bounds the concurrent requests of one HTTP/2 connection.
	maxStreams    = 4096
	maxFrameBytes = 256 << 10
	// maxHeaderBytes bounds the request line and headers. net/http tolerates a few KiB more.
	maxHeaderBytes    = 32 << 10
	readHeaderTimeout = 10 * time.Second
	idleTimeout       = 5 * time.Minute
	// An HTTP/2 connection that has delivered no complete frame for pingAfter is pinged, and closed if it has not replied
	// after pingTimeout. This also ends an unfinished header block, which readHeaderTimeout does not cover.
	pingAfter   = 20 * time.Second
	pingTimeout = 15 * time.Second
)

// New returns a server with limits on headers, streams and idle connections. It sets no deadline for a whole request,
// which would end long polls and streams: handlers bound their bodies and responses with Limit or a Transfer.
func New(handler http.Handler, logger *slog.Logger) *http.Server {
	return &http.Server{
		Handler: handler,
		HTTP2: &http.HTTP2Config{
			MaxConcurrentStreams: maxStreams, MaxReadFrameSize: maxFrameBytes, WriteByteTimeout: writeAllowance,
			SendPingTimeout: pingAfter, PingTimeout: pingTimeout,
		},
		MaxHeaderBytes:    maxHeaderBytes,
		ReadHeaderTimeout: readHeaderTimeout,
		IdleTimeout:       idleTimeout,
		ErrorLog:          slog.NewLogLogger(logger.Handler(), slog.LevelDebug),
	}
}

// Serve runs server on l until ctx ends; the owner of l may close it from then on. Running requests get grace to finish.
// After that their contexts are cancelled and their connections closed.
//
// Serve returns only when every handler has returned, so the caller may then close what the handlers use.
// http.Server.Shutdown alone does not promise that: it waits for connections, and an HTTP/2 handler outlives its connection.
func Serve(ctx context.Context, server *http.Server, l net.Listener, grace time.Duration) error {
	requests, cancelRequests := context.WithCancel(context.WithoutCancel(ctx))
	handlers := &handlerGroup{next: server.Handler}
	server.Handler = handlers
	server.BaseContext = func(net.Listener) context.Context { return requests }

	group, ended := errgroup.WithContext(ctx)
	group.Go(func() error {
		err := server.Serve(l)
		if ctx.Err() != nil {
			return nil
		}
		return fmt.Errorf("serve on %s: %w", l.Addr(), err)
	})
	group.Go(func() error {
		<-ended.Done()
		graceful, cancel := context.WithTimeout(context.WithoutCancel(ctx), grace)
		defer cancel()
		err := server.Shutdown(graceful)
		if errors.Is(err, context.DeadlineExceeded) {
			err = server.Close()
		}
		return err
	})
	err := group.Wait()
	cancelRequests()
	handlers.closeAndWait()
	return err
}

// handlerGroup tracks the running calls of a handler.
type handlerGroup struct {
	next    http.Handler
	running sync.WaitGroup

	mu     sync.Mutex
	closed bool
}

func (g *handlerGroup) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if !g.enter() {
		// The request's goroutine was started before its connection was closed, and has only now been scheduled.
		panic(http.ErrAbortHandler)
	}
	defer g.running.Done()
	GrowStack(0)
	g.next.ServeHTTP(w, r)
}

// GrowStack enlarges the goroutine's stack to the 16 KiB that a call needs. Each HTTP/2 request starts on a new, small stack, and
// growing it here copies a few frames once instead of dozens several times. The index keeps the array from being optimized away.
//
//go:noinline
func GrowStack(index int) byte {
	var frame [8 << 10]byte
	frame[index] = 1
	return frame[0]
}

func (g *handlerGroup) enter() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.closed {
		g.running.Add(1)
	}
	return !g.closed
}

// closeAndWait admits no more calls and waits for the running ones.
func (g *handlerGroup) closeAndWait() {
	g.mu.Lock()
	g.closed = true
	g.mu.Unlock()
	g.running.Wait()
}
