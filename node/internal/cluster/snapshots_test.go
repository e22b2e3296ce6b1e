package cluster

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"os"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/carillon-scheduler/carillon/node/replica"
	"github.com/carillon-scheduler/carillon/store"
)

// Every snapshot is closed and its result is reported, whether it is sent, fails, finds the queue full, is still queued at
// shutdown, or arrives after it.
func TestEverySnapshotIsClosed(t *testing.T) {
	results := map[uint32]error{}
	broken := errors.New("broken")
	ctx, stop := context.WithCancel(t.Context())
	s := &Snapshots{
		logger: slog.New(slog.DiscardHandler), jobs: make(chan snapshotJob, 1),
		done: func(req replica.SnapshotRequest, err error) { results[req.Shard] = err },
	}
	var all []*countedSnapshot
	send := func(shard uint32) {
		source := &countedSnapshot{}
		all = append(all, source)
		s.Send(replica.SnapshotRequest{Shard: shard}, source)
	}
	send(1)
	send(2) // the queue is full
	s.stream = func(_ context.Context, job snapshotJob) error {
		switch job.req.Shard {
		case 1:
			send(3)
			return nil
		case 3:
			send(4) // is left over
			stop()
		}
		return broken
	}
	if err := s.Run(ctx); err != nil {
		t.Fatal(err)
	}
	send(5)
	for i, source := range all {
		if source.closed != 1 {
			t.Errorf("snapshot %d is closed %d times", i+1, source.closed)
		}
	}
	if len(results) != 5 || results[1] != nil || results[2] == nil || !errors.Is(results[3], broken) || results[4] == nil || results[5] == nil {
		t.Errorf("results %v", results)
	}
	if s.sent.Load() != 1 {
		t.Errorf("%d count as sent", s.sent.Load())
	}
}

// A slow incoming stream is abandoned even if it never stalls. One that is fast enough may take any time.
func TestSlowSnapshotsAreGivenUp(t *testing.T) {
	for name, c := range map[string]struct {
		part  int
		every time.Duration
		taken time.Duration // 0: all of it comes
	}{
		"trickle":     {1, 29 * time.Second, 30 * time.Second},
		"stalled":     {1, time.Hour, 30 * time.Second},
		"fast enough": {2 << 20, time.Second, 0},
		"too slow":    {1 << 20, 2 * time.Second, 60 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				near, far := net.Pipe()
				defer near.Close()
				ended := make(chan struct{})
				go func() { // ends with the pipe
					defer close(ended)
					defer far.Close()
					for range 100 {
						if _, err := far.Write(make([]byte, c.part)); err != nil {
							return
						}
						time.Sleep(c.every)
					}
				}()
				var received atomic.Uint64
				began := time.Now()
				n, err := io.Copy(io.Discard, &deadlineReader{conn: near, began: began, received: &received})
				took := time.Since(began)
				if uint64(n) != received.Load() {
					t.Errorf("%d bytes came, %d are counted", n, received.Load())
				}
				if c.taken == 0 && (err != nil || n != int64(100*c.part)) {
					t.Errorf("%d bytes, %v", n, err)
				}
				if c.taken != 0 && (!errors.Is(err, os.ErrDeadlineExceeded) || took > c.taken+snapshotStall) {
					t.Errorf("given up after %v: %v", took, err)
				}
				near.Close()
				<-ended
			})
		})
	}
}

// countedSnapshot counts how often it is closed. It cannot be read.
type countedSnapshot struct {
	store.Snapshot
	closed int
}

func (s *countedSnapshot) Close() error { s.closed++; return nil }
