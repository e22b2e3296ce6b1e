// Package testnet connects a test's servers and clients in memory, so that they can run on the clock of testing/synctest.
//
// It uses net.Pipe rather than gRPC's bufconn, whose deadlines take effect asynchronously. An expired deadline that net/http has
// already cleared can there still cancel the connection's next request.
package testnet

import (
	"context"
	"net"
	"sync"
)

// Listener is a net.Listener that accepts the connections of its DialContext. It is safe for concurrent use.
type Listener struct {
	conns  chan net.Conn
	closed chan struct{}
	once   sync.Once
}

// Listen returns a new listener.
func Listen() *Listener { return &Listener{conns: make(chan net.Conn), closed: make(chan struct{})} }

// DialContext returns a connection once the listener has accepted it.
func (l *Listener) DialContext(ctx context.Context) (net.Conn, error) {
	client, server := net.Pipe()
	select {
	case l.conns <- server:
		return client, nil
	case <-l.closed:
		return nil, net.ErrClosed
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// Accept waits for the next connection.
func (l *Listener) Accept() (net.Conn, error) {
	select {
	case conn := <-l.conns:
		return conn, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

// Close refuses further connections, and leaves the accepted ones open.
func (l *Listener) Close() error {
	l.once.Do(func() { close(l.closed) })
	return nil
}

// Addr returns a placeholder.
func (l *Listener) Addr() net.Addr { return &net.UnixAddr{Net: "pipe", Name: "pipe"} }
