package web

import (
	"container/list"
	"errors"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/carillon-scheduler/carillon/node/peer"
)

// ownFiles is how many files the node itself may need at once: Pebble's tables, the logs, etcd's.
const ownFiles = 1200

// connectionsWithin divides a limit of open files: at least half of it is the node's.
func connectionsWithin(files uint64) int {
	const enough = 1 << 20
	return int(min(files-min(ownFiles, files/2), enough))
}

// SplitConnections divides connections where callers and other nodes come by one port: served may be open, and twice waiting be
// held before them, those that have not said what they are and those that wait for one of the served to go.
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

// boundListener limits the number of open connections. A connection beyond the limit replaces the one that has been idle
// longest, so that connections which send nothing cannot lock workers out. If none is idle it waits.
type boundListener struct {
	net.Listener
	places chan struct{}
	closed chan struct{}
	close  sync.Once

	mu sync.Mutex
	// idle holds the *boundConn that have no request, longest idle first.
	idle list.List
}

func newBoundListener(l net.Listener, most int) *boundListener {
	return &boundListener{Listener: l, places: make(chan struct{}, most), closed: make(chan struct{})}
}

// Accept waits for a connection, then for a slot.
func (l *boundListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	for !l.tryAcquire() {
		if l.closeIdlest() {
			continue
		}
		select {
		case l.places <- struct{}{}:
			return l.wrap(conn), nil
		case <-time.After(idleRecheck):
		case <-l.closed:
			return nil, errors.Join(net.ErrClosed, conn.Close())
		}
	}
	return l.wrap(conn), nil
}

func (l *boundListener) tryAcquire() bool {
	select {
	case l.places <- struct{}{}:
		return true
	default:
		return false
	}
}

func (l *boundListener) wrap(conn net.Conn) net.Conn {
	return &boundConn{Conn: conn, listener: l, leave: sync.OnceFunc(func() { <-l.places })}
}

// closeIdlest closes the connection that has been idle longest, if that is at least minIdle, and reports whether it did.
func (l *boundListener) closeIdlest() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	first := l.idle.Front()
	if first == nil || time.Since(first.Value.(*boundConn).idleSince) < minIdle {
		return false
	}
	c := l.idle.Remove(first).(*boundConn)
	c.idle = nil
	_ = c.Close() // it fails only if the server has just closed it
	return true
}

func (l *boundListener) Close() error {
	l.close.Do(func() { close(l.closed) })
	return l.Listener.Close()
}

// trackIdle is the http.Server.ConnState hook that tells a boundListener which of its connections have no request. One whose
// headers are incomplete has none yet.
func trackIdle(conn net.Conn, state http.ConnState) {
	c, ok := conn.(*boundConn)
	if !ok {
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

// boundConn frees its slot when it is closed.
type boundConn struct {
	net.Conn
	listener *boundListener
	leave    func()
	// idle is its element of listener.idle, or nil. It and idleSince are guarded by listener.mu.
	idle      *list.Element
	idleSince time.Time
}

func (c *boundConn) Close() error {
	err := c.Conn.Close()
	c.leave()
	return err
}
