package peer

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"time"

	"github.com/carillon-scheduler/carillon/node/replica"
	"golang.org/x/sync/errgroup"
)

// link is the outgoing connection to one peer, with its send queue and heartbeat state. Its run method has a goroutine of
// its own and reconnects whenever the connection fails.
type link struct {
	t     *Transport
	store string
	box   *outbox
	// heartbeatDue is signaled when a heartbeat should be sent.
	heartbeatDue chan struct{}
	// ctx ends when the peer is removed or the transport stops.
	ctx    context.Context
	cancel context.CancelFunc
	// redial cuts the backoff short, when the address changes or the peer connects to this node.
	redial chan struct{}

	// The rest is guarded by the transport's mu.
	addr string
	// conn is the current connection, or nil, and connected is when it was established. cause is why this node closed it,
	// if it did.
	conn      net.Conn
	connected time.Time
	cause     error
	// lastAcked is the send time of the latest heartbeat that the peer has echoed, and ackArrived is when that echo arrived.
	lastAcked, ackArrived time.Time
	// problem is the error of the last connection or connection attempt.
	problem string
	// boot is the peer's highest known boot number. peerSent is the sent field of its last heartbeat, which arrived at
	// peerReceived on the clock of Transport.elapsed.
	boot                   uint64
	peerSent, peerReceived time.Duration
	clocks                 roundTrips
	// delay and demoted are from the peer's last heartbeat.
	delay   time.Duration
	demoted bool
}

func newLink(t *Transport, store, addr string) *link {
	l := &link{
		t: t, store: store, addr: addr, box: newOutbox(), heartbeatDue: make(chan struct{}, 1), redial: make(chan struct{}, 1),
	}
	// The link has its own context because SetPeers can end it as well as Run.
	l.ctx, l.cancel = context.WithCancel(context.Background())
	return l
}

var errMoved = errors.New("peer address changed")

// move changes the peer's address. The caller must hold the transport's mu.
func (l *link) move(addr string) {
	if l.addr == addr {
		return
	}
	l.addr = addr
	notify(l.redial)
	l.abort(errMoved)
}

// abort closes the current connection, if any, so that run reconnects. The caller must hold the transport's mu.
func (l *link) abort(cause error) {
	if l.conn != nil && l.cause == nil {
		l.cause = cause
		abort(l.conn)
	}
}

// run maintains a connection until the link is cancelled. The send queue is discarded after every failure.
func (l *link) run() {
	defer l.cancel()
	logger := l.t.cfg.Logger.With("store", l.store)
	var warned time.Time
	wait := redialMin
	for l.ctx.Err() == nil {
		conn, addr, err := l.connect()
		if err == nil {
			logger.Info("connected to peer", "addr", addr)
			warned = time.Time{}
			began := l.t.cfg.Now()
			err = l.use(conn, addr)
			if l.t.cfg.Now().Sub(began) > wait { // keep backing off if the peer rejected it at once
				wait = redialMin
			}
		}
		if l.ctx.Err() != nil {
			break
		}
		l.fail(err)
		if now := l.t.cfg.Now(); warned.IsZero() || now.Sub(warned) >= redialWarningInterval {
			warned = now
			logger.Warn("no connection to peer", "addr", addr, "error", err)
		}
		select {
		case <-l.ctx.Done():
		case <-l.redial:
			wait = redialMin
		case <-time.After(wait/2 + rand.N(wait/2)):
			wait = min(2*wait, redialMax)
		}
	}
	l.box.discard()
}

func (l *link) fail(err error) {
	l.t.mu.Lock()
	l.problem = err.Error()
	l.t.mu.Unlock()
	l.box.discard()
}

// connect dials the peer and verifies that the expected store responds.
func (l *link) connect() (conn net.Conn, addr string, err error) {
	l.t.mu.Lock()
	addr = l.addr
	l.t.mu.Unlock()
	ctx, cancel := context.WithTimeout(l.ctx, l.t.cfg.TLS.network.scale(addr, l.t.cfg.dialTimeout()))
	defer cancel()
	dialed, err := l.t.cfg.dial(ctx, addr)
	if err != nil {
		return nil, addr, fmt.Errorf("dial: %w", err)
	}
	stop := context.AfterFunc(ctx, func() { abort(dialed) }) // it may run after the return
	err = l.sendHello(dialed)
	if !stop() && err == nil {
		err = ctx.Err()
	}
	if err != nil {
		abort(dialed)
		return nil, addr, err
	}
	return dialed, addr, nil
}

func (l *link) sendHello(conn net.Conn) error {
	own := hello{store: l.t.cfg.Store, to: l.store, boot: l.t.cfg.Boot}
	if _, err := conn.Write(appendHello(nil, own)); err != nil {
		return fmt.Errorf("write hello: %w", err)
	}
	theirs, err := readHello(conn)
	if err != nil {
		return err
	}
	if theirs.store != l.store {
		return fmt.Errorf("a different store is listening at this address: %s", theirs.store)
	}
	return nil
}

// use sends queued items and heartbeats on conn, which was dialed at addr, until the connection fails or is aborted or the
// link is cancelled.
func (l *link) use(conn net.Conn, addr string) error {
	l.t.mu.Lock()
	l.conn, l.connected, l.cause, l.problem = conn, l.t.cfg.Now(), nil, ""
	if l.addr != addr { // the address changed during the dial
		l.abort(errMoved)
	}
	l.t.mu.Unlock()
	notify(l.heartbeatDue) // let the peer know at once that this node is alive

	g, ctx := errgroup.WithContext(l.ctx)
	stop := context.AfterFunc(ctx, func() { abort(conn) })
	defer stop()
	g.Go(func() error { return l.write(ctx, conn) })
	g.Go(func() error { return watch(conn) })
	err := g.Wait()

	l.t.mu.Lock()
	defer l.t.mu.Unlock()
	cause := l.cause
	l.conn, l.cause = nil, nil
	if cause != nil {
		return cause
	}
	return err
}

// watch blocks until the connection ends. The receiver must not send anything after its hello.
func watch(conn net.Conn) error {
	var one [1]byte
	if _, err := conn.Read(one[:]); err != nil {
		return fmt.Errorf("watch connection: %w", noEOF(err))
	}
	return errors.New("watch connection: peer sent unexpected data")
}

// write is the send loop. Each iteration writes a heartbeat if one is due, followed by all queued items.
func (l *link) write(ctx context.Context, conn net.Conn) error {
	out := &writer{l: l, conn: conn, buf: make([]byte, 0, 2*writeBatchBytes)}
	var items []item
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-l.heartbeatDue:
			out.heartbeat()
		case <-l.box.wake:
		}
		items = l.box.take(items)
		out.announce() // after take, so that it is at least as new as the frames
		for n, i := range items {
			if err := out.add(i); err != nil {
				l.box.drop(len(items) - n)
				return err
			}
		}
		if err := out.flush(); err != nil {
			return err
		}
	}
}

// writer collects records and writes them together.
type writer struct {
	l      *link
	conn   net.Conn
	buf    []byte
	frames uint64
	// announced is the last announcement sent on this connection, and scratch a buffer for the next one.
	announced, scratch []byte
}

// announce adds the node's announcement if it has changed.
func (w *writer) announce() {
	w.scratch = w.l.t.cfg.Announce(w.scratch[:0], len(w.announced) == 0)
	if !bytes.Equal(w.scratch, w.announced) {
		w.buf = appendMessage(w.buf, KindAnnouncement, w.scratch)
		w.announced, w.scratch = w.scratch, w.announced
	}
}

func (w *writer) add(i item) error {
	if i.message {
		w.buf = appendMessage(w.buf, i.kind, i.payload)
		return w.flushIfFull()
	}
	for rest := i.frame; ; {
		var head replica.Frame
		head, rest = splitFrame(rest, frameSplit)
		buf, ok := appendFrame(w.buf, head)
		w.buf = buf
		if ok {
			w.frames++
		} else {
			w.l.box.drop(1)
			w.l.t.cfg.Logger.Error("raft message is too large to be sent", "store", w.l.store, "bytes", frameSize(head))
		}
		if err := w.flushIfFull(); err != nil || len(rest.Messages) == 0 {
			return err
		}
	}
}

// flushIfFull flushes a full buffer and then adds a heartbeat if one is due, so that a large batch does not delay it.
func (w *writer) flushIfFull() error {
	if len(w.buf) < writeBatchBytes {
		return nil
	}
	if err := w.flush(); err != nil {
		return err
	}
	select {
	case <-w.l.heartbeatDue:
		w.heartbeat()
	default:
	}
	return nil
}

func (w *writer) flush() error {
	if len(w.buf) == 0 {
		return nil
	}
	if err := w.conn.SetWriteDeadline(time.Now().Add(writeTimeout)); err != nil {
		return fmt.Errorf("write to peer: %w", err)
	}
	if _, err := w.conn.Write(w.buf); err != nil {
		return fmt.Errorf("write to peer: %w", err)
	}
	w.l.t.count.framesSent.Add(w.frames)
	w.l.t.count.bytesSent.Add(uint64(len(w.buf)))
	w.frames = 0
	if cap(w.buf) > 2*frameSplit { // release a buffer that one large message has grown
		w.buf = make([]byte, 0, 2*writeBatchBytes)
	}
	w.buf = w.buf[:0]
	return nil
}

// heartbeat appends a heartbeat. It is timestamped here and not when it became due, so that time spent waiting for earlier
// writes does not count towards the round trip.
func (w *writer) heartbeat() {
	t := w.l.t
	h := t.cfg.Health()
	t.mu.Lock()
	now := t.elapsed()
	b := heartbeat{
		boot: t.cfg.Boot, loopAge: h.TurnAge, syncAge: h.SyncAge, wallMS: h.WallMS, clockMS: h.ClockMS, clockOK: h.ClockOK, sent: now,
		delay: h.Delay, demoted: h.Demoted,
	}
	if w.l.peerReceived != 0 {
		b.echoBoot, b.echoSent, b.echoAge = w.l.boot, w.l.peerSent, now-w.l.peerReceived
	}
	t.mu.Unlock()
	w.buf = appendHeartbeat(w.buf, b)
}

// abort closes conn without sending the TLS close_notify alert, which could block if the peer has stopped reading.
func abort(conn net.Conn) {
	if secured, ok := conn.(interface{ NetConn() net.Conn }); ok {
		abort(secured.NetConn()) // A relayed connection has several layers.
		return
	}
	_ = conn.Close()
}

// isClosedError reports whether err means only that the connection was closed.
func isClosedError(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, net.ErrClosed)
}
