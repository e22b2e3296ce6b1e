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

// readIndexer requests read indexes from raft, and completes the reads that wait for them.
type readIndexer struct {
	cfg *Config
	out *outbox
	seq uint64
	// nonce distinguishes this process's read index requests from those made before a restart.
	nonce [8]byte
}

// ReadIndex starts a linearizable read. It calls done, through a later turn's Results, once the applied state includes
// everything acknowledged before the call. A follower forwards the request to its leader, and fails with a
// NotLeaderError if no response arrives in time. A sealed shard fails with a SealedError.
func (c *Core) ReadIndex(shard uint32, done func(error)) {
	r := c.replicas.byID[shard]
	switch {
	case r == nil:
		c.out.deliverDone(done, ErrNoReplica)
	case c.replicas.stopping:
		c.out.deliverDone(done, ErrStopped)
	case c.reader.refusal(r) != nil:
		c.out.deliverDone(done, c.reader.refusal(r))
	case !r.leads() && r.onlyVoter():
		c.out.deliverDone(done, r.notLeader())
	case r.reads.count() >= maxWaitingReads:
		c.out.deliverDone(done, ErrOverloaded)
	default:
		r.reads.pending = append(r.reads.pending, done)
		c.replicas.markDirty(r)
		c.reader.report(r)
	}
}

// report calls Config.OnRead if r is the leader.
func (ri *readIndexer) report(r *replica) {
	if r.lead != nil && ri.cfg.OnRead != nil {
		ri.cfg.OnRead(r.shard)
	}
}

// request requests a read index for the reads that arrived since the last turn, and repeats overdue requests. A
// leader makes no request until it is established, because until then raft's commit index may be behind what was
// acknowledged. A follower's request goes to its leader, if it has one, and expires after readTicks.
func (ri *readIndexer) request(r *replica) {
	if r.lead != nil && !r.lead.established || len(r.reads.pending)+len(r.reads.requested) == 0 {
		return
	}
	if r.lead == nil {
		ri.expire(r)
	}
	retryTicks := 1
	if !r.votes() {
		retryTicks = learnerReadRetryTicks
	}
	if r.reads.overdue(retryTicks) {
		ri.requestIndex(r)
	}
	if len(r.reads.pending) > 0 {
		r.reads.requested = append(r.reads.requested, readBatch{id: ri.requestIndex(r), dones: r.reads.pending})
		r.reads.pending = nil
	}
}

// expire fails a follower's reads that have waited for readTicks. A learner keeps those that have their index, because
// they measure its lag, which may be longer.
func (ri *readIndexer) expire(r *replica) {
	isLearner := slices.Contains(r.view.Learners, r.id)
	r.reads.requested = slices.DeleteFunc(r.reads.requested, func(b readBatch) bool {
		if b.age < readTicks || b.index != 0 && (isLearner || b.index <= r.applied.index) {
			return false
		}
		ri.out.deliverAll(b.dones, r.notLeader())
		return true
	})
}

// readContextLen is the length of a read index request's context: a sequence number and this process's nonce. Without
// the nonce, the response to a request made before a restart could be mistaken for a current one and allow a stale
// read.
const readContextLen = 16

func (ri *readIndexer) requestIndex(r *replica) uint64 {
	ri.seq++
	context := binary.BigEndian.AppendUint64(make([]byte, 0, readContextLen), ri.seq)
	r.node.ReadIndex(append(context, ri.nonce[:]...))
	return ri.seq
}

// release completes the reads whose read index has been applied.
func (ri *readIndexer) release(r *replica) {
	kept := r.reads.requested[:0]
	for _, b := range r.reads.requested {
		if b.index == 0 || b.index > r.applied.index {
			kept = append(kept, b)
			continue
		}
		ri.out.deliverAll(b.dones, nil)
	}
	clear(r.reads.requested[len(kept):])
	r.reads.requested = kept
}

func (ri *readIndexer) fail(r *replica, err error) {
	for _, b := range r.reads.requested {
		ri.out.deliverAll(b.dones, err)
	}
	ri.out.deliverAll(r.reads.pending, err)
	r.reads = reads{}
}

// refusal returns a SealedError if the replica is sealed, and nil otherwise.
func (ri *readIndexer) refusal(r *replica) error {
	meta := r.meta()
	if meta.GetSeal() == nil || ri.cfg.Faults.SealedParentReads {
		return nil
	}
	return &SealedError{Shard: r.shard, Version: meta.Split.MapVersion}
}
