package integration

import (
	"bytes"
	"context"
	byteorder "encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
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
	"golang.org/x/sys/unix"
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

	// looking guards senders, the nodes by the sockets that they had at lookedAt.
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

// sender is the node whose process has the other end of conn, -1 if none has. All who wait share one scan of the nodes' files.
func (n *network) sender(conn net.Conn) int {
	inode, err := peerInode(conn)
	if err != nil && !errors.Is(err, unix.ENOENT) {
		n.f.t.Errorf("find the sender of a connection: %v", err)
	}
	if inode == 0 {
		return -1
	}
	came := time.Now()
	n.looking.Lock()
	defer n.looking.Unlock()
	socket := fmt.Sprintf("socket:[%d]", inode)
	if _, ok := n.senders[socket]; !ok && n.lookedAt.Before(came) {
		n.lookedAt = time.Now()
		n.senders = n.look()
	}
	if from, ok := n.senders[socket]; ok {
		return from
	}
	return -1
}

// look returns the nodes by the names of their open files.
func (n *network) look() map[string]int {
	owners := map[string]int{}
	for i, s := range n.f.nodes {
		files, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", s.pid.Load())) // fails for a bad pattern only
		for _, name := range files {
			if link, err := os.Readlink(name); err == nil {
				owners[link] = i
			}
		}
	}
	return owners
}

// peerInode asks the kernel for the socket at the other end of a loopback connection; see sock_diag(7). It returns 0 if that is closed.
// Reading /proc/net/tcp instead takes so long on a busy machine that handshakes time out, which causes yet more connections.
func peerInode(conn net.Conn) (uint32, error) {
	const headerBytes, requestBytes, inodeOffset = unix.SizeofNlMsghdr, 56, 68
	from, to, native := conn.RemoteAddr().(*net.TCPAddr), conn.LocalAddr().(*net.TCPAddr), byteorder.NativeEndian
	message := make([]byte, headerBytes+requestBytes)
	native.PutUint32(message, uint32(len(message)))
	native.PutUint16(message[4:], unix.SOCK_DIAG_BY_FAMILY)
	native.PutUint16(message[6:], unix.NLM_F_REQUEST)
	request := message[headerBytes:] // struct inet_diag_req_v2
	request[0], request[1] = unix.AF_INET, unix.IPPROTO_TCP
	native.PutUint32(request[4:], math.MaxUint32) // any state
	byteorder.BigEndian.PutUint16(request[8:], uint16(from.Port))
	byteorder.BigEndian.PutUint16(request[10:], uint16(to.Port))
	copy(request[12:], from.IP.To4())
	copy(request[28:], to.IP.To4())
	native.PutUint64(request[48:], math.MaxUint64) // no cookie

	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, unix.NETLINK_SOCK_DIAG)
	if err != nil {
		return 0, err
	}
	defer unix.Close(fd)
	if _, err := unix.Write(fd, message); err != nil {
		return 0, err
	}
	response := make([]byte, 1024)
	if _, err := unix.Read(fd, response); err != nil {
		return 0, err
	}
	if native.Uint16(response[4:]) == unix.NLMSG_ERROR {
		return 0, unix.Errno(-int32(native.Uint32(response[headerBytes:])))
	}
	return native.Uint32(response[headerBytes+inodeOffset:]), nil
}
