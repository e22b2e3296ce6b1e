package replica

import (
	"github.com/carillon-scheduler/carillon/store"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/tracker"
)

// maxTruncations bounds the range deletes of one turn.
const maxTruncations = 4

// maxShardTailBytes lowers Config.LogTailBytes for a store with few shards. A longer tail needs fewer range deletes, but
// every flush has to write it to a table.
const maxShardTailBytes = 2 << 20

// retention decides which log entries stay on disk and in memory.
type retention struct {
	cfg      *Config
	replicas *replicaSet
	counters *Counters
	suspects suspects
	// isDiskLow is true while the disk is at its reserve.
	isDiskLow bool
}

// truncateLogs keeps the logs of all shards within their budgets, truncating the largest first. Above
// Config.LogTailBytes, it removes entries that every replica is known to have. Above Config.LogBytes, it also removes
// locally applied entries that a lost or far-behind replica may still lack. That replica will receive a snapshot.
// The entries that follow a snapshot, and those held for the archive, are exempt from both budgets; see catchup.go and hold.go.
func (rt *retention) truncateLogs(b store.Batch) {
	rt.limitCatchUps()
	rt.limitHolds()
	protected := uint64(0)
	for _, r := range rt.replicas.all {
		protected += r.log.bytesAfter(rt.unprotected(r, r.log.last))
	}
	rt.truncateTo(b, min(rt.cfg.LogTailBytes, uint64(len(rt.replicas.all))*maxShardTailBytes), protected, (*replica).replicatedIndex)
	rt.truncateTo(b, rt.cfg.LogBytes, protected, rt.truncatable)
}

// truncateTo truncates the largest logs, each up to the index that limit returns, until their total size is within
// budget. protected is the size of the entries that catch-ups and holds need, which are neither counted nor removed.
func (rt *retention) truncateTo(b store.Batch, budget, protected uint64, limit func(*replica) uint64) {
	total := rt.replicas.logBytes() - protected
	if total <= budget {
		return
	}
	// Skip truncations smaller than half of a shard's share of the budget, which would be too frequent.
	step, truncated := budget/uint64(2*len(rt.replicas.all)+1), 0
	for _, r := range rt.replicas.largestLogs() {
		if total <= budget || truncated == maxTruncations {
			return
		}
		before, upTo := r.log.bytes, rt.unprotected(r, limit(r))
		if upTo <= r.log.truncated.index || r.log.bytesTo(upTo) < step {
			continue // whatever holds this log back need not delay the others
		}
		r.log.truncate(b, upTo)
		truncated++
		rt.counters.TruncatedBytes += before - r.log.bytes
		total -= before - r.log.bytes
	}
}

// unprotected returns index, or the last entry that neither a catch-up nor the hold needs if that is lower.
func (rt *retention) unprotected(r *replica, index uint64) uint64 {
	if u, ok := r.oldestCatchUp(); ok {
		index = min(index, u.index)
	}
	if rt.isHolding(r) && !rt.cfg.Faults.HoldIgnored {
		index = min(index, r.hold.After)
	}
	return index
}

// replicatedIndex returns the last applied index that every replica is known to have. The leader computes it and
// passes it to the followers in its entries, so that no follower truncates entries that it might have to send as the
// next leader.
func (r *replica) replicatedIndex() uint64 {
	if r.installing != nil {
		return 0
	}
	return min(r.everywhere, r.applied.index)
}

// matched returns the index up to which every replica has the log, except lost standbys. Only the leader knows it.
func (r *replica) matched() uint64 {
	least := r.log.last
	r.node.WithProgress(func(id uint64, _ raft.ProgressType, pr tracker.Progress) {
		if !r.isLostStandby(id, pr) {
			least = min(least, pr.Match)
		}
	})
	return least
}

// truncatable returns the last index that no replica still needs, as far as this one knows. A follower does not know
// the progress of the others, so if it becomes the leader it may have to send them snapshots. A leader keeps no
// entries for replicas whose store is suspected, or that lag by more than one shard's share of the log budget.
func (rt *retention) truncatable(r *replica) uint64 {
	if r.installing != nil {
		return 0
	}
	limit := r.applied.index
	if r.lead == nil {
		return limit
	}
	r.node.WithProgress(func(id uint64, _ raft.ProgressType, pr tracker.Progress) {
		has := pr.Match
		if pr.State == tracker.StateSnapshot {
			has = max(has, pr.PendingSnapshot)
		}
		if has >= limit || rt.suspects[r.stores[id]] {
			return
		}
		if has < r.log.truncated.index || r.log.bytesAfter(has) > rt.logShare() {
			return
		}
		limit = has
	})
	return limit
}

// logShare returns one shard's share of Config.LogBytes.
func (rt *retention) logShare() uint64 { return rt.cfg.LogBytes / uint64(len(rt.replicas.all)) }

// bytesTo returns the size of the rows up to index.
func (l *raftLog) bytesTo(index uint64) uint64 {
	switch {
	case index <= l.truncated.index:
		return 0
	case index >= l.last:
		return l.bytes
	}
	return l.offsets[index-l.truncated.index] - l.offsets[0]
}

// bytesAfter returns the size of the rows after index.
func (l *raftLog) bytesAfter(index uint64) uint64 { return l.bytes - l.bytesTo(index) }
