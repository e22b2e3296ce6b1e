package peer

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/internal/testutil/testwait"
)

// meshNode is a Mesh and a Mux on a real port. Its bulk connections echo, and it cannot dial the addresses in blocked.
type meshNode struct {
	*Mesh
	addr    string
	blocked sync.Map
}

func startMeshNode(t *testing.T, store string) *meshNode {
	n := &meshNode{Mesh: NewMesh(testCredentials(t, "one", store), slog.New(slog.DiscardHandler))}
	n.dialTCP = func(ctx context.Context, addr string) (net.Conn, error) {
		if _, cut := n.blocked.Load(addr); cut {
			return nil, errors.New("no route to host")
		}
		return dialTCP(ctx, addr)
	}
	mux := runMux(t, MuxConfig{TLS: n.creds}, map[string]func(net.Conn){
		ProtoRelay: n.Relay, ProtoBulk: func(conn net.Conn) { _, _ = io.Copy(conn, conn) },
	})
	serveHTTP(t, mux.Cluster(), store)
	n.addr = mux.addr
	var running sync.WaitGroup
	running.Go(func() { _ = n.Run(t.Context()) })
	t.Cleanup(running.Wait)
	return n
}

// echoFrom opens a bulk connection as soon as there is a path.
func (n *meshNode) echoFrom(t *testing.T, other *meshNode) (conn net.Conn) {
	t.Helper()
	testwait.Within(patience).Until(t, "a connection exists", func() bool {
		var err error
		conn, err = n.creds.DialBulk(t.Context(), other.addr)
		return err == nil
	})
	t.Cleanup(func() { abort(conn) })
	return conn
}

func echoes(conn net.Conn) bool {
	sent := strings.Repeat("x", 20_000)
	if writeText(conn, sent) != nil {
		return false
	}
	got, err := readText(conn)
	return err == nil && got == sent
}

func awaitEnd(conn net.Conn) error {
	_ = conn.SetReadDeadline(time.Now().Add(patience))
	_, err := conn.Read(make([]byte, 1))
	return err
}

func TestConnectionsCrossSeveralRelays(t *testing.T) {
	t.Parallel()
	a, b, c, d := startMeshNode(t, "a"), startMeshNode(t, "b"), startMeshNode(t, "c"), startMeshNode(t, "d")
	a.blocked.Store(c.addr, true)
	a.blocked.Store(d.addr, true)
	b.blocked.Store(d.addr, true)
	for _, pair := range [][2]*meshNode{{a, a}, {a, b}, {b, c}, {c, d}, {a, c}, {a, d}} {
		if !echoes(pair[0].echoFrom(t, pair[1])) {
			t.Fatalf("no echo from %s to %s", pair[1].creds.store, pair[0].creds.store)
		}
	}
	if got := a.Relays(d.addr); !slices.Equal(got, []string{b.addr, c.addr}) {
		t.Errorf("the relays are %v", got)
	}
}

func TestConnectionsFollowACutAndItsRepair(t *testing.T) {
	t.Parallel()
	a, b, relay := startMeshNode(t, "a"), startMeshNode(t, "b"), startMeshNode(t, "relay")
	a.echoFrom(t, relay)
	relay.echoFrom(t, b)
	direct := a.echoFrom(t, b)
	a.blocked.Store(b.addr, true)
	transfer := a.echoFrom(t, b)
	if err := awaitEnd(direct); !errors.Is(err, errRerouted) {
		t.Errorf("a read on the cut link ended with %v", err)
	}
	socket, err := a.Dial(t.Context(), b.addr)
	if err != nil {
		t.Fatal(err)
	}
	defer socket.Close()
	stream, err := a.creds.handshake(t.Context(), socket, b.addr, ProtoBulk)
	if err != nil {
		t.Fatal(err)
	}
	calls := a.creds.HTTPClient()
	post(t, calls, "https://"+b.addr, "")
	relayedPool := calls.Transport.(*callPool).current()

	a.blocked.Clear()
	if err := awaitEnd(stream); !errors.Is(err, errRerouted) || len(a.Relays(b.addr)) > 0 {
		t.Errorf("the relayed stream ended with %v, and the relays are %v", err, a.Relays(b.addr))
	}
	if !echoes(transfer) {
		t.Error("the repair interrupted a transfer")
	}
	if calls.Transport.(*callPool).current() == relayedPool {
		t.Error("new calls still use the relayed connection")
	}
}

func TestARelayRefuses(t *testing.T) {
	a, b, relay := startMeshNode(t, "a"), startMeshNode(t, "b"), startMeshNode(t, "relay")
	expect := func(m *Mesh, refusal string) {
		t.Helper()
		if _, err := m.dialPath(t.Context(), Path{relay.addr}, b.addr); err == nil || !strings.Contains(err.Error(), refusal) {
			t.Errorf("got %v, want %q", err, refusal)
		}
	}
	expect(a.Mesh, "not one of the relay's peers")
	relay.echoFrom(t, b)
	expect(NewMesh(testCredentials(t, "two", "stranger"), nil), "certificate")
	expect(relay.Mesh, "its own relay")

	relay = startMeshNode(t, "busy")
	relay.echoFrom(t, b)
	relay.tunnels.Store(maxTunnels - 1)
	last, err := a.dialPath(t.Context(), Path{relay.addr}, b.addr)
	if err != nil {
		t.Fatal(err)
	}
	defer abort(last)
	expect(a.Mesh, "already carries 1024")
}
