package httpserver

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sync/errgroup"
)

// pipes is a listener of connections in memory.
type pipes struct {
	conns  chan net.Conn
	closed chan struct{}
	close  sync.Once
}

func newPipes() *pipes { return &pipes{conns: make(chan net.Conn), closed: make(chan struct{})} }

func (p *pipes) Accept() (net.Conn, error) {
	select {
	case conn := <-p.conns:
		return conn, nil
	case <-p.closed:
		return nil, net.ErrClosed
	}
}

func (p *pipes) Close() error {
	p.close.Do(func() { close(p.closed) })
	return nil
}

func (p *pipes) Addr() net.Addr { return &net.TCPAddr{} }

func (p *pipes) dial(context.Context, string, string) (net.Conn, error) {
	near, far := net.Pipe()
	select {
	case p.conns <- far:
		return near, nil
	case <-p.closed:
		return nil, net.ErrClosed
	}
}

// underWay serves one call that handler answers, with a minute's grace, and stops when it is under way. It returns a channel
// that is closed when Serve has returned; the result of all is that of the group.
func underWay(t *testing.T, l *pipes, handler http.HandlerFunc, check func(*http.Response, error) error) (*errgroup.Group, *atomic.Bool, context.CancelFunc) {
	ctx, stop := context.WithCancel(t.Context())
	group, ended := new(errgroup.Group), new(atomic.Bool)
	group.Go(func() error {
		defer ended.Store(true)
		return Serve(ctx, New(handler, slog.New(slog.DiscardHandler)), l, time.Minute)
	})
	client := &http.Client{Transport: &http.Transport{DialContext: l.dial}}
	group.Go(func() error {
		defer client.CloseIdleConnections()
		res, err := client.Get("http://node/")
		if err == nil {
			defer res.Body.Close()
		}
		return check(res, err)
	})
	synctest.Wait()
	return group, ended, stop
}

// A server that is to end goes on until the calls under way are answered: what they read is closed after it.
func TestCallsUnderWayAreAnswered(t *testing.T) {
	for _, closed := range []bool{false, true} { // the listener, by whoever owns the port
		synctest.Test(t, func(t *testing.T) {
			l, release := newPipes(), make(chan struct{})
			group, ended, stop := underWay(t, l, func(w http.ResponseWriter, _ *http.Request) {
				<-release
				_, _ = io.WriteString(w, "done")
			}, func(res *http.Response, err error) error {
				if err != nil {
					return err
				}
				if body, err := io.ReadAll(res.Body); err != nil || string(body) != "done" {
					t.Errorf("answered %q, %v", body, err)
				}
				return nil
			})
			if closed {
				_ = l.Close()
			}
			stop()
			time.Sleep(time.Second)
			if ended.Load() {
				t.Error("it ended while a call was under way")
			}
			close(release)
			if err := group.Wait(); err != nil && !closed {
				t.Error(err)
			}
		})
	}
}

// What lasts longer than it may is cut off.
func TestCallsThatDoNotEndAreCutOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		group, _, stop := underWay(t, newPipes(), func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() },
			func(_ *http.Response, err error) error {
				if err == nil {
					t.Error("the call was answered")
				}
				return nil
			})
		began := time.Now()
		stop()
		if err := group.Wait(); err != nil || time.Since(began) != time.Minute {
			t.Errorf("%v after %v", err, time.Since(began))
		}
	})
}

// A server whose listener fails is an error.
func TestAServerThatEndsByItself(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newPipes()
		_ = l.Close()
		if err := Serve(t.Context(), New(http.NotFoundHandler(), slog.New(slog.DiscardHandler)), l, time.Minute); !errors.Is(err, net.ErrClosed) {
			t.Errorf("got %v", err)
		}
	})
}

// deaf is the connection of a caller that is frozen: it reads nothing before thaw.
type deaf struct {
	net.Conn
	thaw <-chan struct{}
}

func (d deaf) Read([]byte) (int, error) {
	<-d.thaw
	return 0, io.EOF
}

func TestAFrozenCallerIsNotWaitedFor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, stop := context.WithTimeout(t.Context(), time.Hour)
		defer stop()
		l, began := newPipes(), time.Now()
		server := New(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			defer stop()
			if _, err := w.Write(make([]byte, 1<<20)); err == nil {
				t.Error("the answer was taken")
			}
		}), slog.New(slog.DiscardHandler))
		server.Protocols = new(http.Protocols)
		server.Protocols.SetUnencryptedHTTP2(true)
		var group errgroup.Group
		group.Go(func() error { return Serve(ctx, server, l, time.Minute) })
		client := &http.Client{Transport: &http.Transport{Protocols: server.Protocols, DialContext: func(context.Context, string, string) (net.Conn, error) {
			conn, err := l.dial(ctx, "", "")
			return deaf{conn, ctx.Done()}, err
		}}}
		if res, err := client.Get("http://node/"); err == nil {
			t.Errorf("it was answered, and closed with %v", res.Body.Close())
		}
		if took := time.Since(began); took != writeAllowance {
			t.Errorf("the call ended after %v", took)
		}
		if err := group.Wait(); err != nil {
			t.Error(err)
		}
	})
}

// site is a server on connections in memory, with a client of one HTTP version. Use it inside a synctest bubble.
type site struct {
	listener *pipes
	client   *http.Client
	// stop shuts the server down with a grace of one second, and returns when Serve has.
	stop func()
}

// overBothVersions runs test against handler over HTTP/1.1 and HTTP/2.
func overBothVersions(t *testing.T, handler func() http.Handler, test func(*testing.T, *site)) {
	for _, version := range []string{"HTTP1", "HTTP2"} {
		t.Run(version, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { test(t, newSite(t, handler(), version == "HTTP2")) })
		})
	}
}

func newSite(t *testing.T, handler http.Handler, http2 bool) *site {
	server := New(handler, slog.New(slog.DiscardHandler))
	server.Protocols = new(http.Protocols)
	server.Protocols.SetHTTP1(true)
	server.Protocols.SetUnencryptedHTTP2(true)
	l := newPipes()
	transport := &http.Transport{
		DialContext: l.dial, Protocols: new(http.Protocols), HTTP2: &http.HTTP2Config{MaxReceiveBufferPerStream: 64 << 10},
	}
	transport.Protocols.SetHTTP1(!http2)
	transport.Protocols.SetUnencryptedHTTP2(http2)
	ctx, cancel := context.WithCancel(context.Background())
	var serving errgroup.Group
	serving.Go(func() error { return Serve(ctx, server, l, time.Second) })
	s := &site{listener: l, client: &http.Client{Transport: transport}, stop: func() {
		cancel()
		if err := serving.Wait(); err != nil {
			t.Error(err)
		}
	}}
	t.Cleanup(func() {
		transport.CloseIdleConnections()
		s.stop()
		time.Sleep(time.Minute) // net/http lingers on connections that it closes
	})
	return s
}

// Storage is closed when Serve returns, so no handler may outlive it, whether or not its caller is still there.
func TestServeWaitsForEveryHandler(t *testing.T) {
	for _, callerLeaves := range []bool{false, true} {
		var returned atomic.Bool
		overBothVersions(t, func() http.Handler {
			returned.Store(false)
			return http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
				<-r.Context().Done()
				time.Sleep(time.Minute) // a scan that does not check its context
				returned.Store(true)
			})
		}, func(t *testing.T, s *site) {
			ctx, leave := context.WithCancel(t.Context())
			defer leave()
			req, _ := http.NewRequestWithContext(ctx, http.MethodGet, "http://node/", nil)
			var calling sync.WaitGroup
			calling.Go(func() {
				if res, err := s.client.Do(req); err == nil {
					t.Errorf("the call was answered, and closed with %v", res.Body.Close())
				}
			})
			synctest.Wait()
			if callerLeaves {
				leave()
				synctest.Wait()
				s.client.CloseIdleConnections()
			}
			s.stop()
			if !returned.Load() {
				t.Errorf("Serve returned before the handler (the caller left: %t)", callerLeaves)
			}
			calling.Wait()
		})
	}
}

func TestHeadersAreLimitedInSize(t *testing.T) {
	for _, http2 := range []bool{false, true} {
		protocols := new(http.Protocols)
		protocols.SetHTTP1(!http2)
		protocols.SetUnencryptedHTTP2(http2)
		server := httptest.NewUnstartedServer(nil)
		server.Config = New(http.NotFoundHandler(), slog.New(slog.DiscardHandler))
		server.Config.Protocols = protocols
		server.Start()
		defer server.Close()
		client := &http.Client{Transport: &http.Transport{Protocols: protocols}}
		defer client.CloseIdleConnections()
		// net/http tolerates up to 8 KiB more than the limit on a connection that is reused.
		for size, want := range map[int]bool{31 << 10: true, 41 << 10: false} {
			req, _ := http.NewRequest(http.MethodGet, server.URL, nil)
			req.Header.Set("Padding", strings.Repeat("x", size))
			res, err := client.Do(req)
			if err == nil {
				_ = res.Body.Close()
			}
			if served := err == nil && res.StatusCode == http.StatusNotFound; served != want {
				t.Errorf("%d bytes of headers, HTTP/2 %t: served %t, %v", size, http2, served, err)
			}
		}
	}
}

func TestUnfinishedHeadersAreCutOff(t *testing.T) {
	const (
		preface  = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
		settings = "\x00\x00\x00\x04\x00\x00\x00\x00\x00"
		// A HEADERS frame of stream 1 with ":method: GET" and without END_HEADERS.
		headers = "\x00\x00\x01\x01\x00\x00\x00\x00\x01\x82"
	)
	for start, limit := range map[string]time.Duration{
		"GET / HTTP/1.1\r\nHost: node\r\n": readHeaderTimeout,
		preface + settings + headers:       pingAfter + pingTimeout,
	} {
		synctest.Test(t, func(t *testing.T) {
			conn, err := newSite(t, http.NotFoundHandler(), false).listener.dial(t.Context(), "", "")
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			began := time.Now()
			var sending sync.WaitGroup
			sending.Go(func() { _, _ = io.WriteString(conn, start) })
			_, _ = io.Copy(io.Discard, conn) // until the server closes the connection
			if took := time.Since(began); took != limit {
				t.Errorf("%q: closed after %v, want %v", start, took, limit)
			}
			sending.Wait()
		})
	}
}
