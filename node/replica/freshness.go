package replica

import (
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

// The age of a replica's rows is the time since its last contact with the group whose commit index it has applied. For a follower,
// a contact is a heartbeat from the leader. For a leader, it is the moment by which a majority had responded to heartbeats. The
// timestamps of entries cannot be used, because an idle shard writes none.
//
// Raft caps the commit index in a heartbeat at what the follower has, which would make a lagging follower look current. An
// established leader therefore puts its own commit index in the heartbeat's Index field, which raft does not use. A leader that is
// not established yet leaves it 0, and its heartbeats do not count.

// maxPendingContacts bounds the contacts that a lagging replica remembers.
const maxPendingContacts = 16

// contact records that the group's commit index was commit at a local time.
type contact struct {
	commit uint64
	at     time.Time
}

// freshness tracks when a replica's rows were last known to be current.
type freshness struct {
	// currentAt is the time of the latest contact whose commit index is applied. It is zero if there was none.
	currentAt time.Time
	// pending are later contacts, oldest first.
	pending []contact
}

// add records a contact. At the limit it replaces the newest one, which can only overstate the age.
func (f *freshness) add(c contact) {
	f.pending = append(f.pending[:min(len(f.pending), maxPendingContacts-1)], c)
}

// advance moves currentAt to the latest contact that the applied index covers.
func (f *freshness) advance(applied uint64) {
	f.pending = slices.DeleteFunc(f.pending, func(c contact) bool {
		if c.commit <= applied && c.at.After(f.currentAt) {
			f.currentAt = c.at
		}
		return c.commit <= applied
	})
}

// stampHeartbeat adds an established leader's commit index to an outgoing heartbeat.
func (r *replica) stampHeartbeat(m *raftpb.Message) {
	if m.GetType() == raftpb.MsgHeartbeat && r.lead != nil && r.lead.established {
		m.Index = new(r.hard.commit)
	}
}

// noteContact records the arrival time of a message that Step has processed.
func (ro *router) noteContact(from string, pm PeerMessage, at time.Time) {
	r, m := ro.replicas.byID[pm.Shard], pm.Message
	isHeartbeat, isResponse := m.GetType() == raftpb.MsgHeartbeat, m.GetType() == raftpb.MsgHeartbeatResp
	if !isHeartbeat && !isResponse || r == nil || m.GetTo() != r.id || r.stores[m.GetFrom()] != from {
		return
	}
	switch l := r.lead; {
	case isHeartbeat && m.GetIndex() > 0 && m.GetTerm() >= r.hard.term:
		r.freshness.add(contact{commit: m.GetIndex(), at: at})
	case isResponse && l != nil && l.established && m.GetTerm() == l.term:
		l.respondedAt[r.id], l.respondedAt[m.GetFrom()] = at, at
		confirmed := l.majorityTime(r.conf.GetVoters())
		if outgoing := r.conf.GetVotersOutgoing(); len(outgoing) > 0 {
			confirmed = slices.MinFunc([]time.Time{confirmed, l.majorityTime(outgoing)}, time.Time.Compare)
		}
		r.freshness.add(contact{commit: r.hard.commit, at: confirmed})
	}
}

// majorityTime returns the latest time at or after which a majority of the voters has responded. It is zero if none has yet.
func (l *leadership) majorityTime(voters []uint64) time.Time {
	times := make([]time.Time, 0, 8)
	for _, id := range voters {
		times = append(times, l.respondedAt[id])
	}
	slices.SortFunc(times, time.Time.Compare)
	return times[(len(times)-1)/2]
}

// Staleness returns the age of the shard's committed rows on this store, measured on the monotonic clock. isKnown is false if the
// replica has not been current since the process started.
func (h *Host) Staleness(shard uint32) (age time.Duration, isKnown bool) {
	s, _ := h.StatusOf(shard)
	switch {
	case s.Established && len(s.Conf.Voters) == 1 && len(s.Conf.Outgoing) == 0:
		return 0, true // nothing can be committed without this replica
	case s.currentAt.IsZero():
		return 0, false
	}
	return time.Since(s.currentAt), true
}
