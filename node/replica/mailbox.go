package replica

import (
	"sync"

	"github.com/carillon-scheduler/carillon/shard"
)

// These limits keep the mailbox from growing without bound while the loop is stalled.
const (
	// maxMailBytes bounds the commands that wait for the loop.
	maxMailBytes = 64 << 20
	// maxMailFrames bounds the frames, each of at most a few hundred KiB.
	maxMailFrames = 1024
	// maxMailReads bounds the reads, those whose callers have given up included.
	maxMailReads = 4096
)

// mailbox carries inputs from other goroutines to the loop.
type mailbox struct {
	// wake holds a token while there may be mail.
	wake chan struct{}

	mu        sync.Mutex
	closed    bool
	proposals []shard.Command
	bytes     int
	calls     []func(*Core)
	// frames and reads count the elements of calls that deliver a peer's frame and that request a read, respectively.
	frames, reads int
	// shed counts the proposals that were rejected because the mailbox was full.
	shed uint64
	// spareProposals and spareCalls are drained slices kept for reuse.
	spareProposals []shard.Command
	spareCalls     []func(*Core)
}

func newMailbox() *mailbox { return &mailbox{wake: make(chan struct{}, 1)} }

// propose queues ps together, so that the next turn sees all of them, and returns those that did not fit. ok is false
// once the mailbox is closed.
func (m *mailbox) propose(ps ...shard.Command) (overloaded []shard.Command, ok bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.closed {
		return nil, false
	}
	for _, p := range ps {
		if m.bytes+len(p.Encoded) > maxMailBytes && !isPlannedClaim(p) {
			overloaded = append(overloaded, p)
			m.shed++
			continue
		}
		m.proposals = append(m.proposals, p)
		m.bytes += len(p.Encoded)
	}
	m.signal()
	return overloaded, true
}

// frame is like call, for a peer's frame. Raft tolerates lost messages, so fn is dropped if maxMailFrames are queued.
func (m *mailbox) frame(fn func(*Core)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.closed || m.frames == maxMailFrames {
		return
	}
	m.frames++
	m.calls = append(m.calls, fn)
	m.signal()
}

// read is like call, for a read request. It fails if maxMailReads are queued or the mailbox is closed.
func (m *mailbox) read(fn func(*Core)) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	switch {
	case m.closed:
		return ErrStopped
	case m.reads == maxMailReads:
		return ErrOverloaded
	}
	m.reads++
	m.calls = append(m.calls, fn)
	m.signal()
	return nil
}

// call queues fn to run on the loop. It returns false once the mailbox is closed.
func (m *mailbox) call(fn func(*Core)) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.closed {
		return false
	}
	m.calls = append(m.calls, fn)
	m.signal()
	return true
}

func (m *mailbox) signal() {
	select {
	case m.wake <- struct{}{}:
	default:
	}
}

// drain hands everything in the mailbox to core.
func (m *mailbox) drain(core *Core) {
	m.mu.Lock()
	proposals, calls := m.proposals, m.calls
	m.proposals, m.calls, m.bytes = m.spareProposals, m.spareCalls, 0
	core.out.counters.Refused += m.shed
	core.out.counters.Shed += m.shed
	m.frames, m.reads, m.shed = 0, 0, 0
	m.spareProposals, m.spareCalls = nil, nil
	m.mu.Unlock()
	for _, p := range proposals {
		core.Propose(p)
	}
	for _, fn := range calls {
		fn(core)
	}
	clear(proposals)
	clear(calls)
	m.mu.Lock()
	m.spareProposals, m.spareCalls = proposals[:0], calls[:0]
	m.mu.Unlock()
}

// close rejects further input. What is already queued can still be drained.
func (m *mailbox) close() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.closed = true
}
