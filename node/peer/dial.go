package peer

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"time"
)

// dial opens a TLS connection to the node at addr and negotiates proto, all within timeout.
func (c *Credentials) dial(ctx context.Context, addr, proto string, timeout time.Duration) (*tls.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	d := tls.Dialer{Config: c.clientConfig(proto)}
	conn, err := d.DialContext(ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}
	secured := conn.(*tls.Conn)
	if got := secured.ConnectionState().NegotiatedProtocol; got != proto {
		_ = secured.Close()
		return nil, fmt.Errorf("%s negotiated protocol %q, want %q", addr, got, proto)
	}
	return secured, nil
}

// DialBulk opens a connection for a snapshot transfer to the node at addr, whose Mux passes it to the handler for
// ProtoBulk. It blocks for at most 2 seconds, or until ctx ends.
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
	protocols := new(http.Protocols)
	protocols.SetHTTP1(true)
	protocols.SetHTTP2(true)
	dialer := &net.Dialer{Timeout: callTimeout}
	return &http.Client{
		Transport: &http.Transport{
			DialContext:         dialer.DialContext,
			TLSClientConfig:     c.clientConfig(protoHTTP2, protoHTTP1),
			TLSHandshakeTimeout: callTimeout,
			Protocols:           protocols,
			HTTP2:               &http.HTTP2Config{SendPingTimeout: pingAfter, PingTimeout: pingTimeout},
			MaxIdleConns:        maxIdleCalls,
			MaxIdleConnsPerHost: maxIdleCallsPerPeer,
			IdleConnTimeout:     idleCallsTimeout,
			// Nodes share a fast network, where compression costs more than it saves.
			DisableCompression: true,
		},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
}
