package peer

import (
	"cmp"
	"container/list"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/carillon-scheduler/carillon/internal/base/httpserver"
)

// MuxConfig configures a Mux.
type MuxConfig struct {
	// Listener is the node's port. The Mux closes it.
	Listener net.Listener
	// TLS authenticates connections from other nodes. It is nil if the node has no cluster secret, in which case their
	// connections are closed.
	TLS *Credentials
	// PublicTLS says that the server on Public has a certificate of its own. TLS connections that do not ask for ServerName
	// then go there, with their handshake still to be done.
	PublicTLS bool
	Logger    *slog.Logger
	// MostPending limits the connections whose protocol is not yet known. Backlog limits the connections that wait to be
	// accepted from each listener. Both default to 1,024, and excess connections are closed. These connections use file
	// descriptors, so the server on Public must include them in its own budget.
	MostPending, Backlog int

	// pendingTimeout overrides helloTimeout in tests.
	pendingTimeout time.Duration
}

func (c *MuxConfig) validate() error {
	if c.pendingTimeout == 0 {
		c.pendingTimeout = helloTimeout
	}
	c.MostPending = cmp.Or(c.MostPending, MaxPending)
	c.Backlog = cmp.Or(c.Backlog, maxBacklog)
	switch {
	case c.Listener == nil:
		return errors.New("make mux: Listener is nil")
	case c.Logger == nil:
		return errors.New("make mux: Logger is nil")
	}
	return nil
}

// Mux serves several protocols on the node's single port. It passes the connections of API clients to Public, HTTP over TLS
// from other nodes to Cluster, and frame and snapshot connections to the handlers registered with Handle. Each connection
// is identified on its own goroutine, so a slow one delays no others.
type Mux struct {
	cfg             MuxConfig
	tls             *tls.Config
	public, cluster *subListener
	handlers        map[string]func(net.Conn)
	warnings        warnLimiter

	mu sync.Mutex
	// pending holds the connections whose protocol is not yet known, oldest first.
	pending list.List
	// handled holds the connections that a handler is serving.
	handled map[net.Conn]struct{}
	stopped bool
}

// NewMux returns a Mux. It accepts no connections until Run is called.
func NewMux(cfg MuxConfig) (*Mux, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	addr := cfg.Listener.Addr()
	return &Mux{
		cfg: cfg, public: newSubListener(addr, cfg.Backlog), cluster: newSubListener(addr, cfg.Backlog),
		warnings: warnLimiter{logger: cfg.Logger},
		handlers: make(map[string]func(net.Conn)), handled: make(map[net.Conn]struct{}),
	}, nil
}

// Handle registers the handler for a protocol such as ProtoFrames. It must be called before Run. The handler runs on a
// separate goroutine for each connection. The Mux closes the connection when the handler returns, and also at shutdown to
// make it return.
func (m *Mux) Handle(proto string, handler func(net.Conn)) { m.handlers[proto] = handler }

// Public returns the listener for API clients, whose connections are not authenticated. See MuxConfig.PublicTLS.
func (m *Mux) Public() net.Listener { return m.public }

// Cluster returns the listener for HTTP connections from other nodes. It yields *tls.Conn values that have completed their
// handshake. An http.Server with a nil TLSConfig therefore uses HTTP/2 where the client negotiated it, as
// Credentials.HTTPClient does, and HTTP/1.1 otherwise, as with etcd's peers.
func (m *Mux) Cluster() net.Listener { return m.cluster }

// Run serves the node's port until ctx ends, then closes it, both listeners, and all connections that have not been
// accepted from them. It may be called once.
func (m *Mux) Run(ctx context.Context) error {
	if m.cfg.TLS != nil {
		var protos []string
		for proto := range m.handlers {
			protos = append(protos, proto)
		}
		m.tls = m.cfg.TLS.serverConfig(append(protos, protoHTTP2, protoHTTP1)...) // HTTP is last because DialCalls offers it too
	}
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error {
		<-ctx.Done()
		err := m.cfg.Listener.Close()
		m.stop()
		return ignoreClosed(err)
	})
	g.Go(func() error {
		err := m.accept(ctx, g)
		if ctx.Err() != nil {
			return nil
		}
		return fmt.Errorf("accept on %s: %w", m.cfg.Listener.Addr(), err)
	})
	return g.Wait()
}

func ignoreClosed(err error) error {
	if errors.Is(err, net.ErrClosed) {
		return nil
	}
	return err
}

// accept runs the accept loop until the listener is closed or fails permanently.
func (m *Mux) accept(ctx context.Context, g *errgroup.Group) error {
	const shortest, longest = 5 * time.Millisecond, time.Second
	wait := shortest
	for {
		conn, err := m.cfg.Listener.Accept()
		switch {
		case err == nil:
			wait = shortest
			element := m.addPending(conn)
			g.Go(func() error {
				m.serve(ctx, conn, element)
				return nil
			})
		case isTemporary(err):
			m.warnings.warn("a connection could not be accepted", "error", err)
			select {
			case <-time.After(wait):
				wait = min(2*wait, longest)
			case <-ctx.Done():
				return ctx.Err()
			}
		default:
			return err
		}
	}
}

// isTemporary reports whether Accept may succeed after err: the client has disconnected, or a resource is exhausted.
func isTemporary(err error) bool {
	for _, e := range []syscall.Errno{
		syscall.ECONNABORTED, syscall.ECONNRESET, syscall.EMFILE, syscall.ENFILE, syscall.ENOBUFS, syscall.ENOMEM,
	} {
		if errors.Is(err, e) {
			return true
		}
	}
	return false
}

// serve identifies the protocol of conn and passes it on. Errors only close the connection, because they mean that the
// client has disconnected or is not authorized.
func (m *Mux) serve(ctx context.Context, conn net.Conn, element *list.Element) {
	if element == nil {
		_ = conn.Close()
		return
	}
	routed, proto, err := m.identify(ctx, conn)
	known := m.removePending(element)
	switch {
	case err != nil || !known:
		_ = conn.Close()
	case proto == public:
		m.public.put(routed)
	case m.handlers[proto] != nil:
		m.handle(routed, m.handlers[proto])
	default:
		m.cluster.put(routed)
	}
}

// public is the protocol that identify returns for the connection of an API client. It is not one of the offered ALPN names.
const public = "public"

// noTLSResponse is sent to an API client that starts TLS with a node that has no certificate for it. Clients recognize it as the
// response of a plain HTTP server.
const noTLSResponse = "HTTP/1.0 400 Bad Request\r\n\r\nThis node has no TLS certificate; use http://, or start it with --tls-cert.\n"

// identify returns the connection to serve and its protocol. No application data has been consumed from that connection.
//
// Every protocol other than public comes from authenticate. The Mux knows no other TLS configuration, so the certificate of an API
// client cannot lead to the services for nodes.
func (m *Mux) identify(ctx context.Context, conn net.Conn) (net.Conn, string, error) {
	if err := conn.SetDeadline(time.Now().Add(m.cfg.pendingTimeout)); err != nil {
		return nil, "", err
	}
	conn, isTLS, err := httpserver.SniffTLS(conn)
	if err != nil {
		return nil, "", err
	}
	if !isTLS {
		return conn, public, conn.SetDeadline(time.Time{})
	}
	conn, serverName, err := peekClientHello(conn)
	switch {
	case err != nil:
		return nil, "", err
	case serverName == ServerName:
		return m.authenticate(ctx, conn)
	case m.cfg.PublicTLS:
		return conn, public, conn.SetDeadline(time.Time{})
	case m.public.isClosed():
		// A client whose plain connection was closed tries TLS to find the cause.
		return nil, "", net.ErrClosed
	}
	m.warnings.warn("a caller's TLS connection was refused: this node was started without --tls-cert", "peer", conn.RemoteAddr().String())
	_, err = io.WriteString(conn, noTLSResponse)
	return nil, "", errors.Join(errors.New("no certificate for callers"), err)
}

// authenticate performs the handshake that only a node can pass, and logs a warning if it is rejected.
func (m *Mux) authenticate(ctx context.Context, conn net.Conn) (net.Conn, string, error) {
	if m.tls == nil {
		m.warnings.warn("a TLS connection was refused: this node was started without a cluster secret", "peer", conn.RemoteAddr().String())
		return nil, "", errors.New("no cluster secret")
	}
	secured := tls.Server(conn, m.tls)
	if err := secured.HandshakeContext(ctx); err != nil {
		warning := "a node's connection was refused: check that it has the same cluster secret"
		if isNetworkError(err) {
			warning = "a peer became unreachable while it was connecting"
		} else if m.cfg.TLS.failover != (Failover{}) {
			warning += "; this is expected once from a new node, and from nodes that the last failover has given up"
		}
		if ctx.Err() == nil {
			m.warnings.warn(warning, "peer", conn.RemoteAddr().String(), "error", err)
		}
		return nil, "", err
	}
	return secured, secured.ConnectionState().NegotiatedProtocol, conn.SetDeadline(time.Time{})
}

// isNetworkError reports whether a handshake failed because of the connection, and not because either side rejected the other.
func isNetworkError(err error) bool {
	op, ok := errors.AsType[*net.OpError](err)
	return isClosedError(err) || ok && (op.Op == "read" || op.Op == "write")
}

// addPending records conn as pending. At the limit it closes the oldest pending connection, which is the most likely to be
// idle. It returns nil if the Mux has stopped.
func (m *Mux) addPending(conn net.Conn) *list.Element {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.stopped {
		return nil
	}
	if m.pending.Len() >= m.cfg.MostPending {
		oldest := m.pending.Front()
		_ = m.pending.Remove(oldest).(net.Conn).Close()
	}
	return m.pending.PushBack(conn)
}

// removePending removes a connection from the pending list. It returns false if the connection was already evicted and
// closed.
func (m *Mux) removePending(element *list.Element) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	before := m.pending.Len()
	m.pending.Remove(element) // does nothing to one that is not in the list
	return m.pending.Len() < before
}

func (m *Mux) handle(conn net.Conn, handler func(net.Conn)) {
	defer conn.Close()
	m.mu.Lock()
	stopped := m.stopped
	if !stopped {
		m.handled[conn] = struct{}{}
	}
	m.mu.Unlock()
	if stopped {
		return
	}
	handler(conn)
	m.mu.Lock()
	delete(m.handled, conn)
	m.mu.Unlock()
}

// stop closes both listeners and every connection that has not been accepted from one of them.
func (m *Mux) stop() {
	m.mu.Lock()
	m.stopped = true
	var open []net.Conn
	for m.pending.Len() > 0 {
		open = append(open, m.pending.Remove(m.pending.Front()).(net.Conn))
	}
	for conn := range m.handled {
		open = append(open, conn)
	}
	m.mu.Unlock()
	for _, conn := range open {
		abort(conn)
	}
	_ = m.public.Close()
	_ = m.cluster.Close()
}
