package integration

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
)

// network stands between the nodes of a fleet: what one sends to another goes through it, and it can delay or lose any direction of
// any pair. What is lost stays in the connection, as with real ones, and arrives when the direction is healed. Callers of the
// nodes do not go through it.
type network struct {
	f         *fleet
	listeners []net.Listener
	group     errgroup.Group
	ctx       context.Context

	mu sync.Mutex
	// cut has the directions that lose everything: from, to. The channel is closed when it is healed.
	cut map[[2]int]chan struct{}
	// delays has the latency of directions.
	delays map[[2]int]time.Duration

	// looking guards senders, the nodes by the addresses that they had connections from at lookedAt.
	looking  sync.Mutex
	senders  map[string]int
	lookedAt time.Time
}

// proxyHost is where the nodes reach each other, at the ports they listen at on another address of this machine.
const proxyHost = "127.0.0.2"

// newNetwork prepares a fleet whose nodes reach each other through a network; nothing is started.
func newNetwork(t *testing.T, args ...string) *network {
	t.Helper()
	n := interpose(newFleet(t, 3))
	n.f.peers = n.peerList(n.f.nodes)
	for _, s := range n.f.nodes {
		s.args = append([]string{"--name", n.f.name(s), "--peers", n.f.peers, "--cluster-secret-file", n.f.secret}, args...)
	}
	return n
}

// addr returns the address at which the other nodes reach s.
func (n *network) addr(s *server) string {
	return n.listeners[slices.Index(n.f.nodes, s)].Addr().String()
}

// peerList returns the value of --peers for the nodes.
func (n *network) peerList(nodes []*server) string {
	var peers []string
	for _, s := range nodes {
		peers = append(peers, n.f.name(s)+"="+n.addr(s))
	}
	return strings.Join(peers, ",")
}

// interpose starts a proxy for each node of f. The caller gives the nodes their addresses.
func interpose(f *fleet) *network {
	t := f.t
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	n := &network{f: f, ctx: ctx, cut: map[[2]int]chan struct{}{}, delays: map[[2]int]time.Duration{}}
	for _, s := range f.nodes {
		_, port, err := net.SplitHostPort(s.addr)
		if err != nil {
			t.Fatal(err)
		}
		l, err := net.Listen("tcp", net.JoinHostPort(proxyHost, port))
		if err != nil {
			t.Fatal(err)
		}
		n.listeners = append(n.listeners, l)
	}
	for i := range f.nodes {
		n.group.Go(func() error { return n.accept(i) })
	}
	t.Cleanup(func() {
		cancel()
		for _, l := range n.listeners {
			_ = l.Close()
		}
		if err := n.group.Wait(); err != nil {
			t.Error(err)
		}
	})
	return n
}

// accept takes the connections to node i until the listener is closed.
func (n *network) accept(i int) error {
	for {
		conn, err := n.listeners[i].Accept()
		if n.ctx.Err() != nil {
			return nil
		}
		if err != nil {
			return fmt.Errorf("accept for n%d: %w", i+1, err)
		}
		n.group.Go(func() error {
			n.join(conn, i)
			return nil
		})
	}
}

// join connects one end to node to, both ways, until one of them closes it.
func (n *network) join(conn net.Conn, to int) {
	defer conn.Close()
	// On a busy machine, finding the sender can outlast a handshake's timeout. So traffic waits for it only while something is cut.
	from := sync.OnceValue(func() int { return n.sender(conn) })
	var isKnown atomic.Bool
	n.group.Go(func() error {
		from()
		isKnown.Store(true)
		return nil
	})
	target, err := (&net.Dialer{}).DialContext(n.ctx, "tcp", n.f.nodes[to].addr)
	if err != nil {
		return // the other end sees it close
	}
	defer target.Close()
	end, cancel := context.WithCancel(n.ctx)
	defer cancel()
	stop := context.AfterFunc(end, func() {
		_ = conn.Close()
		_ = target.Close()
	})
	defer stop()
	var ways sync.WaitGroup
	carry := func(dst io.Writer, src io.Reader, direction func() [2]int) {
		inFlight := make(chan packet, 256)
		ways.Go(func() { n.transmit(end, inFlight, src, direction, isKnown.Load) })
		ways.Go(func() { deliverPackets(dst, inFlight, cancel) })
	}
	carry(target, conn, func() [2]int { return [2]int{from(), to} })
	carry(conn, target, func() [2]int { return [2]int{to, from()} })
	ways.Wait()
}

// packet is data on its way, and the time at which it arrives.
type packet struct {
	data []byte
	due  time.Time
}

// deliverPackets writes each packet when it is due. It calls hangUp after a failure and at the end.
func deliverPackets(dst io.Writer, inFlight <-chan packet, hangUp func()) {
	defer hangUp()
	for p := range inFlight {
		sleepUntil(p.due)
		if _, err := dst.Write(p.data); err != nil {
			hangUp()
		}
	}
}

// transmit passes on what it reads from src, as long as the direction is whole. It adds the latency once the direction is known.
func (n *network) transmit(ctx context.Context, inFlight chan<- packet, src io.Reader, direction func() [2]int, isKnown func() bool) {
	defer close(inFlight)
	buf := make([]byte, 32<<10)
	for {
		read, err := src.Read(buf)
		if n.hasCuts() && !n.await(ctx, direction()) {
			return
		}
		p := packet{data: bytes.Clone(buf[:read])}
		if isKnown() {
			p.due = time.Now().Add(n.latency(direction()))
		}
		if inFlight <- p; err != nil {
			return
		}
	}
}

func (n *network) latency(direction [2]int) time.Duration {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.delays[direction]
}

// delay sets the latency of a direction.
func (n *network) delay(from, to *server, by time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.delays[[2]int{slices.Index(n.f.nodes, from), slices.Index(n.f.nodes, to)}] = by
}

func (n *network) hasCuts() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return len(n.cut) > 0
}

// await returns when a direction is whole; false if ctx ended, or the sender was not found because it has closed the connection.
func (n *network) await(ctx context.Context, direction [2]int) bool {
	if slices.Contains(direction[:], -1) {
		return false
	}
	for {
		n.mu.Lock()
		healed, isCut := n.cut[direction]
		n.mu.Unlock()
		if !isCut {
			return ctx.Err() == nil
		}
		select {
		case <-healed:
		case <-ctx.Done():
			return false
		}
	}
}

// lose cuts a direction.
func (n *network) lose(from, to *server) {
	n.mu.Lock()
	defer n.mu.Unlock()
	way := [2]int{slices.Index(n.f.nodes, from), slices.Index(n.f.nodes, to)}
	if n.cut[way] == nil {
		n.cut[way] = make(chan struct{})
	}
}

// heal ends all cuts.
func (n *network) heal() {
	n.mu.Lock()
	defer n.mu.Unlock()
	for way, healed := range n.cut {
		close(healed)
		delete(n.cut, way)
	}
}

// sender is the node whose process has the other end of conn, -1 if none has. All who wait share one look: it goes through all sockets of
// the machine, and with one for each a busy machine falls behind nodes that give up and dial again.
func (n *network) sender(conn net.Conn) int {
	came := time.Now()
	n.looking.Lock()
	defer n.looking.Unlock()
	if n.lookedAt.Before(came) {
		n.lookedAt = time.Now()
		n.senders = n.look()
	}
	if from, ok := n.senders[tableAddr(conn.RemoteAddr())+tableAddr(conn.LocalAddr())]; ok {
		return from
	}
	return -1
}

// look finds the nodes' sockets in the kernel's table, by both their ends.
func (n *network) look() map[string]int {
	owners, senders := map[string]int{}, map[string]int{}
	for i, s := range n.f.nodes {
		files, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", s.pid.Load())) // fails for a bad pattern only
		for _, name := range files {
			if link, err := os.Readlink(name); err == nil {
				owners[link] = i
			}
		}
	}
	table, err := os.ReadFile("/proc/net/tcp")
	if err != nil {
		n.f.t.Error(err)
	}
	for line := range strings.Lines(string(table)) {
		if fields := strings.Fields(line); len(fields) >= 10 {
			if i, ok := owners["socket:["+fields[9]+"]"]; ok {
				senders[fields[1]+fields[2]] = i
			}
		}
	}
	return senders
}

// tableAddr is an IPv4 address as that table has it on little-endian machines.
func tableAddr(addr net.Addr) string {
	tcp := addr.(*net.TCPAddr)
	ip := slices.Clone([]byte(tcp.IP.To4()))
	slices.Reverse(ip)
	return fmt.Sprintf("%X:%04X", ip, tcp.Port)
}
