package replica

import (
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

// Committed entries wait in a replica's backlog until they are applied. A leader applies them at once. No write waits for a
// follower's rows, so a follower lets entries accumulate and applies them in one batch. A row that every entry rewrites then reaches
// the engine once, and a row that lives for a few milliseconds never does.
//
// Work is measured in row writes. It has to be estimated, because an entry of a few bytes can fire a thousand timers. A wrong
// estimate changes only when and where entries are applied.
const (
	// bytesPerWrite is how many bytes of entries count as one write.
	bytesPerWrite = 64
	// hostHandOffWrites is a Host's Config.HandOffWrites. That many writes take about twenty times as long as the hand-off.
	hostHandOffWrites = 128
	// hostDeferWrites is a Host's Config.DeferWrites: at most 512 KiB of entries.
	hostDeferWrites = 8 << 10
	// maxApplyWrites ends an Apply after the entry that reaches it, which bounds its batch and its duration.
	maxApplyWrites = 16 << 10
	// maxLagWrites is the backlog at which a follower stops appending until its Apply is done: at most 2 MiB of entries. That is
	// reached before raft withholds committed entries because of maxApplyingBytes.
	maxLagWrites = 32 << 10
)

// backlog holds the entries that are committed and durable here, but not applied. It includes those of a running Apply.
type backlog struct {
	entries     []*raftpb.Entry
	bytes       int
	confChanges int
	// dueIndex is the index up to which entries may not be deferred.
	dueIndex uint64
	// writesPerEntry is the average of the last Apply.
	writesPerEntry int
}

func (b *backlog) isEmpty() bool { return len(b.entries) == 0 }

// writes estimates the work of applying the backlog.
func (b *backlog) writes() int {
	return max(b.bytes/bytesPerWrite, len(b.entries)*max(1, b.writesPerEntry))
}

func (b *backlog) add(entries []*raftpb.Entry) {
	b.entries = append(b.entries, entries...)
	b.count(entries, 1)
}

// drop removes the first n entries.
func (b *backlog) drop(n int) {
	b.count(b.entries[:n], -1)
	b.entries = slices.Delete(b.entries, 0, n)
}

func (b *backlog) count(entries []*raftpb.Entry, sign int) {
	for _, e := range entries {
		b.bytes += sign * int(entrySize(e))
		if isConfChange(e) {
			b.confChanges += sign
		}
	}
}

func (b *backlog) makeDue(index uint64) { b.dueIndex = max(b.dueIndex, index) }

// noteMessage makes the commit index of a periodic heartbeat due, so that deferring does not raise the maximum age of stale reads.
// So is one that the leader announces, which it does only if followers need it; see announce.go.
func (b *backlog) noteMessage(m *raftpb.Message) {
	if m.GetType() == raftpb.MsgHeartbeat && len(m.Context) == 0 || m.GetType() == raftpb.MsgApp && len(m.Entries) == 0 {
		b.makeDue(m.GetCommit())
	}
}

func isConfChange(e *raftpb.Entry) bool { return e.GetType() != raftpb.EntryNormal }

// applyMode says how a replica's backlog is to be applied.
type applyMode uint8

const (
	applyLater applyMode = iota
	applyInTurn
	applyOutside
)

func (ap *applier) applyModeOf(r *replica) applyMode {
	switch b := &r.backlog; {
	case b.isEmpty() || r.applying != nil || r.verifying:
		return applyLater
	case b.confChanges > 0 || r.meta().GetSplit() != nil || r.incoming != nil:
		// The first two change state that belongs to the loop, and a snapshot is waiting for an empty backlog.
		return applyInTurn
	case ap.canDefer(r):
		return applyLater
	case ap.cfg.HandOffWrites > 0 && b.writes() >= ap.cfg.HandOffWrites:
		return applyOutside
	}
	return applyInTurn
}

// canDefer reports whether nothing needs the backlog yet. A replica that knows of no leader may soon be elected.
func (ap *applier) canDefer(r *replica) bool {
	isFollowing := r.lead == nil && r.soft.Lead != raft.None
	// A distant learner has a read under way most of the time, so it applies for one only when the index has arrived.
	isReading := r.reads.count() > 0 && (r.votes() || r.reads.haveIndex())
	return isFollowing && !ap.replicas.stopping && !isReading &&
		r.applied.index >= r.backlog.dueIndex && r.backlog.writes() < ap.cfg.DeferWrites
}

// awaitsApply reports whether raft's output must wait for entries to be applied. A leader waits so that it reports a committed entry
// before it can notice that it was deposed; its next entry and its reads need the Apply anyway. A follower waits to bound its lag,
// and before a configuration change, which must be written ahead of later appends; see confirmEntries.
func (r *replica) awaitsApply() bool {
	return r.backlog.confChanges > 0 || r.applying != nil && (r.lead != nil || r.backlog.writes() >= maxLagWrites)
}
