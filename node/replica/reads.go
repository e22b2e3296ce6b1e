package replica

import (
	"bytes"
	"encoding/binary"
	"slices"

	"go.etcd.io/raft/v3"
)

// reads holds a shard's pending linearizable reads. Each waits until the applied state includes everything that was
// acknowledged before it arrived.
type reads struct {
	// pending are the reads for which no read index has been requested yet.
	pending   []func(error)
	requested []readBatch
}

// readBatch holds the reads that share one read index request.
type readBatch struct {
	id    uint64
	dones []func(error)
	// index is the read index that raft returned, or 0 until it has.
	index uint64
	// ticks counts the ticks since the latest request. Raft may silently lose a request.
	ticks int
	// age counts the ticks since the first request.
	age int
}

func (q *reads) count() int {
	n := len(q.pending)
	for _, b := range q.requested {
		n += len(b.dones)
	}
	return n
}

// overdue reports whether a request has had no response for the given number of ticks. If so, it restarts the timers.
func (q *reads) overdue(ticks int) bool {
	if !slices.ContainsFunc(q.requested, func(b readBatch) bool { return b.index == 0 && b.ticks >= ticks }) {
		return false
	}
	for i := range q.requested {
		q.requested[i].ticks = 0
	}
	return true
}

// haveIndex reports whether a read knows the index that it is waiting for.
func (q *reads) haveIndex() bool {
	return slices.ContainsFunc(q.requested, func(b readBatch) bool { return b.index != 0 })
}

func (q *reads) tick() {
	for i := range q.requested {
		q.requested[i].ticks++
		q.requested[i].age++
	}
}

// learn records a read index from raft. It is valid for every read that had arrived when it was requested.
func (q *reads) learn(rs raft.ReadState, nonce [8]byte) {
	if len(rs.RequestCtx) != readContextLen || !bytes.Equal(rs.RequestCtx[8:], nonce[:]) {
		return
	}
	id := binary.BigEndian.Uint64(rs.RequestCtx)
	for i := range q.requested {
		if b := &q.requested[i]; b.id <= id && b.index == 0 {
			b.index = rs.Index
		}
	}
}

// requestReads requests a read index for the reads that arrived since the last turn, and repeats overdue requests. A
// leader makes no request until it is established, because until then raft's commit index may be behind what was
// acknowledged. A follower's request goes to its leader, if it has one, and expires after readTicks.
func (c *Core) requestReads(r *replica) {
	if r.lead != nil && !r.lead.established || len(r.reads.pending)+len(r.reads.requested) == 0 {
		return
	}
	if r.lead == nil {
		c.expireReads(r)
	}
	retryTicks := 1
	if !r.votes() {
		retryTicks = learnerReadRetryTicks
	}
	if r.reads.overdue(retryTicks) {
		c.requestReadIndex(r)
	}
	if len(r.reads.pending) > 0 {
		r.reads.requested = append(r.reads.requested, readBatch{id: c.requestReadIndex(r), dones: r.reads.pending})
		r.reads.pending = nil
	}
}

// expireReads fails a follower's reads that have waited for readTicks. A learner keeps those that have their index, because
// they measure its lag, which may be longer.
func (c *Core) expireReads(r *replica) {
	isLearner := slices.Contains(r.view.Learners, r.id)
	r.reads.requested = slices.DeleteFunc(r.reads.requested, func(b readBatch) bool {
		if b.age < readTicks || b.index != 0 && (isLearner || b.index <= r.applied.index) {
			return false
		}
		for _, done := range b.dones {
			c.deliverDone(done, r.notLeader())
		}
		return true
	})
}

// readContextLen is the length of a read index request's context: a sequence number and this process's nonce. Without
// the nonce, the response to a request made before a restart could be mistaken for a current one and allow a stale
// read.
const readContextLen = 16

func (c *Core) requestReadIndex(r *replica) uint64 {
	c.readSeq++
	context := binary.BigEndian.AppendUint64(make([]byte, 0, readContextLen), c.readSeq)
	r.node.ReadIndex(append(context, c.nonce[:]...))
	return c.readSeq
}

// releaseReads completes the reads whose read index has been applied.
func (c *Core) releaseReads(r *replica) {
	kept := r.reads.requested[:0]
	for _, b := range r.reads.requested {
		if b.index == 0 || b.index > r.applied.index {
			kept = append(kept, b)
			continue
		}
		for _, done := range b.dones {
			c.deliverDone(done, nil)
		}
	}
	clear(r.reads.requested[len(kept):])
	r.reads.requested = kept
}

func (c *Core) failReads(r *replica, err error) {
	for _, b := range r.reads.requested {
		for _, done := range b.dones {
			c.deliverDone(done, err)
		}
	}
	for _, done := range r.reads.pending {
		c.deliverDone(done, err)
	}
	r.reads = reads{}
}
