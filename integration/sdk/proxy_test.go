//go:build sdks

package sdk

import (
	"bytes"
	"io"
	"log"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path"
	"slices"
	"sync/atomic"
	"testing"
)

// call is a kind of request, whichever protocol carries it.
type call string

const (
	create    call = "create"
	claim     call = "claim"
	exchange  call = "exchange"
	complete  call = "complete"
	heartbeat call = "heartbeat"

	recordJournal call = "record journal"
	loadJournal   call = "load journal"
)

// calls maps the last element of a path to its call: first for Connect and gRPC, then for REST.
var calls = map[string]call{
	"CreateJob": create, "BatchCreateJobs": create, "Claim": claim, "Exchange": exchange, "Complete": complete, "Heartbeat": heartbeat,
	"RecordJournal": recordJournal, "LoadJournal": loadJournal,
	"jobs": create, "jobs:batchCreate": create, "claim": claim, "exchange": exchange, "complete": complete, "heartbeat": heartbeat,
	"journal": recordJournal, "load-journal": loadJournal,
}

// fault handles the requests of some calls in place of the proxy, until it is removed.
type fault struct {
	calls []call
	// handle may pass the request on to forward. It counts in hits each time that it interferes.
	handle func(w http.ResponseWriter, r *http.Request, forward http.Handler)
	hits   atomic.Int32
	// removed is closed by remove.
	removed chan struct{}
}

func newFault(calls ...call) *fault { return &fault{calls: calls, removed: make(chan struct{})} }

func (f *fault) remove() { close(f.removed) }

func (f *fault) appliesTo(r *http.Request) bool {
	return r.Method == http.MethodPost && slices.Contains(f.calls, calls[path.Base(r.URL.Path)]) && !isClosed(f.removed)
}

func (f *fault) awaitHit(t *testing.T) {
	t.Helper()
	await(t, "the fault occurs", func() bool { return f.hits.Load() > 0 })
}

func (f *fault) expectHit(t *testing.T) {
	t.Helper()
	if f.hits.Load() == 0 {
		t.Errorf("the fault in %v did not occur", f.calls)
	}
}

// loseResponse drops the first successful response that contains a text. The server has carried out the request by then.
func loseResponse(c call, containing string) *fault {
	f := newFault(c)
	f.handle = func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		res := httptest.NewRecorder()
		forward.ServeHTTP(res, r)
		if res.Code == http.StatusOK && bytes.Contains(res.Body.Bytes(), []byte(containing)) && f.hits.CompareAndSwap(0, 1) {
			panic(http.ErrAbortHandler)
		}
		maps.Copy(w.Header(), res.Header())
		w.WriteHeader(res.Code)
		_, _ = res.Body.WriteTo(w)
	}
	return f
}

// delay keeps requests from the server until the fault is removed.
func delay(calls ...call) *fault {
	f := newFault(calls...)
	f.handle = func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		f.hits.Add(1)
		select {
		case <-f.removed:
			forward.ServeHTTP(w, r)
		case <-r.Context().Done():
		}
	}
	return f
}

// limitBody refuses requests above a size with an error page, as nginx does.
func limitBody(limit int64, calls ...call) *fault {
	f := newFault(calls...)
	f.handle = func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		if r.ContentLength <= limit {
			forward.ServeHTTP(w, r)
			return
		}
		f.hits.Add(1)
		w.Header().Set("Content-Type", "text/html")
		w.WriteHeader(http.StatusRequestEntityTooLarge)
		_, _ = io.WriteString(w, "<html>413 Request Entity Too Large</html>")
	}
	return f
}

// proxy is a reverse proxy in front of one node. Like the node, it accepts HTTP/1.1 and unencrypted HTTP/2.
type proxy struct {
	address string
	// Once frozen is set, the proxy still accepts connections, but sends nothing on any of them, not even a reply to a ping.
	frozen atomic.Bool
}

// startProxy starts a proxy that applies faults to each request, in the given order.
func startProxy(t *testing.T, node string, faults ...*fault) *proxy {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	check(t, err)
	p, transport, quiet := &proxy{address: listener.Addr().String()}, &http.Transport{DisableCompression: true}, log.New(io.Discard, "", 0)
	var handler http.Handler = &httputil.ReverseProxy{Transport: transport, ErrorLog: quiet, Rewrite: func(r *httputil.ProxyRequest) {
		r.SetURL(&url.URL{Scheme: "http", Host: node})
		r.Out.Header.Del("Accept-Encoding") // so that faults can read responses
	}}
	for _, f := range slices.Backward(faults) {
		handler = withFault(f, handler)
	}
	server := &http.Server{Handler: buffered(handler), ErrorLog: quiet, Protocols: new(http.Protocols)}
	server.Protocols.SetHTTP1(true)
	server.Protocols.SetUnencryptedHTTP2(true)
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		_ = server.Serve(freezingListener{listener, &p.frozen})
	}()
	t.Cleanup(func() {
		_ = server.Close()
		<-stopped
		transport.CloseIdleConnections()
	})
	return p
}

func withFault(f *fault, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if f.appliesTo(r) {
			f.handle(w, r, next)
		} else {
			next.ServeHTTP(w, r)
		}
	})
}

// buffered reads a request's body first. That gives its size, and lets an HTTP/1.1 server notice when the client gives up.
func buffered(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		if err != nil {
			panic(http.ErrAbortHandler)
		}
		r.Body, r.ContentLength, r.TransferEncoding = io.NopCloser(bytes.NewReader(body)), int64(len(body)), nil
		next.ServeHTTP(w, r)
	})
}

type freezingListener struct {
	net.Listener
	frozen *atomic.Bool
}

func (l freezingListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return freezingConn{conn, l.frozen}, nil
}

// freezingConn discards the data of both directions once it is frozen.
type freezingConn struct {
	net.Conn
	frozen *atomic.Bool
}

func (c freezingConn) Read(b []byte) (int, error) {
	for {
		if n, err := c.Conn.Read(b); err != nil || !c.frozen.Load() {
			return n, err
		}
	}
}

func (c freezingConn) Write(b []byte) (int, error) {
	if c.frozen.Load() {
		return len(b), nil
	}
	return c.Conn.Write(b)
}
