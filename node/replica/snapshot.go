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

// requestSnapshot turns raft's message into a request to stream the rows.
func (c *Core) requestSnapshot(r *replica, m *raftpb.Message, to string) {
	req := SnapshotRequest{Shard: r.shard, To: m.GetTo(), Store: to, from: m.GetFrom(), term: m.GetTerm()}
	if to == "" {
		c.SnapshotSent(req, false)
		return
	}
	if r.lead != nil {
		r.lead.beginCatchUp(req.To, m.GetSnapshot().GetMetadata().GetIndex())
	}
	c.sending.requested = true
	c.out.Snapshots = append(c.out.Snapshots, req)
	c.counters.SnapshotsAsked++
}

// SnapshotSent reports whether a requested snapshot has reached its recipient for installation.
func (c *Core) SnapshotSent(req SnapshotRequest, arrived bool) {
	c.sending = sendGate{}
	r := c.byID[req.Shard]
	if r == nil || r.id != req.from || r.lead == nil {
		return
	}
	status := raft.SnapshotFinish
	if !arrived {
		status = raft.SnapshotFailure
		r.lead.endCatchUp(req.To)
	}
	r.node.ReportSnapshot(req.To, status)
	c.markDirty(r)
}

// dropTransfers cleans up after a removed replica. It frees the send gate if the replica took it but issued no request
// yet, and aborts the replica's incoming snapshot.
func (c *Core) dropTransfers(r *replica) {
	if c.sending.taken && c.sending.shard == r.shard && !c.sending.requested {
		c.sending = sendGate{}
	}
	if r.incoming != nil {
		c.out.Aborts = append(c.out.Aborts, r.incoming.rows)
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
	r := c.byID[got.Shard]
	if r == nil || r.id != got.to || r.incoming != nil || r.installing != nil {
		c.out.Aborts = append(c.out.Aborts, got.rows)
		return
	}
	r.incoming, r.isOffered = &got, false
	r.offerSnapshot()
	c.markDirty(r)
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
func (c *Core) beginInstall(r *replica, m *raftpb.Message, w *write) {
	at := m.GetSnapshot().GetMetadata()
	if r.incoming == nil || r.incoming.applied.index != at.GetIndex() || r.incoming.applied.term != at.GetTerm() {
		panic(fmt.Sprintf("replica: shard %d: raft accepted a snapshot at index %d that was never received", r.shard, at.GetIndex()))
	}
	if !c.cfg.Faults.SplitKeepsStaleCopy {
		r.split.discard(w.batch) // the entries that the snapshot skips are never mirrored
	}
	r.installing = &installation{got: r.incoming, append: m}
	r.incoming = nil
	c.installs[r.shard] = true
	w.installs = append(w.installs, r)
}

// installation is a snapshot that is being installed, with raft's append message that waits for it.
type installation struct {
	got    *Received
	append *raftpb.Message
}

// refuseUnwanted aborts an import that raft did not accept. An accepted one appears in the first Ready.
func (c *Core) refuseUnwanted(r *replica) {
	if r.incoming == nil || !r.isOffered {
		return
	}
	c.out.Aborts = append(c.out.Aborts, r.incoming.rows)
	r.incoming = nil
	c.counters.SnapshotsRefused++
}

// Installed reports that a snapshot has durably replaced the shard's rows, and resumes the replica from there. A
// non-nil err is the engine's error, and makes the next turn fail.
func (c *Core) Installed(shard uint32, err error) {
	delete(c.installs, shard)
	if err == nil {
		err = c.resume(shard)
	}
	if err != nil && c.broken == nil {
		c.broken = fmt.Errorf("install snapshot of shard %d: %w", shard, err)
	}
}

// resume resets a replica to the snapshot that was just installed.
func (c *Core) resume(shard uint32) error {
	r := c.byID[shard]
	if r == nil || r.installing == nil {
		return nil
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
	if err := r.openMachine(c); err != nil {
		return err
	}
	c.counters.SnapshotsInstalled++
	c.markDirty(r)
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
