package replica

import (
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/tracker"
)

// A standby is a learner that is meant to stay one, usually in another region. No commit, read or change of the voters waits for
// it. This file keeps it from costing the voters log space, disk reads and their turn for a snapshot.
//
// A switchover swaps the desired voters and standbys. With voters a, b, c, standbys x, y, z and leader a, the voters become:
//
//	a b c                  until x, y and z have caught up
//	a b c and a x y z      a joint configuration, in which commits need both regions
//	a x y z                a transfers the leadership to x, which y and z elect without the other region
//	x y z                  x has demoted a
//
// Each step follows from the applied and the desired configuration alone, so any leader can continue or reverse it.

// standbySilenceTicks is how long a standby may go without responding before the log is no longer kept for it. That covers a
// restart or a brief partition, after which snapshots of every shard would have to cross between the regions.
const standbySilenceTicks = 600

func (r *replica) isStandby(id uint64) bool {
	return r.isLearner(id) && r.members.wanted != nil && r.members.wanted.hasStandby(id)
}

// isLostStandby reports whether id is a standby for which the group keeps no entries, because it is unresponsive or needs a
// snapshot anyway. r must be the leader.
func (r *replica) isLostStandby(id uint64, pr tracker.Progress) bool {
	return r.isStandby(id) && (r.lead.ticks-r.lead.lastSeen[id] > standbySilenceTicks || r.needsSnapshot(pr))
}

// needsSnapshot reports whether a replica's next entry has been truncated, and no snapshot is on its way.
func (r *replica) needsSnapshot(pr tracker.Progress) bool {
	return pr.State != tracker.StateSnapshot && pr.Next <= r.log.truncated.index
}

// keepInMemory returns how many bytes of applied entries r caches for peers that are catching up.
func (rt *retention) keepInMemory(r *replica) uint64 {
	if r.onlyVoter() && len(r.conf.Learners) == 0 {
		return 0
	}
	return rt.cfg.LogCacheBytes / uint64(len(rt.replicas.all))
}

// evictable returns the last entry that may leave the log cache. A distant standby fills raft's window of messages in flight, and
// the entries that wait for the window would have to be read from the disk. They stay, in up to twice the usual budget.
func (rt *retention) evictable(r *replica) uint64 {
	if r.lead == nil || len(r.conf.GetLearners()) == 0 || r.log.recentBytes <= rt.keepInMemory(r) {
		return r.applied.index
	}
	sent := r.applied.index
	r.node.WithProgress(func(id uint64, _ raft.ProgressType, pr tracker.Progress) {
		if r.isStandby(id) && pr.State == tracker.StateReplicate && r.lead.recentlySeen(id) && pr.Next >= r.log.firstRecent() {
			sent = min(sent, pr.Next-1)
		}
	})
	if sent < r.applied.index && rt.replicas.cachedBytes() > 2*rt.cfg.LogCacheBytes {
		return r.applied.index
	}
	return sent
}

// prioritize lets present and future voters have the store's one outgoing snapshot before standbys. Raft does not say for whom
// it wants a snapshot, so the groups in which only standbys can need one yield to the others.
func (s *snapshotter) prioritize() {
	hasStandbys := func(r *replica) bool { return r.members.wanted != nil && len(r.members.wanted.Standbys) > 0 }
	isUrgent := slices.ContainsFunc(s.replicas.all, hasStandbys) && slices.ContainsFunc(s.replicas.all, (*replica).voterNeedsSnapshot)
	for _, r := range s.replicas.all {
		r.log.yields = isUrgent && !r.voterNeedsSnapshot()
	}
}

// voterNeedsSnapshot reports whether r leads a responsive replica, other than a standby, that is waiting for a snapshot.
func (r *replica) voterNeedsSnapshot() (found bool) {
	if r.lead != nil {
		r.node.WithProgress(func(id uint64, _ raft.ProgressType, pr tracker.Progress) {
			found = found || !r.isStandby(id) && r.lead.recentlySeen(id) && r.needsSnapshot(pr)
		})
	}
	return found
}
