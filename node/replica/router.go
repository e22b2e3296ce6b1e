package replica

import (
	"slices"

	"go.etcd.io/raft/v3/raftpb"
)

// router delivers raft's outgoing messages, and checks the senders of incoming ones.
type router struct {
	cfg       *Config
	replicas  *replicaSet
	out       *outbox
	snapshots *snapshotter
}

// release delivers messages that were waiting for a sync, unless their replica has been removed.
func (ro *router) release(rs responses) {
	if !rs.replica.gone {
		ro.pass(rs)
		ro.replicas.markDirty(rs.replica)
	}
}

// pass delivers messages immediately, to the local replica or to its peers.
func (ro *router) pass(rs responses) {
	for _, m := range rs.messages {
		if m.GetTo() == rs.replica.id {
			rs.replica.stepLocal(m)
		} else {
			ro.send(rs.replica, m)
		}
	}
}

// send adds a message to the frame for its recipient's store.
func (ro *router) send(r *replica, m *raftpb.Message) {
	to, ok := r.stores[m.GetTo()]
	if m.GetType() == raftpb.MsgSnap {
		ro.snapshots.requestSend(r, m, to)
		return
	}
	if !ok || r.canDrop(m) {
		return
	}
	r.stampHeartbeat(m)
	if announcement := r.takeAnnouncementFor(m); announcement != nil {
		ro.addToFrame(to, PeerMessage{Shard: r.shard, Message: announcement})
	}
	ro.addToFrame(to, PeerMessage{Shard: r.shard, Message: m})
}

func (ro *router) addToFrame(to string, m PeerMessage) {
	at := slices.IndexFunc(ro.out.next.Frames, func(f Frame) bool { return f.To == to })
	if at < 0 {
		at = len(ro.out.next.Frames)
		ro.out.next.Frames = append(ro.out.next.Frames, Frame{To: to, From: ro.cfg.Store})
	}
	f := &ro.out.next.Frames[at]
	f.Messages = append(f.Messages, m)
}

// acceptsSender reports whether the store named from may send m. A replica id belongs to one store permanently. A
// message under that id from another store comes from a wiped or copied disk, and must be ignored. If the id's store
// is not known yet, messages from group members and leaders are trusted, because this store may receive them before it
// learns the desired membership.
func (ro *router) acceptsSender(r *replica, from string, m *raftpb.Message) bool {
	if ro.cfg.Faults.AmnesiacVoter {
		return true
	}
	at, known := r.stores[m.GetFrom()]
	if known {
		return at == from
	}
	switch m.GetType() {
	case raftpb.MsgApp, raftpb.MsgHeartbeat:
	default:
		if !r.inGroup(m.GetFrom()) {
			return false
		}
	}
	r.learnStores([]Placed{{ID: m.GetFrom(), Store: from}})
	return true
}
