package httpserver

import (
	"io"
	"net"
)

// tlsFirstByte is the first byte of every TLS connection: the type of a handshake record. No HTTP request begins with it.
const tlsFirstByte = 0x16

// SniffTLS waits for the first byte of conn and reports whether it begins a TLS handshake. The returned connection replays it.
func SniffTLS(conn net.Conn) (rewound net.Conn, isTLS bool, err error) {
	first := make([]byte, 1)
	if _, err := io.ReadFull(conn, first); err != nil {
		return nil, false, err
	}
	return Rewind(conn, first), first[0] == tlsFirstByte, nil
}

// Rewind returns a connection that yields consumed again, and then the rest of conn. Only one goroutine may read at a time.
func Rewind(conn net.Conn, consumed []byte) net.Conn {
	return &rewoundConn{Conn: conn, unread: consumed}
}

type rewoundConn struct {
	net.Conn
	unread []byte
}

func (c *rewoundConn) Read(p []byte) (int, error) {
	if len(c.unread) == 0 {
		return c.Conn.Read(p)
	}
	n := copy(p, c.unread)
	if c.unread = c.unread[n:]; len(c.unread) == 0 {
		c.unread = nil // frees the buffer
	}
	return n, nil
}

// NetConn returns the underlying connection, as that of tls.Conn does.
func (c *rewoundConn) NetConn() net.Conn { return c.Conn }
