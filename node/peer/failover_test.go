package peer

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"testing"
)

func TestNodesConnectOnlyAfterTheSameFailover(t *testing.T) {
	secret, first := Secret{value: []byte("a secret that all these nodes share")}, Failover{"cluster", 2, "first"}
	after := func(f Failover) (*Credentials, chan Failover) {
		seen := make(chan Failover, 2)
		c, err := NewCredentials(secret, "store", f, func(theirs Failover, _ bool) { seen <- theirs })
		if err != nil {
			t.Fatal(err)
		}
		return c, seen
	}
	server, serverSaw := after(first)
	m := runMux(t, MuxConfig{TLS: server}, map[string]func(net.Conn){ProtoBulk: func(conn net.Conn) { _, _ = io.Copy(conn, conn) }})
	same, _ := after(first)
	conn, err := same.DialBulk(t.Context(), m.addr)
	if err != nil {
		t.Fatal(err)
	}
	echoed(t, conn)
	conn.Close()

	for _, f := range []Failover{{}, {"cluster", 2, "rival"}, {"cluster", 3, "later"}} {
		client, clientSaw := after(f)
		if _, err := client.DialBulk(t.Context(), m.addr); err == nil || <-clientSaw != first {
			t.Fatalf("after %v, the client has not noticed the server's failover: %v", f, err)
		}
		// etcd's clients present the certificate, but make no check of their own.
		config := client.clientConfig(protoHTTP1)
		config.VerifyConnection = nil
		conn, err := tls.Dial("tcp", m.addr, config)
		if err != nil {
			t.Fatal(err)
		}
		if saw := <-serverSaw; saw != f {
			t.Errorf("the server saw %v, want %v", saw, f)
		}
		if _, err = conn.Read(make([]byte, 1)); err == nil || errors.Is(err, io.EOF) {
			t.Errorf("after %v, the server has not refused the connection: %v", f, err)
		}
		conn.Close()
	}
}
