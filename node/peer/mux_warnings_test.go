package peer

import (
	"crypto/tls"
	"log/slog"
	"net"
	"strings"
	"testing"
	"time"
)

// handshakeWarning returns what a Mux logs about a node that connects with config. stall is called when that node has received the
// Mux's certificate, and before it responds.
func handshakeWarning(t *testing.T, config *tls.Config, stall func(client, server net.Conn)) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	client, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	server, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	var log strings.Builder
	m, err := NewMux(MuxConfig{Listener: l, Logger: slog.New(slog.NewTextHandler(&log, nil)), pendingTimeout: patience})
	if err != nil {
		t.Fatal(err)
	}
	m.cfg.TLS = testCredentials(t, "one", "a")
	m.tls = m.cfg.TLS.serverConfig(protoHTTP1)
	identified := make(chan struct{})
	go func() {
		defer close(identified)
		_, _, _ = m.identify(t.Context(), server)
	}()
	config.VerifyConnection = func(tls.ConnectionState) error {
		stall(client, server)
		<-identified
		return nil
	}
	_ = tls.Client(client, config).Handshake()
	<-identified
	return log.String()
}

func TestOnlyARejectedHandshakeBlamesTheSecret(t *testing.T) {
	for name, c := range map[string]struct {
		secret string
		stall  func(client, server net.Conn)
		want   string
	}{
		"timeout":      {"one", func(_, server net.Conn) { _ = server.SetDeadline(time.Now()) }, "unreachable"},
		"disconnect":   {"one", func(client, _ net.Conn) { _ = client.Close() }, "unreachable"},
		"other secret": {"two", nil, "the same cluster secret"},
	} {
		if got := handshakeWarning(t, testCredentials(t, c.secret, "b").clientConfig(protoHTTP1), c.stall); !strings.Contains(got, c.want) {
			t.Errorf("%s: the log has %q, want %q", name, got, c.want)
		}
	}
}
