package peer

import (
	"bytes"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"slices"

	"github.com/carillon-scheduler/carillon/internal/base/httpserver"
)

// maxClientHello bounds the bytes that are buffered to identify a TLS connection. Real clients send about 2 KiB.
const maxClientHello = 32 << 10

// clientHello is the part of a TLS client's first message that decides where its connection goes. It is not authenticated, so it
// only selects which handshake the client must pass.
type clientHello struct {
	serverName string
	protos     []string
}

// namesNode reports whether the client asked for a node's certificate.
func (h clientHello) namesNode() bool { return h.serverName == ServerName }

// mayBeEarlierNode reports whether the client may be the etcd client of an earlier release. That one sends the host's name instead
// of ServerName, and so looks like any other gRPC client.
func (h clientHello) mayBeEarlierNode() bool { return slices.Equal(h.protos, []string{protoHTTP2}) }

// peekClientHello reads the first TLS message of conn without responding. The returned connection replays it.
func peekClientHello(conn net.Conn) (net.Conn, clientHello, error) {
	var consumed bytes.Buffer
	var hello clientHello
	errParsed := errors.New("the hello was parsed")
	// crypto/tls exports no parser, so this starts a handshake and abandons it before any cryptography.
	err := tls.Server(
		readOnlyConn{Conn: conn, reader: io.TeeReader(io.LimitReader(conn, maxClientHello), &consumed)},
		&tls.Config{GetConfigForClient: func(info *tls.ClientHelloInfo) (*tls.Config, error) {
			hello = clientHello{serverName: info.ServerName, protos: info.SupportedProtos}
			return nil, errParsed
		}},
	).Handshake()
	if !errors.Is(err, errParsed) {
		return nil, clientHello{}, err
	}
	return httpserver.Rewind(conn, consumed.Bytes()), hello, nil
}

// readOnlyConn reads from reader and refuses writes.
type readOnlyConn struct {
	net.Conn
	reader io.Reader
}

func (c readOnlyConn) Read(p []byte) (int, error) { return c.reader.Read(p) }
func (c readOnlyConn) Write([]byte) (int, error)  { return 0, io.ErrClosedPipe }
