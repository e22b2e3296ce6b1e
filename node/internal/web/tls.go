package web

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/carillon-scheduler/carillon/internal/base/httpserver"
)

// firstByteTimeout is how long a connection may stay silent before it has shown whether it uses TLS.
const firstByteTimeout = 10 * time.Second

// tlsListener yields a *tls.Conn for each connection that begins a TLS handshake, and the others as they are. The HTTP server
// performs the handshake. It must see the *tls.Conn itself to offer HTTP/2 and client certificates, so the limit on connections
// lies beneath this listener, where it also bounds the goroutines that wait for a first byte.
type tlsListener struct {
	net.Listener
	certificates *Certificates
	accepted     chan acceptResult
	// closed ends when Close is called.
	closed     context.Context
	markClosed context.CancelFunc
	goroutines sync.WaitGroup
}

type acceptResult struct {
	conn net.Conn
	err  error
}

// newTLSListener starts accepting from inner. Close stops it.
func newTLSListener(inner net.Listener, certificates *Certificates) *tlsListener {
	l := &tlsListener{Listener: inner, certificates: certificates, accepted: make(chan acceptResult)}
	l.closed, l.markClosed = context.WithCancel(context.Background())
	l.goroutines.Go(l.acceptAll)
	return l
}

// acceptAll passes errors on to Accept, whose caller decides whether to pause or to stop.
func (l *tlsListener) acceptAll() {
	for {
		conn, err := l.Listener.Accept()
		if err == nil {
			trackIdle(conn, http.StateNew) // a silent connection must give way to others
			l.goroutines.Go(func() { l.identify(conn) })
		} else if !l.deliver(acceptResult{err: err}) {
			return
		}
	}
}

func (l *tlsListener) identify(conn net.Conn) {
	stop := context.AfterFunc(l.closed, func() { _ = conn.Close() })
	_ = conn.SetReadDeadline(time.Now().Add(firstByteTimeout)) // it fails only on a closed connection, and so does the read
	identified, isTLS, err := httpserver.SniffTLS(conn)
	_ = conn.SetReadDeadline(time.Time{})
	if isTLS {
		identified = tls.Server(identified, l.certificates.config.Load().Config)
	}
	if !stop() || err != nil || !l.deliver(acceptResult{conn: identified}) {
		trackIdle(conn, http.StateClosed)
		_ = conn.Close()
	}
}

// deliver waits for a call of Accept. It returns false if the listener is closed first.
func (l *tlsListener) deliver(result acceptResult) bool {
	select {
	case l.accepted <- result:
		return true
	case <-l.closed.Done():
		return false
	}
}

func (l *tlsListener) Accept() (net.Conn, error) {
	select {
	case result := <-l.accepted:
		return result.conn, result.err
	case <-l.closed.Done():
		return nil, net.ErrClosed
	}
}

// Close closes the connections that have not been accepted, and waits for the listener's goroutines.
func (l *tlsListener) Close() error {
	l.markClosed()
	err := l.Listener.Close()
	l.goroutines.Wait()
	return err
}

// requireCurrentAuthority ends a connection at its first request after the authority of its client certificate was removed. The error
// is one that clients retry, because they may already have a new certificate for the next handshake.
func requireCurrentAuthority(next http.Handler, certificates *Certificates) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.TLS != nil && len(r.TLS.VerifiedChains) > 0 && !certificates.stillTrusts(r.TLS.VerifiedChains) {
			w.Header().Set("Connection", "close")
			writeUnavailable(w, "the authority of this connection's client certificate is no longer trusted; connect again with a new one")
			return
		}
		next.ServeHTTP(w, r)
	})
}

// requireTLS refuses requests in plain HTTP. It exempts the health checks, because many load balancers probe without TLS.
func requireTLS(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		isHealthCheck := (r.URL.Path == "/healthz" || r.URL.Path == "/readyz") && (r.Method == http.MethodGet || r.Method == http.MethodHead)
		if r.TLS == nil && !isHealthCheck {
			httpserver.Forbid(w, r, "this server requires TLS; use an https:// address")
			return
		}
		next.ServeHTTP(w, r)
	})
}
