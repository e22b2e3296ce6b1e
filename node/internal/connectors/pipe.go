package connectors

import (
	"context"
	"net"
	"net/http"

	"github.com/carillon-scheduler/carillon/internal/api/access"
)

// principalKey is the context key of a connector's identity. No request from the network can have it.
type principalKey struct{}

// Authenticator identifies the calls of connectors, and passes all others on.
type Authenticator struct{ access.Authenticator }

// Authenticate implements access.Authenticator.
func (a Authenticator) Authenticate(r *http.Request) (*access.Principal, error) {
	if principal, ok := r.Context().Value(principalKey{}).(*access.Principal); ok {
		return principal, nil
	}
	return a.Authenticator.Authenticate(r)
}

// pipeListener accepts connections in memory. Each belongs to one connector, so there is no credential that could leak.
type pipeListener struct {
	accepted   chan net.Conn
	closed     context.Context
	markClosed context.CancelFunc
}

func newPipeListener() *pipeListener {
	closed, markClosed := context.WithCancel(context.Background())
	return &pipeListener{accepted: make(chan net.Conn), closed: closed, markClosed: markClosed}
}

// maxIdlePipes limits the idle connections of one connector. Each call in progress needs its own.
const maxIdlePipes = 16

// client returns an HTTP client whose requests all arrive at l as those of principal.
func (l *pipeListener) client(principal *access.Principal) *http.Client {
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		near, far := net.Pipe()
		select {
		case l.accepted <- pipeConn{far, principal}:
			return near, nil
		case <-l.closed.Done():
			return nil, net.ErrClosed
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	return &http.Client{Transport: &http.Transport{DialContext: dial, MaxIdleConnsPerHost: maxIdlePipes, DisableCompression: true}}
}

func (l *pipeListener) Accept() (net.Conn, error) {
	select {
	case conn := <-l.accepted:
		return conn, nil
	case <-l.closed.Done():
		return nil, net.ErrClosed
	}
}

func (l *pipeListener) Close() error {
	l.markClosed()
	return nil
}

func (*pipeListener) Addr() net.Addr { return pipeAddr{} }

// pipeConn is the server's end of a connection.
type pipeConn struct {
	net.Conn
	principal *access.Principal
}

func (pipeConn) RemoteAddr() net.Addr { return pipeAddr{} }

// withPrincipal is the ConnContext of a server on a pipeListener.
func withPrincipal(ctx context.Context, conn net.Conn) context.Context {
	return context.WithValue(ctx, principalKey{}, conn.(pipeConn).principal)
}

// pipeAddr is the connectors' address in the audit log and in rate limits.
type pipeAddr struct{}

func (pipeAddr) Network() string { return "pipe" }
func (pipeAddr) String() string  { return "in-process" }
