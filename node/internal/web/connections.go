package web

import (
	"container/list"
	"errors"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/carillon-scheduler/carillon/internal/base/h2conn"
	"github.com/carillon-scheduler/carillon/node/peer"
)

// reservedFiles is how many files the node itself may need at once, for Pebble's tables, the logs and etcd.
const reservedFiles = 1200

// connectionsWithin returns how many connections fit within a limit on open files. It sets aside reservedFiles for the node, or
// half of the limit if that is less.
func connectionsWithin(files uint64) int {
	const enough = 1 << 20
	return int(min(files-min(reservedFiles, files/2), enough))
}

// SplitConnections divides the connection limit of a port that clients share with other nodes. served is the limit on open client
// connections. waiting is the limit for each of two queues in front of them: connections that have not yet identified themselves
// as client or peer, and client connections that are waiting for a slot.
func SplitConnections(connections int) (served, waiting int) {
	waiting = min(peer.MaxPending, connections/4)
	return connections - 2*waiting, waiting
}

const (
	// minIdle is how long a connection must have been without a request before it is closed to admit another.
	minIdle = time.Second
	// idleRecheck is how often a connection that waits for a slot looks for an idle one.
	idleRecheck = 100 * time.Millisecond
)

// limitListener limits the number of open connections. A connection beyond the limit replaces the one that has been idle longest,
// so that connections which send nothing cannot lock workers out. If none is idle, the new connection waits.
type limitListener struct {
	net.Listener
	slots  chan struct{}
	closed chan struct{}
	close  sync.Once

	mu sync.Mutex
	// idle holds each *limitConn that has no request in progress, longest idle first. It is guarded by mu.
	idle list.List
}

func newLimitListener(l net.Listener, limit int) *limitListener {
	return &limitListener{Listener: l, slots: make(chan struct{}, limit), closed: make(chan struct{})}
}

// Accept waits for a connection, then for a slot.
func (l *limitListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	for !l.tryAcquire() {
		if l.closeIdlest() {
			continue
		}
		select {
		case l.slots <- struct{}{}:
			return l.wrap(conn), nil
		case <-time.After(idleRecheck):
		case <-l.closed:
			return nil, errors.Join(net.ErrClosed, conn.Close())
		}
	}
	return l.wrap(conn), nil
}

func (l *limitListener) tryAcquire() bool {
	select {
	case l.slots <- struct{}{}:
		return true
	default:
		return false
	}
}

func (l *limitListener) wrap(conn net.Conn) net.Conn {
	return &limitConn{Conn: h2conn.Wrap(conn), listener: l, release: sync.OnceFunc(func() { <-l.slots })}
}

// closeIdlest closes the connection that has been idle longest, if that is at least minIdle, and reports whether it did.
func (l *limitListener) closeIdlest() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	first := l.idle.Front()
	if first == nil || time.Since(first.Value.(*limitConn).idleSince) < minIdle {
		return false
	}
	c := l.idle.Remove(first).(*limitConn)
	c.idle = nil
	_ = c.Close() // it fails only if the server has just closed it
	return true
}

func (l *limitListener) Close() error {
	l.close.Do(func() { close(l.closed) })
	return l.Listener.Close()
}

// trackIdle is the http.Server.ConnState hook that tells a limitListener which of its connections are idle. A connection counts
// as idle until the headers of a request are complete.
func trackIdle(conn net.Conn, state http.ConnState) {
	c, ok := conn.(*limitConn)
	if !ok {
		if wrapper, ok := conn.(interface{ NetConn() net.Conn }); ok { // such as TLS
			trackIdle(wrapper.NetConn(), state)
		}
		return
	}
	l := c.listener
	l.mu.Lock()
	defer l.mu.Unlock()
	if c.idle != nil {
		l.idle.Remove(c.idle)
		c.idle = nil
	}
	if state == http.StateNew || state == http.StateIdle {
		c.idle, c.idleSince = l.idle.PushBack(c), time.Now()
	}
}

// limitConn frees its slot when it is closed.
type limitConn struct {
	net.Conn
	listener *limitListener
	release  func()
	// idle is its element of listener.idle, or nil. It and idleSince are guarded by listener.mu.
	idle      *list.Element
	idleSince time.Time
}

func (c *limitConn) Close() error {
	err := c.Conn.Close()
	c.release()
	return err
}
