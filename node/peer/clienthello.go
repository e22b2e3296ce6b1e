package peer

import (
	"bytes"
	"crypto/tls"
	"errors"
	"io"
	"net"

	"github.com/carillon-scheduler/carillon/internal/base/httpserver"
)

// maxClientHello bounds the bytes that are buffered to identify a TLS connection. Real clients send about 2 KiB.
const maxClientHello = 32 << 10

// peekClientHello reads the first TLS message of conn without responding, and returns the server name in it. The returned connection
// replays the message. The name is not authenticated, so it only selects which handshake the client must pass.
func peekClientHello(conn net.Conn) (_ net.Conn, serverName string, _ error) {
	var consumed bytes.Buffer
	errParsed := errors.New("the hello was parsed")
	// crypto/tls exports no parser, so this starts a handshake and abandons it before any cryptography.
	err := tls.Server(
		readOnlyConn{Conn: conn, reader: io.TeeReader(io.LimitReader(conn, maxClientHello), &consumed)},
		&tls.Config{GetConfigForClient: func(info *tls.ClientHelloInfo) (*tls.Config, error) {
			serverName = info.ServerName
			return nil, errParsed
		}},
	).Handshake()
	if !errors.Is(err, errParsed) {
		return nil, "", err
	}
	return httpserver.Rewind(conn, consumed.Bytes()), serverName, nil
}

// readOnlyConn reads from reader and refuses writes.
type readOnlyConn struct {
	net.Conn
	reader io.Reader
}

func (c readOnlyConn) Read(p []byte) (int, error) { return c.reader.Read(p) }
func (c readOnlyConn) Write([]byte) (int, error)  { return 0, io.ErrClosedPipe }
