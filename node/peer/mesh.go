package peer

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"
)

// Mesh makes a node's connections to the other nodes. If the link to one of them is cut, it connects through nodes that still
// reach both, so that everything above it sees a complete network. A PathTable chooses the paths. Its methods are safe for
// concurrent use.
type Mesh struct {
	creds  *Credentials
	logger *slog.Logger
	// dialTCP is replaced in tests.
	dialTCP func(ctx context.Context, addr string) (net.Conn, error)
	// wake is signaled when the table may have become busy. running ends when Run does.
	wake    chan struct{}
	running context.Context
	stop    context.CancelFunc
	// heals counts the paths that have become direct again, and tunnels the connections that this node is relaying.
	heals   atomic.Uint64
	tunnels atomic.Int64

	mu    sync.Mutex
	table PathTable
	// destinations has an entry for every address that was dialed recently or has a connection.
	destinations map[string]*destination
}

type destination struct {
	conns map[*meshConn]struct{}
	used  time.Time
}

var (
	errRerouted = errors.New("the path to the peer has changed")
	errLost     = errors.New("the peer is unreachable on every path")
)

// NewMesh returns a Mesh. The caller must register its Relay method as the Mux's handler for ProtoRelay and call Run.
func NewMesh(creds *Credentials, logger *slog.Logger) *Mesh {
	own := *creds
	m := &Mesh{creds: &own, logger: logger, dialTCP: dialTCP, wake: make(chan struct{}, 1), destinations: map[string]*destination{}}
	own.network = m
	m.running, m.stop = context.WithCancel(context.Background())
	return m
}

// Credentials returns the node's credentials. Their HTTPClient and DialBulk, and a Transport that has them, use this Mesh.
func (m *Mesh) Credentials() *Credentials { return m.creds }

// Dial opens a connection to the node at addr, on which the caller must start TLS. It allows 2 seconds for each link.
// The Mesh closes the connection when the node's path changes or fails, and the caller is expected to dial again.
func (m *Mesh) Dial(ctx context.Context, addr string) (net.Conn, error) {
	return m.connect(ctx, addr, permanent)
}

// DialCalls opens a ProtoCalls connection to the node at addr. It fails if the node is reached through others, because the connection
// would have to be closed, with calls in flight, when the link heals.
func (m *Mesh) DialCalls(ctx context.Context, addr string) (net.Conn, error) {
	if len(m.Relays(addr)) > 0 {
		return nil, errRerouted
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	conn, err := m.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	secured, err := m.creds.handshake(ctx, conn, addr, ProtoCalls)
	if err != nil {
		return nil, err
	}
	return abortingConn{secured}, nil
}

// abortingConn closes without waiting for a peer that has stopped reading.
type abortingConn struct{ *tls.Conn }

func (c abortingConn) Close() error { return c.NetConn().Close() }

// Relays returns the addresses of the nodes through which addr is reached, or nil if it is reached directly. The caller must not
// modify the slice.
func (m *Mesh) Relays(addr string) []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.table.Path(addr)
}

func (m *Mesh) scale(addr string, timeout time.Duration) time.Duration {
	return Path(m.Relays(addr)).Scale(timeout)
}

func (m *Mesh) pool(open func() *http.Transport) http.RoundTripper {
	return &callPool{mesh: m, open: open, transport: open()}
}

func (m *Mesh) doubt(addr string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.destinations[addr] != nil {
		m.table.Doubt(addr)
		notify(m.wake)
	}
}

func (m *Mesh) connect(ctx context.Context, addr string, life lifetime) (net.Conn, error) {
	for {
		c, path := m.register(addr, life)
		err := c.open(ctx, path)
		if err == nil {
			return c, nil
		}
		if ctx.Err() != nil || !errors.Is(context.Cause(c.alive), errRerouted) {
			m.doubt(addr)
			return nil, err
		}
	}
}

// register returns a connection that is yet to be opened, and the path for it.
func (m *Mesh) register(addr string, life lifetime) (*meshConn, Path) {
	m.mu.Lock()
	defer m.mu.Unlock()
	d := m.destinations[addr]
	if d == nil {
		m.forgetUnused()
		d = &destination{conns: map[*meshConn]struct{}{}}
		m.destinations[addr] = d
	}
	c := newMeshConn(m, addr, life)
	d.conns[c] = struct{}{}
	return c, m.table.Path(addr)
}

func (m *Mesh) unregister(c *meshConn) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if d := m.destinations[c.addr]; d != nil {
		delete(d.conns, c)
		d.used = time.Now()
	}
}

func (m *Mesh) reached(addr string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.table.Reached(addr)
}

// forgetUnused drops the addresses of nodes that have moved or left. The caller must hold mu.
func (m *Mesh) forgetUnused() {
	for addr, d := range m.destinations {
		if len(d.conns) == 0 && time.Since(d.used) > destinationExpiry {
			delete(m.destinations, addr)
			m.table.Forget(addr)
		}
	}
}

// Run searches for paths until ctx ends, and then closes the connections that it relays. It sleeps while all paths are direct and
// work. It may be called once.
func (m *Mesh) Run(ctx context.Context) error {
	defer m.stop()
	var probes sync.WaitGroup
	defer probes.Wait()
	for {
		m.mu.Lock()
		m.forgetUnused()
		due, busy := m.table.Tick(), m.table.Busy()
		m.mu.Unlock()
		for _, p := range due {
			probes.Go(func() { m.record(p, m.probe(ctx, p) == nil) })
		}
		var tick <-chan time.Time
		wake := m.wake
		if busy {
			tick, wake = time.After(pathTickInterval), nil
		}
		select {
		case <-ctx.Done():
			return nil
		case <-tick:
		case <-wake:
		}
	}
}

// probe completes a TLS handshake on a path. That proves both directions even through a TCP proxy.
func (m *Mesh) probe(ctx context.Context, p pathProbe) error {
	ctx, cancel := context.WithTimeout(ctx, p.Path.Scale(PathProbeTimeout))
	defer cancel()
	conn, err := m.dialPath(ctx, p.Path, p.Addr)
	if err != nil {
		return err
	}
	defer abort(conn)
	_, err = m.creds.handshake(ctx, conn, p.Addr, protoHTTP1)
	return err
}

// record passes the result of a probe to the table, and ends the connections that it makes obsolete.
func (m *Mesh) record(p pathProbe, ok bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	change, cause := m.table.Probed(p, ok), errRerouted
	switch {
	case change == PathUnchanged:
		return
	case change == PathLost:
		// After an outage a new connection works at once, whereas an old one waits for the kernel's retransmission backoff.
		cause = errLost
	case len(p.Path) > 0:
		m.logger.Warn("the link to a peer is cut; connecting through other nodes", "addr", p.Addr, "through", []string(p.Path))
	default:
		m.logger.Info("connecting directly to a peer again", "addr", p.Addr)
		m.heals.Add(1)
	}
	for c := range m.destinations[p.Addr].conns {
		if change == PathRerouted || c.life == permanent {
			c.end(cause)
		}
	}
}
