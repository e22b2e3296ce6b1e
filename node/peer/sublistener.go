package peer

import (
	"net"
	"sync"
)

// subListener is a net.Listener that yields one kind of the connections that a Mux accepts.
type subListener struct {
	addr net.Addr
	// conns is the accept backlog. It is only sent to with mu held, so that nothing is added after Close has drained it.
	conns  chan net.Conn
	closed chan struct{}
	mu     sync.Mutex
}

var _ net.Listener = (*subListener)(nil)

func newSubListener(addr net.Addr, backlog int) *subListener {
	return &subListener{addr: addr, conns: make(chan net.Conn, backlog), closed: make(chan struct{})}
}

// put queues conn for Accept. If the listener is closed or the backlog is full, it closes conn and returns false.
func (b *subListener) put(conn net.Conn) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.isClosed() {
		select {
		case b.conns <- conn:
			return true
		default:
		}
	}
	_ = conn.Close()
	return false
}

// Accept waits for a connection; after Close it returns net.ErrClosed.
func (b *subListener) Accept() (net.Conn, error) {
	select {
	case conn := <-b.conns:
		return conn, nil
	case <-b.closed:
		return nil, net.ErrClosed
	}
}

// Close unblocks Accept and closes the connections in the backlog. The node's port stays open.
func (b *subListener) Close() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.isClosed() {
		return nil
	}
	close(b.closed)
	for {
		select {
		case conn := <-b.conns:
			_ = conn.Close()
		default:
			return nil
		}
	}
}

func (b *subListener) isClosed() bool {
	select {
	case <-b.closed:
		return true
	default:
		return false
	}
}

// Addr returns the address of the node's port.
func (b *subListener) Addr() net.Addr { return b.addr }
