package peer

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"sync"
	"time"
)

// network makes the connections that Credentials secure. It is a Mesh or directNetwork.
type network interface {
	// connect opens a connection within callTimeout for each link.
	connect(ctx context.Context, addr string, life lifetime) (net.Conn, error)
	// scale extends a timeout for one link to the path to addr.
	scale(addr string, timeout time.Duration) time.Duration
	// doubt reports that addr is not responding.
	doubt(addr string)
	// pool returns the transport of an HTTP client.
	pool(open func() *http.Transport) http.RoundTripper
}

// lifetime says whether a connection ends by itself.
type lifetime int

const (
	// A transient connection carries calls or a snapshot. It may finish on a path that is no longer the best.
	transient lifetime = iota
	// A permanent connection is dialed again whenever it ends, so closing it moves it to another path.
	permanent
)

// directNetwork never relays.
type directNetwork struct{}

func (directNetwork) connect(ctx context.Context, addr string, _ lifetime) (net.Conn, error) {
	return dialTCP(ctx, addr)
}
func (directNetwork) scale(_ string, d time.Duration) time.Duration      { return d }
func (directNetwork) doubt(string)                                       {}
func (directNetwork) pool(open func() *http.Transport) http.RoundTripper { return open() }

func dialTCP(ctx context.Context, addr string) (net.Conn, error) {
	return (&net.Dialer{Timeout: callTimeout}).DialContext(ctx, "tcp", addr)
}

// dial opens a TLS connection to the node at addr and negotiates proto, all within timeout for each link.
func (c *Credentials) dial(ctx context.Context, addr, proto string, timeout time.Duration) (*tls.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, c.network.scale(addr, timeout))
	defer cancel()
	life := transient
	if proto == ProtoFrames {
		life = permanent
	}
	conn, err := c.network.connect(ctx, addr, life)
	if err != nil {
		return nil, err
	}
	return c.handshake(ctx, conn, addr, proto)
}

// handshake starts TLS with the node at addr and negotiates proto. It closes conn if that fails, or if the node chooses one of the others.
func (c *Credentials) handshake(ctx context.Context, conn net.Conn, addr, proto string) (*tls.Conn, error) {
	secured := tls.Client(conn, c.clientConfig(proto))
	err := secured.HandshakeContext(ctx)
	if got := secured.ConnectionState().NegotiatedProtocol; err == nil && got != proto {
		err = fmt.Errorf("%s negotiated protocol %q, want %q", addr, got, proto)
	}
	if err != nil {
		abort(conn)
		return nil, err
	}
	return secured, nil
}

// DialBulk opens a connection for a snapshot transfer to the node at addr, whose Mux passes it to the handler for
// ProtoBulk. It blocks for at most 2 seconds for each link, or until ctx ends.
func (c *Credentials) DialBulk(ctx context.Context, addr string) (net.Conn, error) {
	conn, err := c.dial(ctx, addr, ProtoBulk, callTimeout)
	if err != nil {
		return nil, fmt.Errorf("dial %s for bulk: %w", addr, err)
	}
	return conn, nil
}

// HTTPClient returns a client for requests to other nodes at https://host:port. The host name need not match the
// certificate. The client uses HTTP/2, so that requests to one node share a connection, and falls back to HTTP/1.1. It
// follows no redirects and uses no proxy. It detects a dead connection within 4 seconds; otherwise requests are limited
// only by their contexts.
//
// Each call returns a new client with its own connection pool. Reuse it, and call CloseIdleConnections when done.
func (c *Credentials) HTTPClient() *http.Client {
	return &http.Client{
		Transport:     c.network.pool(c.httpTransport),
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
}

func (c *Credentials) httpTransport() *http.Transport {
	protocols := new(http.Protocols)
	protocols.SetHTTP1(true)
	protocols.SetHTTP2(true)
	return &http.Transport{
		DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) {
			return c.network.connect(ctx, addr, transient)
		},
		TLSClientConfig:     c.clientConfig(protoHTTP2, protoHTTP1),
		TLSHandshakeTimeout: callTimeout,
		Protocols:           protocols,
		HTTP2:               &http.HTTP2Config{SendPingTimeout: pingAfter, PingTimeout: pingTimeout},
		MaxIdleConns:        maxIdleCalls,
		MaxIdleConnsPerHost: maxIdleCallsPerPeer,
		IdleConnTimeout:     idleCallsTimeout,
		// Nodes share a fast network, where compression costs more than it saves.
		DisableCompression: true,
	}
}

// callPool moves calls to new connections when a link has healed. The calls in flight finish on the relayed connections, which
// are then closed for being idle.
type callPool struct {
	mesh *Mesh
	open func() *http.Transport

	mu        sync.Mutex
	transport *http.Transport
	heals     uint64
}

func (p *callPool) current() *http.Transport {
	p.mu.Lock()
	defer p.mu.Unlock()
	if heals := p.mesh.heals.Load(); heals != p.heals {
		p.transport, p.heals = p.open(), heals
	}
	return p.transport
}

func (p *callPool) RoundTrip(r *http.Request) (*http.Response, error) {
	return p.current().RoundTrip(r)
}
func (p *callPool) CloseIdleConnections() { p.current().CloseIdleConnections() }
