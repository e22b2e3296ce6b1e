package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	"github.com/carillon-scheduler/carillon/node/peer"
	"github.com/carillon-scheduler/carillon/node/replica"
	"github.com/carillon-scheduler/carillon/store"
)

// A node sends one snapshot and receives one at a time, at a limited rate, so that firing and claims are not delayed.
const (
	snapshotBurst = 1 << 20
	// snapshotStall is how long a stream may make no progress before it is abandoned. After a grace period of the same length, an
	// incoming stream must also average snapshotMinRate bytes per second, because it blocks all other incoming snapshots.
	snapshotStall   = 30 * time.Second
	snapshotMinRate = 1 << 20
	// snapshotAck is the byte with which the receiver confirms that it has the complete snapshot.
	snapshotAck = 0x06
)

// Snapshots streams shard snapshots between nodes. The replica loop queues outgoing ones with Send, Run sends them one at a
// time, and Network passes in the incoming connections. It is safe for concurrent use.
type Snapshots struct {
	stream func(ctx context.Context, job snapshotJob) error
	// done reports the result of a transfer to the replica loop.
	done   func(req replica.SnapshotRequest, err error)
	logger *slog.Logger
	local  *hosted.Shards
	peers  *Peers
	creds  *peer.Credentials
	// bytesPerSecond limits the rate of an outgoing snapshot.
	bytesPerSecond int64
	// failureLog limits the warnings about failed transfers. A leader retries several times a second for as long as the receiver is
	// busy with another node's snapshot.
	failureLog rate.Sometimes
	// receiving holds a token while a snapshot comes in.
	receiving chan struct{}

	sent, received, bytesSent, bytesReceived atomic.Uint64

	// jobs has capacity for one job, because the replica loop requests one at a time. Sends happen under mu, so that no job is
	// queued after closed is set.
	jobs   chan snapshotJob
	mu     sync.Mutex
	closed bool
}

// snapshotJob is a snapshot to be sent. It owns source.
type snapshotJob struct {
	req    replica.SnapshotRequest
	source store.Snapshot
}

func newSnapshots(cfg NetworkConfig, creds *peer.Credentials) *Snapshots {
	s := &Snapshots{
		local: cfg.Local, peers: cfg.Peers, creds: creds, logger: cfg.Logger, jobs: make(chan snapshotJob, 1), receiving: make(chan struct{}, 1),
		bytesPerSecond: cfg.SnapshotRateBytes, failureLog: rate.Sometimes{Interval: 10 * time.Second},
		done: func(req replica.SnapshotRequest, err error) { cfg.Local.Host.SnapshotSent(req, err) },
	}
	s.stream = s.streamSnapshot
	return s
}

// SnapshotCounters counts the complete snapshots and all their bytes since the start.
type SnapshotCounters struct{ Sent, Received, BytesSent, BytesReceived uint64 }

// Counters returns the current counts.
func (s *Snapshots) Counters() SnapshotCounters {
	return SnapshotCounters{s.sent.Load(), s.received.Load(), s.bytesSent.Load(), s.bytesReceived.Load()}
}

// Send queues a snapshot and takes ownership of source. It never blocks. The result is always reported to the replica loop.
func (s *Snapshots) Send(req replica.SnapshotRequest, source store.Snapshot) {
	if !s.accept(snapshotJob{req, source}) {
		s.done(req, errors.Join(errors.New("another snapshot is being sent, or the node is stopping"), source.Close()))
	}
}

func (s *Snapshots) accept(job snapshotJob) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return false
	}
	select {
	case s.jobs <- job:
		return true
	default:
		return false
	}
}

// Run sends the queued snapshots until ctx ends.
func (s *Snapshots) Run(ctx context.Context) error {
	defer s.drop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case job := <-s.jobs:
			began := time.Now()
			err := errors.Join(s.stream(ctx, job), job.source.Close())
			if err != nil {
				s.failureLog.Do(func() {
					s.logger.Warn("snapshot not sent", "shard", job.req.Shard, "store", job.req.Store, "error", err)
				})
			} else {
				s.sent.Add(1)
				s.logger.Info("snapshot sent", "shard", job.req.Shard, "store", job.req.Store, "took", time.Since(began).String())
			}
			s.done(job.req, err)
		}
	}
}

// drop rejects further jobs and closes the queued snapshot, because the engine cannot close while a snapshot is open.
func (s *Snapshots) drop() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	select {
	case job := <-s.jobs:
		s.done(job.req, errors.Join(errors.New("the node is stopping"), job.source.Close()))
	default:
	}
}

func (s *Snapshots) streamSnapshot(ctx context.Context, job snapshotJob) error {
	addr, ok := s.peers.Addr(job.req.Store)
	if !ok {
		return fmt.Errorf("send snapshot: store %s has no address", job.req.Store)
	}
	conn, err := s.creds.DialBulk(ctx, addr)
	if err != nil {
		return err
	}
	defer conn.Close()
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	defer stop()
	out := &throttled{
		ctx: ctx, conn: conn, limit: rate.NewLimiter(rate.Limit(s.bytesPerSecond), snapshotBurst), sent: &s.bytesSent,
	}
	if err := replica.WriteSnapshot(out, job.source, job.req); err != nil {
		return err
	}
	if err := conn.SetReadDeadline(time.Now().Add(snapshotStall)); err != nil {
		return fmt.Errorf("wait for the snapshot acknowledgement: %w", err)
	}
	var ack [1]byte
	if _, err := io.ReadFull(conn, ack[:]); err != nil || ack[0] != snapshotAck {
		return fmt.Errorf("the receiver did not acknowledge the snapshot: %w", err)
	}
	return nil
}

// throttled writes at a limited rate, and fails if the connection stalls.
type throttled struct {
	ctx   context.Context
	conn  net.Conn
	limit *rate.Limiter
	// sent counts the bytes written to all connections.
	sent *atomic.Uint64
}

func (t *throttled) Write(p []byte) (written int, err error) {
	for len(p) > 0 {
		part := p[:min(len(p), snapshotBurst)]
		if err := t.limit.WaitN(t.ctx, len(part)); err != nil {
			return written, err
		}
		if err := t.conn.SetWriteDeadline(time.Now().Add(snapshotStall)); err != nil {
			return written, err
		}
		n, err := t.conn.Write(part)
		written += n
		t.sent.Add(uint64(n))
		if err != nil {
			return written, err
		}
		p = p[len(part):]
	}
	return written, nil
}

// deadlineReader fails if its connection stalls or is too slow on average.
type deadlineReader struct {
	conn  net.Conn
	began time.Time
	read  int64
	// received counts the bytes read from all connections.
	received *atomic.Uint64
}

func (r *deadlineReader) Read(p []byte) (int, error) {
	due := r.began.Add(snapshotStall + time.Duration(r.read/snapshotMinRate)*time.Second)
	if stalled := time.Now().Add(snapshotStall); stalled.Before(due) {
		due = stalled
	}
	if err := r.conn.SetReadDeadline(due); err != nil {
		return 0, err
	}
	n, err := r.conn.Read(p)
	r.read += int64(n)
	r.received.Add(uint64(n))
	return n, err
}

// receive reads a snapshot from another node. It returns at once if another snapshot is being received.
func (s *Snapshots) receive(conn net.Conn) {
	select {
	case s.receiving <- struct{}{}:
		defer func() { <-s.receiving }()
	default:
		return
	}
	in := &deadlineReader{conn: conn, began: time.Now(), received: &s.bytesReceived}
	got, err := replica.ReadSnapshot(in, s.local.Engine, s.local.Host.ReplicaID)
	if err != nil {
		s.logger.Warn("snapshot not received", "from", conn.RemoteAddr().String(), "error", err)
		return
	}
	s.received.Add(1)
	s.logger.Info("snapshot received", "shard", got.Shard, "index", got.Applied())
	if err := s.local.Host.ReceiveSnapshot(got); err != nil {
		s.logger.Warn("cannot install the received snapshot", "shard", got.Shard, "error", err)
		return
	}
	err = conn.SetWriteDeadline(time.Now().Add(snapshotStall))
	if err == nil {
		_, err = conn.Write([]byte{snapshotAck})
	}
	if err != nil {
		s.logger.Debug("cannot acknowledge the snapshot to its sender", "error", err)
	}
}
