package peer

import (
	"bytes"
	"crypto/tls"
	"io"
	"net"
	"slices"
	"strings"
	"testing"
)

// recordingConn records what is written to it, and has nothing to read.
type recordingConn struct {
	net.Conn
	written bytes.Buffer
}

func (c *recordingConn) Read([]byte) (int, error)    { return 0, io.EOF }
func (c *recordingConn) Write(p []byte) (int, error) { return c.written.Write(p) }

func helloBytes(protos ...string) []byte {
	var conn recordingConn
	_ = tls.Client(&conn, &tls.Config{ServerName: ServerName, NextProtos: protos}).Handshake() // it fails for lack of a response
	return conn.written.Bytes()
}

func TestClientHelloIsReplayedUpToItsLimit(t *testing.T) {
	padding := slices.Repeat([]string{strings.Repeat("x", 199)}, 140)
	for len(helloBytes(padding...)) < maxClientHello-200 {
		padding = append(padding, strings.Repeat("x", 99))
	}
	missing := maxClientHello - len(helloBytes(padding...)) - 1
	for extra, fits := range []bool{true, false} {
		sent := helloBytes(append(padding, strings.Repeat("x", missing+extra))...)
		conn, serverName, err := peekClientHello(readOnlyConn{reader: bytes.NewReader(sent)})
		if len(sent) != maxClientHello+extra || (err == nil) != fits {
			t.Fatalf("%d bytes: %v", len(sent), err)
		}
		if !fits {
			continue
		}
		if replayed, _ := io.ReadAll(conn); serverName != ServerName || !bytes.Equal(replayed, sent) {
			t.Errorf("server name %q, %d of %d bytes replayed", serverName, len(replayed), len(sent))
		}
	}
}
