package replica

import (
	"fmt"

	"github.com/carillon-scheduler/carillon/store"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

// SnapshotRequest requests that a shard's rows be streamed to another store. The caller must take a snapshot of the
// engine before the next turn, send it with WriteSnapshot, and report the result to SnapshotSent. No other snapshot is
// requested until then.
type SnapshotRequest struct {
	Shard uint32
	// To is the id of the replica that needs the snapshot, and Store is its store.
	To    uint64
	Store string

	from, term uint64
}

// sendGate limits a store to one outgoing snapshot at a time. It is taken when raftLog.Snapshot grants raft a
// snapshot.
type sendGate struct {
	taken bool
	shard uint32
	// requested is true once the SnapshotRequest has been issued.
	requested bool
}

// Snapshot is called by raft when a peer needs entries that have been truncated. It returns only the applied position
// and configuration. The rows that are actually sent are at least that recent; see SnapshotRequest.
func (l *raftLog) Snapshot() (*raftpb.Snapshot, error) {
	if l.sending == nil || l.sending.taken || l.yields {
		return nil, raft.ErrSnapshotTemporarilyUnavailable
	}
	at, conf := l.state()
	if at.index == 0 {
		return nil, raft.ErrSnapshotTemporarilyUnavailable
	}
	l.sending.taken, l.sending.shard = true, l.shard
	return newSnapshot(at, conf), nil
}

func newSnapshot(at position, conf *raftpb.ConfState) *raftpb.Snapshot {
	return &raftpb.Snapshot{Metadata: &raftpb.SnapshotMetadata{ConfState: conf, Index: &at.index, Term: &at.term}}
}

// snapshotter tracks the snapshots that this store sends and receives.
type snapshotter struct {
	cfg      *Config
	replicas *replicaSet
	out      *outbox
	sending  sendGate
	// installs holds the shards whose snapshots are being installed.
	installs map[uint32]bool
}

// requestSend turns raft's message into a request to stream the rows.
func (s *snapshotter) requestSend(r *replica, m *raftpb.Message, to string) {
	req := SnapshotRequest{Shard: r.shard, To: m.GetTo(), Store: to, from: m.GetFrom(), term: m.GetTerm()}
	if to == "" {
		s.finishSend(req, false)
		return
	}
	if r.lead != nil {
		r.lead.beginCatchUp(req.To, m.GetSnapshot().GetMetadata().GetIndex())
	}
	s.sending.requested = true
	s.out.next.Snapshots = append(s.out.next.Snapshots, req)
	s.out.counters.SnapshotsAsked++
}

// SnapshotSent reports whether a requested snapshot has reached its recipient for installation.
func (c *Core) SnapshotSent(req SnapshotRequest, arrived bool) { c.snapshots.finishSend(req, arrived) }

func (s *snapshotter) finishSend(req SnapshotRequest, arrived bool) {
	s.sending = sendGate{}
	r := s.replicas.byID[req.Shard]
	if r == nil || r.id != req.from || r.lead == nil {
		return
	}
	status := raft.SnapshotFinish
	if !arrived {
		status = raft.SnapshotFailure
		r.lead.endCatchUp(req.To)
	}
	r.node.ReportSnapshot(req.To, status)
	s.replicas.markDirty(r)
}

// dropTransfers cleans up after a removed replica. It frees the send gate if the replica took it but issued no request
// yet, and aborts the replica's incoming snapshot.
func (s *snapshotter) dropTransfers(r *replica) {
	if s.sending.taken && s.sending.shard == r.shard && !s.sending.requested {
		s.sending = sendGate{}
	}
	if r.incoming != nil {
		s.out.next.Aborts = append(s.out.next.Aborts, r.incoming.rows)
		r.incoming = nil
	}
}

// Install is a received snapshot to install in the engine. The caller must call Core.Installed once it is durable.
type Install struct {
	Shard uint32
	Rows  store.Import
}

// StepSnapshot offers raft a snapshot from ReadSnapshot. If raft does not accept it, its import is returned in a
// turn's Aborts.
func (c *Core) StepSnapshot(got Received) {
	r := c.replicas.byID[got.Shard]
	if r == nil || r.id != got.to || r.incoming != nil || r.installing != nil {
		c.out.next.Aborts = append(c.out.next.Aborts, got.rows)
		return
	}
	r.incoming, r.isOffered = &got, false
	r.offerSnapshot()
	c.replicas.markDirty(r)
}

// offerSnapshot passes the incoming snapshot to raft once the backlog is empty. Raft adopts the snapshot's configuration at once, so
// no earlier entry may be applied afterwards.
func (r *replica) offerSnapshot() {
	got := r.incoming
	if got == nil || r.isOffered || !r.backlog.isEmpty() {
		return
	}
	r.isOffered = true
	// The rows result from committed entries, so they are valid whoever leads now. Attribute them to the current
	// leader, so that they need not be sent again just because the sender has lost its leadership.
	if now := r.node.BasicStatus(); now.GetTerm() > got.term && now.Lead != raft.None {
		got.from, got.term = now.Lead, now.GetTerm()
	}
	// An error means that raft dropped the message; then no append brings the snapshot, and the import is aborted.
	_ = r.node.Step(&raftpb.Message{
		Type: raftpb.MsgSnap.Enum(), From: &got.from, To: &got.to, Term: &got.term,
		Snapshot: newSnapshot(got.applied.position, got.conf),
	})
}

// beginInstall is called when raft accepts a snapshot. The accompanying hard state must be durable before the snapshot
// is installed. No Ready is taken from the replica until the installation is complete.
func (s *snapshotter) beginInstall(r *replica, m *raftpb.Message, w *write) {
	at := m.GetSnapshot().GetMetadata()
	if r.incoming == nil || r.incoming.applied.index != at.GetIndex() || r.incoming.applied.term != at.GetTerm() {
		panic(fmt.Sprintf("replica: shard %d: raft accepted a snapshot at index %d that was never received", r.shard, at.GetIndex()))
	}
	if !s.cfg.Faults.SplitKeepsStaleCopy {
		r.split.discard(w.batch) // the entries that the snapshot skips are never mirrored
	}
	r.installing = &installation{got: r.incoming, append: m}
	r.incoming = nil
	s.installs[r.shard] = true
	w.installs = append(w.installs, r)
}

// requestInstall is called when the hard state that accompanies r's snapshot is durable.
func (s *snapshotter) requestInstall(r *replica) {
	if r.gone {
		delete(s.installs, r.shard)
		s.out.next.Aborts = append(s.out.next.Aborts, r.installing.got.rows)
		return
	}
	s.out.next.Installs = append(s.out.next.Installs, Install{Shard: r.shard, Rows: r.installing.got.rows})
}

// installation is a snapshot that is being installed, with raft's append message that waits for it.
type installation struct {
	got    *Received
	append *raftpb.Message
}

// refuseUnwanted aborts an import that raft did not accept. An accepted one appears in the first Ready.
func (s *snapshotter) refuseUnwanted(r *replica) {
	if r.incoming == nil || !r.isOffered {
		return
	}
	s.out.next.Aborts = append(s.out.next.Aborts, r.incoming.rows)
	r.incoming = nil
	s.out.counters.SnapshotsRefused++
}

// Installed reports that a snapshot has durably replaced the shard's rows, and resumes the replica from there. A
// non-nil err is the engine's error, and makes the next turn fail.
func (c *Core) Installed(shard uint32, err error) {
	if err = c.snapshots.finishInstall(shard, err); err != nil && c.out.broken == nil {
		c.out.broken = fmt.Errorf("install snapshot of shard %d: %w", shard, err)
	}
}

// finishInstall resets a replica to its snapshot, unless the installation failed with err.
func (s *snapshotter) finishInstall(shard uint32, err error) error {
	delete(s.installs, shard)
	r := s.replicas.byID[shard]
	if err != nil || r == nil || r.installing == nil {
		return err
	}
	got, deferredAppend := r.installing.got, r.installing.append
	r.installing = nil
	r.deferredAppend = deferredAppend
	r.log.reset(got.applied.position)
	r.applied, r.gen = got.applied, got.gen
	r.noteConf(got.conf, nil)
	r.learnStores(got.placed(r.stores))
	r.identityDirty = true
	r.hard.commit = max(r.hard.commit, got.applied.index, deferredAppend.GetCommit())
	r.rows.Forget()
	if err := r.openMachine(s.cfg); err != nil {
		return err
	}
	s.out.counters.SnapshotsInstalled++
	s.replicas.markDirty(r)
	return nil
}

// placed returns the sender's replicas and their stores. A store in known takes precedence over the sender's.
func (r *Received) placed(known map[uint64]string) []Placed {
	var placed []Placed
	for id, at := range r.stores {
		if own, ok := known[id]; ok {
			at = own
		}
		placed = append(placed, Placed{ID: id, Store: at})
	}
	return placed
}

// reset empties the log so that it continues after the given position.
func (l *raftLog) reset(at position) {
	l.truncated, l.last, l.terms = at, at.index, []position{at}
	l.offsets, l.bytes, l.recent, l.recentBytes = nil, 0, nil, 0
}

// abandonImports returns the received snapshots that will never be installed. It is called after the last turn.
func (s *snapshotter) abandonImports(turns []unsynced) []store.Import {
	rows := s.out.next.Aborts
	for _, in := range s.out.next.Installs {
		rows = append(rows, in.Rows)
	}
	for _, turn := range turns {
		for _, r := range turn.installs {
			rows = append(rows, r.installing.got.rows)
		}
	}
	for _, r := range s.replicas.all {
		if r.incoming != nil {
			rows = append(rows, r.incoming.rows)
		}
	}
	return rows
}
