package replica

import (
	"context"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/tracker"
)

// Progress is the replication progress of one replica, as seen by its leader.
type Progress struct {
	ReplicaID uint64
	// Match is the last entry known to be on the replica's disk. Lag is the number of the leader's entries after
	// Match.
	Match, Lag uint64
	Learner    bool
	// Snapshot is true while the replica is being sent a snapshot. Active is true if it has responded within the last
	// two election timeouts.
	Snapshot, Active bool
}

// Progress returns, by shard, the progress of every replica of the groups that this store leads, including the leader.
func (c *Core) Progress() map[uint32][]Progress {
	all := map[uint32][]Progress{}
	for _, r := range c.replicas.all {
		if r.lead == nil {
			continue
		}
		r.node.WithProgress(func(id uint64, kind raft.ProgressType, pr tracker.Progress) {
			p := Progress{
				ReplicaID: id, Match: pr.Match, Learner: kind == raft.ProgressTypeLearner,
				Snapshot: pr.State == tracker.StateSnapshot, Active: pr.RecentActive || id == r.id || r.lead.recentlySeen(id),
			}
			if id != r.id && r.log.last > pr.Match {
				p.Lag = r.log.last - pr.Match
			}
			all[r.shard] = append(all[r.shard], p)
		})
	}
	return all
}

func (r *replica) noteLastSeen() {
	r.node.WithProgress(func(id uint64, _ raft.ProgressType, pr tracker.Progress) {
		if pr.RecentActive {
			r.lead.lastSeen[id] = r.lead.ticks
		}
	})
}

func (l *leadership) recentlySeen(id uint64) bool {
	at, ok := l.lastSeen[id]
	return ok && l.ticks-at < electionTicks
}

// Progress calls Core.Progress on the loop.
func (h *Host) Progress(ctx context.Context) (map[uint32][]Progress, error) {
	ch := make(chan map[uint32][]Progress, 1)
	if !h.mail.call(func(c *Core) { ch <- c.Progress() }) {
		return nil, ErrStopped
	}
	select {
	case all := <-ch:
		return all, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}
