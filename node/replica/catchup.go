package replica

import (
	"cmp"
	"slices"

	"go.etcd.io/raft/v3/tracker"
)

// A snapshot is useful only if the leader still has the entries that follow it. The snapshot of a large shard takes minutes, in
// which a busy log outgrows Config.LogBytes. The leader therefore protects those entries until the replica has caught up, under a
// budget of their own: Config.CatchUpLogBytes.

// catchUpSilenceTicks is how long a replica may go without responding before its entries lose their protection. It is much longer
// than the failure detector's timeout, because a replica sends nothing while it installs a snapshot.
const catchUpSilenceTicks = 600

// catchUp is a replica that is being rebuilt from a snapshot. It belongs to the leadership that sent the snapshot.
type catchUp struct {
	replica uint64
	// index is the last entry that the replica has, or will have once its snapshot is installed.
	index uint64
	// began is the tick of the leadership at which the snapshot was requested.
	began int
}

// beginCatchUp protects the entries after index for the replica with the given id.
func (l *leadership) beginCatchUp(id, index uint64) {
	l.endCatchUp(id)
	l.catchUps = append(l.catchUps, catchUp{replica: id, index: index, began: l.ticks})
}

func (l *leadership) endCatchUp(id uint64) {
	l.catchUps = slices.DeleteFunc(l.catchUps, func(u catchUp) bool { return u.replica == id })
}

// oldestCatchUp returns the catch-up that needs the most entries, if there is any.
func (r *replica) oldestCatchUp() (u catchUp, ok bool) {
	if r.lead == nil || len(r.lead.catchUps) == 0 {
		return catchUp{}, false
	}
	return slices.MinFunc(r.lead.catchUps, func(a, b catchUp) int { return cmp.Compare(a.index, b.index) }), true
}

// catchUpBytes returns the size of the protected entries.
func (r *replica) catchUpBytes() uint64 {
	if u, ok := r.oldestCatchUp(); ok {
		return r.log.bytesAfter(u.index)
	}
	return 0
}

// tickCatchUps records the progress of a leader's catch-ups. It ends those whose replica has left the group, has stopped
// responding, or is close enough for truncatable to keep its entries.
func (rt *retention) tickCatchUps(r *replica) {
	if r.lead == nil {
		return
	}
	kept := r.lead.catchUps[:0]
	for _, u := range r.lead.catchUps {
		pr, isMember := r.progress(u.replica)
		u.index = max(u.index, pr.Match)
		switch {
		case !isMember:
		case pr.State == tracker.StateReplicate && r.log.bytesAfter(u.index) <= rt.logShare()/2:
		case r.lead.ticks-max(u.began, r.lead.lastSeen[u.replica]) > catchUpSilenceTicks:
			rt.abandonCatchUp(r, u, "it has stopped responding")
		default:
			kept = append(kept, u)
		}
	}
	r.lead.catchUps = kept
}

// limitCatchUps abandons the largest catch-ups until the rest fit Config.CatchUpLogBytes.
func (rt *retention) limitCatchUps() {
	for {
		total := uint64(0)
		for _, r := range rt.replicas.all {
			total += r.catchUpBytes()
		}
		if total <= rt.cfg.CatchUpLogBytes {
			return
		}
		r := slices.MaxFunc(rt.replicas.all, func(a, b *replica) int { return cmp.Compare(a.catchUpBytes(), b.catchUpBytes()) })
		u, _ := r.oldestCatchUp()
		rt.abandonCatchUp(r, u, "the log has outgrown --catch-up-log-bytes; raise that or --snapshot-rate-bytes")
		r.lead.endCatchUp(u.replica)
		rt.replicas.markDirty(r) // so that its status is published
	}
}

// abandonCatchUp counts and logs a catch-up that is about to end without success.
func (rt *retention) abandonCatchUp(r *replica, u catchUp, reason string) {
	rt.counters.CatchUpsAbandoned++
	rt.cfg.Logger.Warn("no longer keeping the log for a replica that is catching up; it may need another snapshot",
		"shard", r.shard, "store", r.stores[u.replica], "bytes", r.log.bytesAfter(u.index), "reason", reason)
}
