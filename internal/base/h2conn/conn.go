// Package h2conn reduces the system calls of unencrypted HTTP/2, for a node's public port and for the Go client.
//
// net/http writes a message's headers and its body separately, and each write wakes the other side. Its server also makes two
// reads for each frame. With a wrapped connection, a small message takes one write and one read. The bytes never change, so any
// other protocol may use the connection too.
package h2conn

import (
	"bufio"
	"net"
	"sync"
	"time"
)

const (
	// maxHold is how long headers wait for a body that does not follow at once, which happens only in streams.
	maxHold = 100 * time.Millisecond
	// bufferBytes is the size of the read buffer, and the most that is joined into one write.
	bufferBytes = 4 << 10

	frameHeaderBytes = 9
	typeHeaders      = 0x1
	flagEndHeaders   = 0x4
)

// Wrap returns a connection that buffers reads, and joins a HEADERS frame with the next write. Only one goroutine may read at a time.
func Wrap(c net.Conn) net.Conn {
	return &conn{Conn: c, in: bufio.NewReaderSize(c, bufferBytes)}
}

type conn struct {
	net.Conn
	in *bufio.Reader

	mu sync.Mutex
	// pending has been reported as written, but is not sent yet.
	pending []byte
	timer   *time.Timer
}

// NetConn returns the underlying connection, as that of tls.Conn does.
func (c *conn) NetConn() net.Conn { return c.Conn }

func (c *conn) Read(p []byte) (int, error) { return c.in.Read(p) }

func (c *conn) Write(p []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	fits := len(c.pending)+len(p) <= bufferBytes
	switch {
	case len(c.pending) == 0 && fits && announcesBody(p):
		c.hold(p)
		return len(p), nil
	case len(c.pending) == 0:
		return c.Conn.Write(p)
	case fits:
		return c.flush(p)
	}
	if _, err := c.flush(nil); err != nil {
		return 0, err
	}
	return c.Conn.Write(p)
}

// announcesBody reports whether p is exactly one HEADERS frame that does not end its stream.
func announcesBody(p []byte) bool {
	return len(p) > frameHeaderBytes && p[3] == typeHeaders && p[4] == flagEndHeaders &&
		int(p[0])<<16|int(p[1])<<8|int(p[2]) == len(p)-frameHeaderBytes
}

func (c *conn) hold(p []byte) {
	c.pending = append(c.pending, p...)
	if c.timer == nil {
		c.timer = time.AfterFunc(maxHold, c.expire)
	} else {
		c.timer.Reset(maxHold)
	}
}

func (c *conn) expire() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.pending) > 0 {
		_, _ = c.flush(nil) // the next Write tries again and reports the error
	}
}

// flush sends the pending bytes and p in one write, and returns how much of p was sent. Pending bytes that were not sent stay
// pending, because a caller may continue after a timeout.
func (c *conn) flush(p []byte) (int, error) {
	c.timer.Stop()
	before, joined := len(c.pending), append(c.pending, p...)
	n, err := c.Conn.Write(joined)
	c.pending = append(joined[:0], joined[min(n, before):before]...)
	return max(0, n-before), err
}
