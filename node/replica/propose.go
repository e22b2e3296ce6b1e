package replica

import (
	"cmp"
	"encoding/binary"
	"fmt"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
)

// inflightEntry is an entry that this leader has proposed and not yet applied. A shard has at most one. It keeps the
// commands in decoded form, so that the leader need not decode its own entry.
type inflightEntry struct {
	term uint64
	// index is 0 until raft has placed the entry in the log.
	index       uint64
	entry       *storagev1.Entry
	proposals   []shard.Command
	leaderStart bool
	// relaxed is true if the replica is its group's only member and all the proposals are Relaxed.
	relaxed bool
	// isPreread is true once CheckNewIDs has processed the entry.
	isPreread bool
}

// proposer queues commands and turns them into log entries.
type proposer struct {
	cfg       *Config
	replicas  *replicaSet
	out       *outbox
	admission *admission
	// stalls is updated by Core.Awake. If that is never called, no stall is detected.
	stalls stallDetector
}

// Propose queues a command for the next entry of its shard. The outcome is delivered in a later turn's Results.
func (c *Core) Propose(p shard.Command) { c.proposer.submit(p) }

func (pr *proposer) submit(p shard.Command) {
	r := pr.replicas.byID[p.Shard]
	if p.Encoded == nil {
		encoded, err := p.Command.MarshalVT()
		if err != nil {
			pr.out.refuse(p, fmt.Errorf("encode command: %w", err))
			return
		}
		p.Encoded = encoded
	}
	switch {
	case r == nil:
		pr.out.refuse(p, ErrNoReplica)
	case pr.replicas.stopping:
		pr.out.refuse(p, ErrStopped)
	case len(p.Encoded) > MaxCommandBytes:
		pr.out.refuse(p, ErrTooLarge)
	case r.refusesAsSealed(p):
		pr.out.refuseAsSealed(r, p)
	case !r.leads():
		pr.out.refuse(p, r.notLeader())
	case p.Command.GetSealSplit() != nil && !r.canProposeSeal(p.Command.SealSplit.Split):
		pr.out.refuse(p, ErrSealNotReady)
	case !pr.admission.enqueue(r, p):
		pr.out.counters.Shed++
		pr.out.refuse(p, ErrOverloaded)
	default:
		pr.replicas.markDirty(r)
	}
}

// proposeNext proposes the shard's next entry, unless one is in flight. The first entry of a leadership is
// LeaderStart. Queued commands follow once the leadership is established.
func (pr *proposer) proposeNext(r *replica, stampMS int64) {
	r.queue.sheddable.stamp(stampMS)
	if r.inflight != nil || r.transferTicks > 0 || pr.replicas.stopping {
		return
	}
	if !r.lead.startProposed {
		pr.proposeLeaderStart(r, stampMS)
		return
	}
	if !r.lead.established {
		return
	}
	cut := r.queue.next(pr.admission.sheddableShare)
	if cut.commands() == 0 {
		return
	}
	batch := r.queue.proposals(cut)
	f := &inflightEntry{term: r.lead.term, proposals: batch}
	f.entry = &storagev1.Entry{
		Term: f.term, StampMs: stampMS, Commands: make([]*storagev1.Command, len(batch)), Everywhere: r.matched(),
		ResumedMs: max(pr.stalls.resumedMS(), r.lead.stalls.resumedMS()),
	}
	data := appendEntryHead(make([]byte, 0, cut.bytes()+len(batch)*4+32), f.term, stampMS)
	f.relaxed = r.onlyVoter() && len(r.conf.Learners) == 0
	for i, p := range batch {
		f.entry.Commands[i] = p.Command
		f.relaxed = f.relaxed && p.Relaxed
		data = appendEntryCommand(data, p.Encoded)
	}
	data = appendEntryTail(data, f.entry)
	if !r.propose(f, data) {
		return
	}
	pr.readAhead(r, f.entry)
	for i := range batch {
		batch[i].Encoded = nil
	}
	pr.admission.dequeue(r, cut)
	pr.countEntry(len(batch), len(data))
}

// prefetchStride is about how many ready rows share one of the engine's blocks.
const prefetchStride = 32

// readAhead prefetches the rows that the entry's claims select and that are not in the cache. The picks of a stream are adjacent,
// so one in prefetchStride loads the blocks of the others.
func (pr *proposer) readAhead(r *replica, e *storagev1.Entry) {
	if pr.cfg.ReadAhead == nil {
		return
	}
	type stream struct {
		queue, tenant, fairnessKey string
		priority                   uint32
	}
	misses := map[stream]int{}
	for _, cmd := range e.Commands {
		for _, key := range cmd.GetClaim().GetPicks() {
			if len(key) == 0 || key[0] != keys.KindReady || r.rows.Holds(key) {
				continue
			}
			ref, err := query.DecodeReady(key)
			s := stream{ref.Queue, ref.Tenant, ref.FairnessKey, ref.Priority}
			if misses[s]++; err == nil && misses[s]%prefetchStride == 1 {
				pr.cfg.ReadAhead(r.shard, key)
			}
		}
	}
}

// proposeLeaderStart proposes the first entry of a leadership, which also raises the shard to bound.BaseLevel. The applied state may be
// behind the log, but repeating a raise is harmless.
func (pr *proposer) proposeLeaderStart(r *replica, stampMS int64) {
	commands := []*storagev1.Command{{LeaderStart: &storagev1.LeaderStart{Term: r.lead.term, Store: pr.cfg.Store}}}
	level := cmp.Or(pr.cfg.Faults.FirstLevel, bound.BaseLevel)
	if meta := r.meta(); meta != nil && meta.Level < level {
		commands = append(commands, &storagev1.Command{RaiseLevel: &storagev1.RaiseLevel{Level: level}})
	}
	f := &inflightEntry{term: r.lead.term, leaderStart: true}
	f.entry = &storagev1.Entry{Term: f.term, StampMs: stampMS, Commands: commands}
	data, err := f.entry.MarshalVT()
	if err != nil {
		panic(err) // we built this message, so it always encodes
	}
	r.lead.startProposed = r.propose(f, data)
}

func (pr *proposer) countEntry(commands, bytes int) {
	pr.out.counters.EntriesProposed++
	pr.out.counters.CommandsProposed += uint64(commands)
	pr.out.counters.BytesProposed += uint64(bytes)
	if pr.cfg.Hooks.Entry != nil {
		pr.cfg.Hooks.Entry(commands, bytes)
	}
}

// propose passes an entry to raft. It returns false if raft drops it, either because it is transferring leadership or
// because it has stepped down, which the next Ready reports.
func (r *replica) propose(f *inflightEntry, data []byte) bool {
	if err := r.node.Propose(data); err != nil {
		return false
	}
	r.inflight = f
	return true
}

// locateInflight finds the index of the in-flight entry among newly appended entries. Entries of this term that carry
// commands were proposed by this leadership, and appear in the order of their proposal.
func (r *replica) locateInflight(entries []*raftpb.Entry) {
	f := r.inflight
	if f == nil || f.index != 0 {
		return
	}
	for _, e := range entries {
		if e.GetTerm() == f.term && e.GetType() == raftpb.EntryNormal && len(e.Data) > 0 {
			f.index = e.GetIndex()
			r.lead.noteProposed(f)
			return
		}
	}
}

// appendsRelaxed reports whether entries consists of just the in-flight entry, and that entry need not wait for a
// sync.
func (r *replica) appendsRelaxed(entries []*raftpb.Entry) bool {
	return r.inflight != nil && r.inflight.relaxed && len(entries) == 1 && r.inflight.index == entries[0].GetIndex()
}

// takeInflight clears and returns the in-flight entry if it is e, and returns nil otherwise.
func (r *replica) takeInflight(e *raftpb.Entry) *inflightEntry {
	f := r.inflight
	if f == nil || f.index != e.GetIndex() || f.term != e.GetTerm() {
		return nil
	}
	r.inflight = nil
	return f
}

// failInflight fails the commands of the in-flight entry with ErrAmbiguous.
func (pr *proposer) failInflight(r *replica) {
	if r.inflight == nil {
		return
	}
	for _, p := range r.inflight.proposals {
		pr.out.counters.Ambiguous++
		pr.out.next.Results = append(pr.out.next.Results, Delivery{done: p.Done, err: ErrAmbiguous})
	}
	r.inflight = nil
}

// refuseQueue fails all queued commands, none of which has been proposed, with err.
func (pr *proposer) refuseQueue(r *replica, err error) {
	for _, p := range pr.admission.takeQueue(r) {
		pr.out.refuse(p, err)
	}
}

func (pr *proposer) resubmitQueue(r *replica) {
	for _, p := range pr.admission.takeQueue(r) {
		pr.submit(p)
	}
}

// appendEntryHead, appendEntryCommand and appendEntryTail encode a storagev1.Entry from commands that are already
// encoded. They produce the same bytes as MarshalVT.
func appendEntryHead(b []byte, term uint64, stampMS int64) []byte {
	b = binary.AppendUvarint(append(b, 1<<3), term)
	if stampMS == 0 {
		return b
	}
	return binary.AppendUvarint(append(b, 2<<3), uint64(stampMS))
}

func appendEntryCommand(b, command []byte) []byte {
	b = binary.AppendUvarint(append(b, 3<<3|2), uint64(len(command)))
	return append(b, command...)
}

func appendEntryTail(b []byte, e *storagev1.Entry) []byte {
	if e.Everywhere != 0 {
		b = binary.AppendUvarint(append(b, 4<<3), e.Everywhere)
	}
	if e.ResumedMs != 0 {
		b = binary.AppendUvarint(append(b, 5<<3), uint64(e.ResumedMs))
	}
	return b
}
