package peer

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/carillon-scheduler/carillon/node/clock"
	"github.com/carillon-scheduler/carillon/node/replica"
)

// Health is the state that a node reports in its heartbeats.
type Health struct {
	// TurnAge is how long the replica loop has left a liveness probe unanswered, and SyncAge how long the disk has been
	// working on a sync. Each is 0 if nothing is outstanding.
	TurnAge, SyncAge time.Duration
	// WallMS and ClockMS are the wall clock and the disciplined clock (see package clock), in Unix milliseconds.
	WallMS, ClockMS int64
	// ClockOK reports whether the two clocks agree.
	ClockOK bool
	// Delay is how long the node has recently made its work wait for the CPU or the disk, or 0 if that is unknown. Demoted means that
	// it has handed over its leaderships because of that, and is to receive none.
	Delay   time.Duration
	Demoted bool
}

// KindAnnouncement is the message kind that is reserved for Config.Announce.
const KindAnnouncement = 255

// Config configures a Transport. All callbacks except Health are optional, and none may block.
type Config struct {
	// Store is the id of this node's store. Boot is its boot number, which begins at 1 and grows with every restart.
	Store  string
	Boot   uint64
	TLS    *Credentials
	Logger *slog.Logger

	// OnFrame receives the frames that other stores send to this one. It may keep the frame's messages.
	OnFrame func(replica.Frame)
	// OnMessage receives the messages that other stores send with SendMessage. It may keep the payload.
	OnMessage func(from string, kind byte, payload []byte)
	// Announce appends this node's announcement to b; first is set until something has been appended for a connection. It is
	// called before every write to a peer, on any goroutine. An announcement that differs from the previous one is sent ahead
	// of the frames in that write, and arrives at OnMessage as kind KindAnnouncement.
	Announce func(b []byte, first bool) []byte
	// OnSuspect and OnAlive are called when a peer becomes suspect and when it recovers, in order and on one goroutine. A
	// new peer is not suspect. A peer that has restarted is reported as suspect once, and then as alive again.
	OnSuspect, OnAlive func(store string)
	// Health is called for every heartbeat that is sent or received, on any goroutine.
	Health func() Health
	// HasRegions reports whether the cluster spans regions, which allows more time to connect. It is called on any goroutine.
	HasRegions func() bool
	// Now returns the current time, which is used only to measure durations. The default is time.Now.
	Now func() time.Time

	// dial overrides TLS.dial in tests.
	dial func(ctx context.Context, addr string) (net.Conn, error)
}

func (c *Config) dialTimeout() time.Duration {
	if c.HasRegions() {
		return regionsDialTimeout
	}
	return dialTimeout
}

func (c *Config) validate() error {
	if c.HasRegions == nil {
		c.HasRegions = func() bool { return false }
	}
	if c.Now == nil {
		c.Now = time.Now
	}
	if c.dial == nil {
		c.dial = func(ctx context.Context, addr string) (net.Conn, error) {
			return c.TLS.dial(ctx, addr, ProtoFrames, c.dialTimeout())
		}
	}
	if c.OnFrame == nil {
		c.OnFrame = func(replica.Frame) {}
	}
	if c.OnMessage == nil {
		c.OnMessage = func(string, byte, []byte) {}
	}
	if c.Announce == nil {
		c.Announce = func(b []byte, _ bool) []byte { return b }
	}
	if c.OnSuspect == nil {
		c.OnSuspect = func(string) {}
	}
	if c.OnAlive == nil {
		c.OnAlive = func(string) {}
	}
	switch {
	case c.Store == "" || len(c.Store) > maxStoreName:
		return fmt.Errorf("make transport: Store has %d bytes, must have 1 to %d", len(c.Store), maxStoreName)
	case c.Boot == 0:
		return errors.New("make transport: Boot is 0")
	case c.TLS == nil:
		return errors.New("make transport: TLS is nil")
	case c.Logger == nil:
		return errors.New("make transport: Logger is nil")
	case c.Health == nil:
		return errors.New("make transport: Health is nil")
	}
	return nil
}

// Counters are totals over all peers since the transport was created.
type Counters struct {
	// FramesSent and FramesReceived count frames on the wire, where a large frame is split into several. BytesSent and
	// BytesReceived include heartbeats and messages.
	FramesSent, FramesReceived uint64
	BytesSent, BytesReceived   uint64
	// Dropped counts frames and messages that were not sent because the queue was full, the store was unreachable or not a
	// peer, or they were too large.
	Dropped uint64
	// Stale counts connections and records from a sender's earlier boot or from a replaced connection. Misdirected counts
	// frames whose sender or recipient does not match their connection.
	Stale, Misdirected uint64
}

type counters struct {
	framesSent, framesReceived, bytesSent, bytesReceived, dropped, stale, misdirected atomic.Uint64
}

// Transport sends raft frames and small messages to the other stores, receives theirs, and detects failed peers from
// heartbeats. It dials one outgoing connection to each peer (see link) and receives on the connections that the Mux passes
// to Serve. Delivery is best effort. Its methods are safe for concurrent use.
type Transport struct {
	cfg      Config
	warnings warnLimiter
	// start is just before the transport's creation, so that elapsed never returns 0, which means "never".
	start time.Time
	count counters

	// mu guards the fields below and the mutable fields of every link.
	mu       sync.Mutex
	links    map[string]*link
	incoming map[string]*incoming
	detector *detector
	// spawn starts a goroutine that Run waits for. It is nil unless Run is running. ended is set when Run shuts down.
	spawn func(func())
	ended bool
}

// New returns a Transport. The caller must register its Serve method as the Mux's handler for ProtoFrames and call Run.
func New(cfg Config) (*Transport, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	return &Transport{
		cfg: cfg, warnings: warnLimiter{logger: cfg.Logger}, start: cfg.Now().Add(-1),
		links: make(map[string]*link), incoming: make(map[string]*incoming), detector: newDetector(),
	}, nil
}

// SetPeers replaces the set of peers with the given map from store id to address (host:port), and opens, redials and
// closes connections to match. An entry for this node's own store is ignored.
func (t *Transport) SetPeers(peers map[string]string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for store, l := range t.links {
		if _, stays := peers[store]; !stays {
			l.cancel()
			l.box.discard()
			delete(t.links, store)
			t.detector.remove(store)
			t.count.dropped.Add(l.box.drops())
		}
	}
	for store, addr := range peers {
		if store == t.cfg.Store {
			continue
		}
		if l := t.links[store]; l != nil {
			l.move(addr)
			continue
		}
		l := newLink(t, store, addr)
		if in := t.incoming[store]; in != nil {
			l.boot = in.boot
		}
		t.links[store] = l
		t.detector.add(store, t.cfg.Now())
		if t.spawn != nil {
			t.spawn(l.run)
		}
	}
}

// Send queues f for the store f.To and fills in From and Boot. Delivery is not guaranteed: if the peer's queue is full,
// the frame is dropped and counted. The caller must not modify f afterwards.
func (t *Transport) Send(f replica.Frame) {
	f.From, f.Boot = t.cfg.Store, t.cfg.Boot
	t.put(f.To, item{frame: f, size: frameSize(f)})
}

// SendMessage queues a payload of at most MaxMessage bytes for a store. As with Send, delivery is not guaranteed and the
// caller must not modify the payload afterwards. The meaning of kind is up to the caller. Frames and messages to one store
// are sent in order.
func (t *Transport) SendMessage(to string, kind byte, payload []byte) {
	if len(payload) > MaxMessage {
		t.count.dropped.Add(1)
		t.cfg.Logger.Error("message is too large to be sent", "to", to, "kind", kind, "bytes", len(payload))
		return
	}
	t.put(to, item{message: true, kind: kind, payload: payload, size: len(payload) + recordHeader + sumSize + 1})
}

func (t *Transport) put(to string, i item) {
	t.mu.Lock()
	l := t.links[to]
	t.mu.Unlock()
	if l == nil {
		t.count.dropped.Add(1)
		return
	}
	l.box.put(i)
}

// SuspectAgain makes the next check call OnSuspect again for every peer that is still suspect, for a consumer that has
// missed the earlier calls. These calls are ordered with all other calls of OnSuspect and OnAlive.
func (t *Transport) SuspectAgain() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.detector.repeat = true
}

// Run maintains the connections, sends heartbeats and monitors the peers until ctx ends. It may be called only once.
func (t *Transport) Run(ctx context.Context) error {
	var links sync.WaitGroup
	t.mu.Lock()
	t.spawn = links.Go
	for _, l := range t.links {
		t.spawn(l.run)
	}
	t.mu.Unlock()
	t.monitor(ctx)
	t.end() // SetPeers starts no link after this, so no call of links.Go can race with Wait
	links.Wait()
	return nil
}

// monitor sends heartbeats and checks the peers until ctx ends. While all peers are healthy it skips the check between two
// heartbeats, because wake-ups account for most of an idle node's CPU time.
func (t *Transport) monitor(ctx context.Context) {
	healthy, sendHeartbeat := false, false
	for {
		period := checkInterval
		if healthy {
			period = heartbeatInterval
		}
		select {
		case <-ctx.Done():
			return
		case <-clock.Next(period):
		}
		sendHeartbeat = healthy || !sendHeartbeat // at the faster rate, send on every second tick
		if sendHeartbeat {
			t.heartbeat()
		}
		healthy = t.check()
	}
}

// heartbeat makes every link send a heartbeat, and closes the connections whose heartbeats are not being acknowledged.
func (t *Transport) heartbeat() {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := t.cfg.Now()
	for _, l := range t.links {
		notify(l.heartbeatDue)
		if l.conn != nil && now.Sub(latest(l.connected, l.lastAcked)) > ackTimeout {
			l.abort(fmt.Errorf("peer has acknowledged no heartbeat for %s", ackTimeout))
		}
	}
}

// check runs the failure detector, reports its events and the paths that are silent, and returns whether all peers are healthy.
func (t *Transport) check() (healthy bool) {
	t.mu.Lock()
	now := t.cfg.Now()
	events := t.detector.check(now)
	healthy = t.detector.allHealthy(now)
	for _, l := range t.links {
		if now.Sub(latest(l.connected, l.ackArrived)) > SilenceLimit {
			t.cfg.TLS.network.doubt(l.addr)
		}
	}
	t.mu.Unlock()
	for _, e := range events {
		if e.suspect {
			t.cfg.Logger.Warn("peer is suspect", "store", e.store, "reason", e.reason)
			t.cfg.OnSuspect(e.store)
		} else {
			t.cfg.Logger.Info("peer is alive", "store", e.store)
			t.cfg.OnAlive(e.store)
		}
	}
	return healthy
}

// end closes all connections and prevents new ones.
func (t *Transport) end() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.spawn, t.ended = nil, true
	for _, l := range t.links {
		l.cancel()
	}
	for _, in := range t.incoming {
		abort(in.conn)
	}
}

// Counters returns the current totals.
func (t *Transport) Counters() Counters {
	t.mu.Lock()
	dropped := t.count.dropped.Load()
	for _, l := range t.links {
		dropped += l.box.drops()
	}
	t.mu.Unlock()
	return Counters{
		FramesSent: t.count.framesSent.Load(), FramesReceived: t.count.framesReceived.Load(),
		BytesSent: t.count.bytesSent.Load(), BytesReceived: t.count.bytesReceived.Load(),
		Dropped: dropped, Stale: t.count.stale.Load(), Misdirected: t.count.misdirected.Load(),
	}
}

// elapsed is the time since the transport's start.
func (t *Transport) elapsed() time.Duration { return t.cfg.Now().Sub(t.start) }
