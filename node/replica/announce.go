package replica

import (
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Raft sends every follower an empty append as soon as an entry is committed. The follower syncs and responds, which doubles the
// cost of an entry at low load. A write does not need followers to apply its entry. A leader therefore drops these messages,
// and followers learn the commit index from the next append or heartbeat. Stale reads at a follower lag by as much. Raft tolerates
// lost messages, so this cannot affect safety.

// announcements decides which of a leader's announcements of the commit index are dropped.
type announcements struct {
	// commandIndex is the index of the latest entry with ordinary commands. Only its commit may go unannounced, so that a new
	// leadership, a configuration change, a verification or a split takes effect on followers at once.
	commandIndex uint64
	// commit holds, by replica id, the commit index of the latest append that raft produced for it.
	commit map[uint64]uint64
	// readingUntil holds, by replica id, the tick of the leadership until which the replica may be waiting to serve a read.
	readingUntil map[uint64]int
	// dropped holds, by learner id, the latest append for it if that was dropped.
	dropped map[uint64]*raftpb.Message
}

func newAnnouncements() announcements {
	return announcements{commit: map[uint64]uint64{}, readingUntil: map[uint64]int{}, dropped: map[uint64]*raftpb.Message{}}
}

// noteProposed records that f has been placed in the log.
func (l *leadership) noteProposed(f *inflightEntry) {
	if !f.leaderStart && !slices.ContainsFunc(f.entry.Commands, concernsFollowers) {
		l.announcements.commandIndex = f.index
	}
}

func concernsFollowers(cmd *storagev1.Command) bool {
	return cmd.Verify != nil || cmd.BeginSplit != nil || cmd.CancelSplit != nil || cmd.SealSplit != nil
}

// noteRead records that a follower has requested a read index. It is sent every announcement until a heartbeat has gone out.
func (l *leadership) noteRead(follower uint64) {
	l.announcements.readingUntil[follower] = l.ticks + heartbeatTicks + 1
}

// canDrop reports whether m only announces a commit index that its recipient does not need yet. An empty append that repeats the
// previous index is kept, because raft uses it to find out whether entries were lost.
func (r *replica) canDrop(m *raftpb.Message) bool {
	if r.lead == nil || m.GetType() != raftpb.MsgApp {
		return false
	}
	a := &r.lead.announcements
	isNew := m.GetCommit() > a.commit[m.GetTo()]
	a.commit[m.GetTo()] = m.GetCommit()
	isReading := r.lead.ticks < a.readingUntil[m.GetTo()]
	isDropped := isNew && len(m.GetEntries()) == 0 && m.GetCommit() == a.commandIndex && !isReading && !r.changing()
	delete(a.dropped, m.GetTo())
	if isDropped && r.isLearner(m.GetTo()) {
		a.dropped[m.GetTo()] = m
	}
	return isDropped
}

// takeAnnouncementFor returns the dropped announcement that must accompany m, if m brings a learner its read index. A standby reads
// several times a second, so noteRead would send it every announcement.
func (r *replica) takeAnnouncementFor(m *raftpb.Message) *raftpb.Message {
	if r.lead == nil || m.GetType() != raftpb.MsgReadIndexResp {
		return nil
	}
	announcement := r.lead.announcements.dropped[m.GetTo()]
	delete(r.lead.announcements.dropped, m.GetTo())
	return announcement
}
