package peer

import (
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"sync"
	"time"
)

// On a ProtoRelay connection the dialer sends an address. The relay connects to it, and responds with an error message that is empty
// on success. Each text follows its length as a big endian u16. From then on the relay copies bytes in both directions. They are
// the TLS session between the two ends, which it cannot read.

// dialPath connects to addr through the relays of path.
func (m *Mesh) dialPath(ctx context.Context, path Path, addr string) (net.Conn, error) {
	hops := append(slices.Clone(path), addr)
	socket, err := m.dialTCP(ctx, hops[0])
	if err != nil || len(path) == 0 {
		return socket, err
	}
	stop := context.AfterFunc(ctx, func() { abort(socket) })
	conn := socket
	for i, relay := range path {
		if conn, err = m.extend(ctx, conn, relay, hops[i+1]); err != nil {
			break
		}
	}
	if !stop() {
		err = ctx.Err()
	}
	if err != nil {
		abort(socket)
		return nil, fmt.Errorf("connect to %s through %v: %w", addr, path, err)
	}
	return conn, nil
}

// extend turns a connection to relay into one to next.
func (m *Mesh) extend(ctx context.Context, conn net.Conn, relay, next string) (net.Conn, error) {
	secured, err := m.creds.handshake(ctx, conn, relay, ProtoRelay)
	if err != nil {
		return nil, err
	}
	if StoreOf(secured.ConnectionState()) == m.creds.store { // A starting node probes its own address too.
		return nil, errors.New("a node cannot be its own relay")
	}
	if err := writeText(secured, next); err != nil {
		return nil, err
	}
	refusal, err := readText(secured)
	if err == nil && refusal != "" {
		err = errors.New(refusal)
	}
	return secured, err
}

// StoreOf returns the store at the other end of a connection between nodes.
func StoreOf(state tls.ConnectionState) string { return state.PeerCertificates[0].Subject.CommonName }

// Relay serves conn, a ProtoRelay connection, and blocks until either side ends. The Mux calls it.
func (m *Mesh) Relay(conn net.Conn) {
	tunnels := m.tunnels.Add(1)
	defer m.tunnels.Add(-1)
	if conn.SetDeadline(time.Now().Add(helloTimeout)) != nil {
		return
	}
	addr, err := readText(conn)
	if err != nil {
		return
	}
	target, err := m.dialTarget(addr, tunnels)
	if err != nil {
		_ = writeText(conn, err.Error()) // The connection is closed either way.
		return
	}
	closeBoth := func() { abort(conn); abort(target) }
	defer closeBoth()
	defer context.AfterFunc(m.running, closeBoth)()
	if writeText(conn, "") != nil || conn.SetDeadline(time.Time{}) != nil {
		return
	}
	pipe := func(dst, src net.Conn) {
		_, _ = io.Copy(dst, src) // Both ends see any failure as the end of their connection.
		closeBoth()
	}
	var back sync.WaitGroup
	back.Go(func() { pipe(conn, target) })
	pipe(target, conn)
	back.Wait()
}

// dialTarget connects to addr for another node, but only if this node connects there itself.
func (m *Mesh) dialTarget(addr string, tunnels int64) (net.Conn, error) {
	m.mu.Lock()
	known := m.destinations[addr] != nil
	m.mu.Unlock()
	switch {
	case !known:
		return nil, errors.New("the address is not one of the relay's peers")
	case tunnels > maxTunnels:
		return nil, fmt.Errorf("the relay already carries %d connections", maxTunnels)
	}
	return m.dialTCP(m.running, addr)
}

func writeText(w io.Writer, text string) error {
	_, err := w.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(text))), text...))
	return err
}

func readText(r io.Reader) (string, error) {
	var length uint16
	if err := binary.Read(r, binary.BigEndian, &length); err != nil {
		return "", err
	}
	text := make([]byte, length)
	_, err := io.ReadFull(r, text)
	return string(text), err
}
