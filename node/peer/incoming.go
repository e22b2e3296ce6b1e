package peer

import (
	"bufio"
	"errors"
	"fmt"
	"net"
	"sync/atomic"
	"time"

	"github.com/carillon-scheduler/carillon/node/replica"
)

// incoming is a connection on which another store sends to this one.
type incoming struct {
	store string
	boot  uint64
	conn  net.Conn
	// superseded is set when the store has opened a newer connection. Records on this one are then stale.
	superseded atomic.Bool
}

// Serve reads records from conn, a ProtoFrames connection, and blocks until it ends. The Mux calls it.
func (t *Transport) Serve(conn net.Conn) {
	in, err := t.acceptHello(conn)
	if err == nil {
		err = t.receive(in)
		t.unregister(in)
	}
	if err != nil && !isClosedError(err) && !t.isEnded() {
		t.warnings.warn("connection from peer failed", "peer", conn.RemoteAddr().String(), "error", err)
	}
}

func (t *Transport) isEnded() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.ended
}

// acceptHello exchanges hellos and registers the connection. It replies before it rejects a hello, so that the dialer can
// report which store it has reached.
func (t *Transport) acceptHello(conn net.Conn) (*incoming, error) {
	if err := conn.SetDeadline(time.Now().Add(t.cfg.dialTimeout())); err != nil {
		return nil, err
	}
	theirs, err := readHello(conn)
	if err != nil {
		return nil, err
	}
	own := hello{store: t.cfg.Store, to: theirs.store, boot: t.cfg.Boot}
	if _, err := conn.Write(appendHello(nil, own)); err != nil {
		return nil, fmt.Errorf("write hello: %w", err)
	}
	switch {
	case theirs.to != t.cfg.Store:
		return nil, fmt.Errorf("store %s expected store %s at this address", theirs.store, theirs.to)
	case theirs.store == t.cfg.Store:
		return nil, errors.New("peer has the same store id as this node; check whether its data directory is a copy")
	}
	if err := conn.SetDeadline(time.Time{}); err != nil {
		return nil, err
	}
	return t.register(&incoming{store: theirs.store, boot: theirs.boot, conn: conn})
}

// register makes in the current connection from its store and closes the previous one.
func (t *Transport) register(in *incoming) (*incoming, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.ended {
		return nil, net.ErrClosed
	}
	l, before := t.links[in.store], t.incoming[in.store]
	if l != nil && in.boot < l.boot || before != nil && in.boot < before.boot {
		t.count.stale.Add(1)
		return nil, fmt.Errorf("store %s connected with outdated boot number %d", in.store, in.boot)
	}
	switch {
	case before != nil:
		before.superseded.Store(true)
		abort(before.conn)
	case l == nil && len(t.incoming) >= len(t.links)+maxUnknownStores:
		return nil, fmt.Errorf("store %s is not a known peer, and too many unknown stores are connected", in.store)
	}
	if l != nil && in.boot > l.boot {
		// The peer has restarted. Stop echoing the heartbeats of its previous boot and discard their clock samples.
		l.boot, l.peerSent, l.peerReceived, l.clocks = in.boot, 0, 0, roundTrips{}
	}
	if l != nil && l.conn == nil && before == nil {
		notify(l.redial) // The peer is back, or has found a path.
	}
	t.incoming[in.store] = in
	return in, nil
}

func (t *Transport) unregister(in *incoming) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.incoming[in.store] == in {
		delete(t.incoming, in.store)
	}
}

// receive reads and handles records until the connection ends.
func (t *Transport) receive(in *incoming) error {
	r := bufio.NewReaderSize(in.conn, readBuffer)
	var armed time.Time
	for {
		// Heartbeats arrive constantly, so extending the deadline once a second is enough.
		if now := time.Now(); now.Sub(armed) > time.Second {
			armed = now
			if err := in.conn.SetReadDeadline(now.Add(incomingTimeout)); err != nil {
				return err
			}
		}
		kind, payload, err := readRecord(r)
		if err != nil {
			return err
		}
		t.count.bytesReceived.Add(uint64(recordHeader + len(payload)))
		if in.superseded.Load() {
			t.count.stale.Add(1)
			return net.ErrClosed
		}
		if err := t.handleRecord(in, kind, payload); err != nil {
			return fmt.Errorf("from store %s: %w", in.store, err)
		}
	}
}

// handleRecord handles one record. An error means that the record is corrupt and the rest of the stream cannot be trusted.
func (t *Transport) handleRecord(in *incoming, kind byte, payload []byte) error {
	switch kind {
	case recordHeartbeat:
		b, err := decodeHeartbeat(payload)
		if err != nil {
			return err
		}
		t.onHeartbeat(in, b)
	case recordMessage:
		kind, rest, err := decodeMessage(payload)
		if err != nil {
			return err
		}
		t.cfg.OnMessage(in.store, kind, rest)
	case recordFrame:
		f, err := replica.DecodeFrame(payload)
		if err != nil {
			return err
		}
		t.count.framesReceived.Add(1)
		switch {
		case f.From != in.store || f.To != t.cfg.Store || f.Boot > in.boot:
			t.count.misdirected.Add(1)
		case f.Boot < in.boot:
			t.count.stale.Add(1)
		default:
			t.cfg.OnFrame(f)
		}
	}
	return nil
}

// onHeartbeat passes a heartbeat to the failure detector and the clock offset estimator, and notes which of this node's
// heartbeats it acknowledges.
func (t *Transport) onHeartbeat(in *incoming, b heartbeat) {
	h := t.cfg.Health()
	t.mu.Lock()
	defer t.mu.Unlock()
	l := t.links[in.store]
	if l == nil || t.incoming[in.store] != in || b.boot != in.boot {
		return
	}
	now := t.elapsed()
	echoAge := time.Duration(0)
	if b.echoBoot == t.cfg.Boot {
		echoAge = b.echoAge
	}
	t.detector.onHeartbeat(in.store, b.boot, b.loopAge, b.syncAge, echoAge, t.cfg.Now())
	t.detector.ownDelay = h.Delay
	l.peerSent, l.peerReceived = b.sent, now
	l.delay, l.demoted = b.delay, b.demoted
	l.clocks.add(b, t.cfg.Boot, now, h)
	if sent := t.start.Add(b.echoSent); b.echoBoot == t.cfg.Boot && b.echoSent > 0 && b.echoSent <= now && sent.After(l.lastAcked) {
		l.lastAcked, l.ackArrived = sent, t.cfg.Now()
	}
}
