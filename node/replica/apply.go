package replica

import (
	"fmt"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/store"
)

// applier decides when and where committed entries are applied, and reports their results.
type applier struct {
	cfg       *Config
	engine    store.Engine
	replicas  *replicaSet
	out       *outbox
	leaders   *leaders
	retention *retention
	splits    *splitter
}

// applyWaiting takes the results of an Apply that has run outside the loop, and applies the entries that belong in this turn. It
// stops after an entry that requests a verification, because the rows must be committed exactly as that entry left them.
func (ap *applier) applyWaiting(r *replica, w *write) error {
	if a := r.applying; a != nil && a.isDone {
		r.applying = nil
		if err := ap.finishApply(a, w); err != nil {
			return err
		}
	}
	for ap.applyModeOf(r) == applyInTurn {
		a := ap.newApply(r, ap.splits.stateFor(r, w.batch))
		a.applyEntries()
		r.appliedDirty = true
		if err := ap.finishApply(&a, w); err != nil {
			return err
		}
	}
	return nil
}

func (ap *applier) newApply(r *replica, state rows.State) Apply {
	return Apply{
		replica: r, engine: ap.engine, faults: &ap.cfg.Faults, state: state, entries: r.backlog.entries,
		mine: r.inflight, isLeader: r.leads(), tally: r.tally, applied: r.applied,
	}
}

// scheduleBacklog arranges for what a turn has left of the backlog. The turn's batch must be committed, so that it precedes that
// of an Apply.
func (ap *applier) scheduleBacklog(r *replica) {
	switch ap.applyModeOf(r) {
	case applyInTurn:
		ap.replicas.markDirty(r)
	case applyOutside:
		a := ap.newApply(r, &r.state)
		a.meta, a.rows = &storagev1.Meta{CancelledHeir: r.meta().GetCancelledHeir()}, r.rows.Counters()
		r.applying = &a
		ap.out.next.Applies = append(ap.out.next.Applies, &a)
	}
}

// ApplyDone reports that a.Run has returned. Applies may be reported in any order.
func (c *Core) ApplyDone(a *Apply) {
	a.isDone = true
	if r := a.replica; r.gone {
		r.rows.Release()
	} else {
		c.replicas.markDirty(r)
	}
}

// finishApply brings the replica and raft up to date with the entries that a has applied.
func (ap *applier) finishApply(a *Apply, w *write) error {
	if a.err != nil {
		return a.err
	}
	r, entries := a.replica, a.entries[:a.count]
	if last := entries[a.count-1]; isConfChange(last) {
		if err := r.applyConfChange(last); err != nil {
			return fmt.Errorf("apply entry %d: %w", last.GetIndex(), err)
		}
	}
	r.applied, r.everywhere = a.applied, max(r.everywhere, a.everywhere)
	ap.out.countApply(a)
	for _, o := range a.outcomes {
		ap.reportApplied(r, o)
	}
	ap.out.requestVerifies(r, a.verifies)
	// This replaces the responses in raft's own messages, which divide the entries differently. Raft must know the exact applied
	// index, because it reads all later entries when it campaigns, and the log may be truncated up to there.
	r.stepLocal(&raftpb.Message{Type: raftpb.MsgStorageApplyResp.Enum(), From: new(raft.LocalApplyThread), To: &r.id, Entries: entries})
	if isConfChange(entries[a.count-1]) {
		ap.leaders.repeatTakeOver(r)
	}
	r.backlog.drop(a.count)
	r.backlog.writesPerEntry = a.writes / a.count
	r.log.evict(ap.retention.evictable(r), ap.retention.keepInMemory(r))
	return ap.splits.follow(r, w)
}

// reportApplied emits the effects of an entry that a leader has applied, and the results if it proposed the entry.
func (ap *applier) reportApplied(r *replica, o entryOutcome) {
	if r.lead.established {
		ap.out.emitLeadership(r, Event{Kind: Applied, Effects: o.effects})
	}
	mine := r.takeInflight(o.entry)
	if mine == nil {
		return
	}
	r.hasResults = true
	for i, p := range mine.proposals {
		ap.out.next.Results = append(ap.out.next.Results, Delivery{done: p.Done, result: o.results[i]})
	}
	// The proposals share the queue's backing array, which may outlive them.
	clear(mine.proposals)
	if mine.leaderStart {
		r.lead.started = true
		ap.leaders.establish(r)
	}
}

func (r *replica) applyConfChange(e *raftpb.Entry) error {
	var change raftpb.ConfChangeI
	var err error
	if e.GetType() == raftpb.EntryConfChange {
		cc := &raftpb.ConfChange{}
		change, err = cc, proto.Unmarshal(e.Data, cc)
	} else {
		cc := &raftpb.ConfChangeV2{}
		change, err = cc, proto.Unmarshal(e.Data, cc)
	}
	if err != nil {
		return fmt.Errorf("decode configuration change: %w", err)
	}
	if r.isMembershipFrozen() && !change.AsV2().LeaveJoint() {
		return nil // every replica skips it; see split_seal.go
	}
	r.noteConf(r.node.ApplyConfChange(change), change.AsV2().GetContext())
	r.identityDirty = true
	return nil
}
