package replica

import (
	"time"

	"github.com/carillon-scheduler/carillon/store"
	"go.etcd.io/raft/v3"
)

// Status is the state of a shard's replica.
type Status struct {
	Shard     uint32
	ReplicaID uint64
	// Leader is true if raft elected this replica in Term. LeaderStore is the current leader's store, if known.
	Leader      bool
	LeaderStore string
	Term        uint64
	// Established is true if the replica serves requests. Degraded is true if it does so although the control plane
	// has not recorded its leadership.
	Established bool
	Degraded    bool

	Applied, Commit uint64
	// Conf is the group's applied configuration, and Gen is its placement generation. Before the replica has a
	// configuration, Gen is the generation that created it. A configuration published at Gen or later without this
	// replica has removed it permanently. Installing is true while a snapshot is replacing the rows.
	Conf       Conf
	Gen        uint64
	Installing bool
	// The log entries from LogFirst through LogLast are on disk, and their total size is LogBytes.
	LogFirst, LogLast, LogBytes uint64
	// CatchUpLogBytes is the part of LogBytes that is kept for replicas that are being rebuilt from snapshots.
	CatchUpLogBytes uint64
	// Hold says which entries are kept for the archive, and HeldLogBytes is their part of LogBytes.
	Hold         Hold
	HeldLogBytes uint64
	// Rows counts the state machine's reads and writes.
	Rows store.Counters
	// Split describes the shard's split. A sealed replica is never Established.
	Split SplitStatus

	// currentAt is when the rows were last known to be current; see Host.Staleness.
	currentAt time.Time
}

// HasRows reports whether the replica has received the shard's rows. A new learner gets them together with its first configuration.
func (s Status) HasRows() bool { return len(s.Conf.Voters) > 0 }

func (c *Core) statusOf(r *replica) Status {
	s := Status{
		Shard: r.shard, ReplicaID: r.id, LeaderStore: r.stores[r.soft.Lead], Term: r.hard.term,
		Applied: r.applied.index, Commit: max(r.hard.commit, r.applied.index),
		LogFirst: r.log.truncated.index + 1, LogLast: r.log.last, LogBytes: r.log.bytes, CatchUpLogBytes: r.catchUpBytes(),
		Hold: r.hold, HeldLogBytes: c.retention.heldBytes(r), Conf: r.view, Gen: r.gen, Installing: r.installing != nil,
		Rows: r.rowCounters(), Split: r.splitStatus(), currentAt: r.freshness.currentAt,
	}
	if r.soft.Lead == r.id && r.soft.RaftState == raft.StateLeader {
		s.LeaderStore = c.cfg.Store
	}
	if l := r.lead; l != nil {
		s.Leader, s.Established = true, l.established && !s.Split.Sealed
		s.Degraded = l.established && l.lease != leaseHeld
	}
	return s
}
