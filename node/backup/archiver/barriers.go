package archiver

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/carillon-scheduler/carillon/node/replica"
)

const (
	// barrierWait is how long a round waits for its barriers. One that takes longer serves the next round.
	barrierWait    = 500 * time.Millisecond
	barrierTimeout = 10 * time.Second
)

// barrier is the result of a linearizable read: no entry after index was acknowledged before timeMS.
type barrier struct {
	timeMS int64
	index  uint64
	// expected is the index through which history had the shard's log before the read.
	history  string
	expected uint64
}

// barriers runs the linearizable reads that prove how far a shard's log covers, at most one for each shard at a time.
type barriers struct {
	host   *replica.Host
	ledger *ledger
	// reads must be waited for after the context of the last pass has ended.
	reads sync.WaitGroup

	mu      sync.Mutex
	running map[uint32]bool
	last    map[uint32]barrier
}

// pass starts a read of each shard that has none running, and returns when these have ended or after barrierWait. The caller must
// have noted timeMS before the call.
func (b *barriers) pass(ctx context.Context, history string, shards []uint32, timeMS int64) {
	var pending atomic.Int64
	done := make(chan struct{})
	finish := func() {
		if pending.Add(-1) == 0 {
			close(done)
		}
	}
	pending.Add(1)
	for _, id := range shards {
		if b.claim(id) {
			pending.Add(1)
			b.reads.Go(func() {
				defer finish()
				b.read(ctx, id, barrier{timeMS: timeMS, history: history, expected: b.ledger.of(id).last})
			})
		}
	}
	finish()
	select {
	case <-done:
	case <-time.After(barrierWait):
	}
}

func (b *barriers) claim(id uint32) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	wasRunning := b.running[id]
	b.running[id] = true
	return !wasRunning
}

func (b *barriers) read(ctx context.Context, id uint32, result barrier) {
	ctx, cancel := context.WithTimeout(ctx, barrierTimeout)
	defer cancel()
	before, _ := b.host.StatusOf(id)
	err := b.host.Read(ctx, id, false) // a shard without a leader has its own alarm
	after, exists := b.host.StatusOf(id)
	b.mu.Lock()
	defer b.mu.Unlock()
	delete(b.running, id)
	if err == nil && exists && after.ReplicaID == before.ReplicaID {
		result.index = after.Applied
		b.last[id] = result
	}
}

// of returns a shard's newest barrier, which is zero if it has none.
func (b *barriers) of(id uint32) barrier {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.last[id]
}
