package replica

import (
	"encoding/binary"
	"iter"
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/carillon-scheduler/carillon/fsm"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// flight is the entry of this leadership that is proposed and not yet applied; there is at most one. It keeps the
// commands decoded, so that the leader need not decode its own entry.
type flight struct {
	term uint64
	// index is 0 until raft has placed the entry in the log.
	index       uint64
	entry       *storagev1.Entry
	proposals   []Proposal
	leaderStart bool
	// relaxed: all of the proposals are.
	relaxed bool
	// idsChecked: CheckNewIDs has seen it.
	idsChecked bool
}

// proposeNext proposes the shard's next entry, unless one is in flight: first the leadership's own, then, once it is
// established, what waits in the queue.
func (c *Core) proposeNext(r *replica, stampMS int64) {
	r.queue.fresh.stamp(stampMS)
	if r.flight != nil || r.transferTicks > 0 || c.stopping {
		return
	}
	if !r.lead.startProposed {
		c.proposeLeaderStart(r, stampMS)
		return
	}
	if !r.lead.established {
		return
	}
	cut := r.queue.next(c.freshShare)
	if cut.commands() == 0 {
		return
	}
	batch := r.queue.proposals(cut)
	f := &flight{term: r.lead.term, proposals: batch}
	f.entry = &storagev1.Entry{
		Term: f.term, StampMs: stampMS, Commands: make([]*storagev1.Command, len(batch)), Everywhere: r.matched(),
		ResumedMs: c.standstills.resumedMS(),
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
	c.readAhead(r, f.entry)
	c.freshRoom -= roomOf(batch[cut.accepted:])
	for i := range batch {
		batch[i].Encoded = nil
	}
	r.queue.drop(cut)
	c.queuedBytes -= cut.bytes()
	c.countEntry(len(batch), len(data))
}

// readAhead has the rows read that claims pick and that the cache had no room for.
func (c *Core) readAhead(r *replica, e *storagev1.Entry) {
	if c.cfg.ReadAhead == nil {
		return
	}
	for _, cmd := range e.Commands {
		for _, key := range cmd.GetClaim().GetPicks() {
			if !r.rows.Holds(key) {
				c.cfg.ReadAhead(r.shard, key)
			}
		}
	}
}

// CheckNewIDs uses a moment in which there is nothing to do: for one entry that waits for the disk or for its peers, it finds out whether
// the ids of new jobs are free. It returns whether there was such an entry. Nothing depends on it.
func (c *Core) CheckNewIDs() bool {
	for _, r := range c.worked {
		if f := r.flight; f != nil && !f.idsChecked && !r.gone && slices.ContainsFunc(f.entry.Commands, createsJobs) {
			f.idsChecked = true
			r.rows.NoteMissing(newJobKeys(f.entry))
			return true
		}
	}
	return false
}

func createsJobs(cmd *storagev1.Command) bool { return cmd.CreateJobs != nil }

func newJobKeys(e *storagev1.Entry) iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		for _, cmd := range e.Commands {
			for _, job := range cmd.GetCreateJobs().GetItems() {
				if !yield(fsm.JobKey(job.GetTenant(), job.GetJobId())) {
					return
				}
			}
		}
	}
}

func (c *Core) proposeLeaderStart(r *replica, stampMS int64) {
	start := &storagev1.Command{LeaderStart: &storagev1.LeaderStart{Term: r.lead.term, Store: c.cfg.Store}}
	f := &flight{term: r.lead.term, leaderStart: true}
	f.entry = &storagev1.Entry{Term: f.term, StampMs: stampMS, Commands: []*storagev1.Command{start}}
	data, err := f.entry.MarshalVT()
	if err != nil {
		panic(err) // our own message
	}
	r.lead.startProposed = r.propose(f, data)
}

func (c *Core) countEntry(commands, bytes int) {
	c.counters.EntriesProposed++
	c.counters.CommandsProposed += uint64(commands)
	c.counters.BytesProposed += uint64(bytes)
	if c.cfg.Hooks.Entry != nil {
		c.cfg.Hooks.Entry(commands, bytes)
	}
}

// propose is false if raft does not take it: it has stepped down, which the next Ready tells, or hands over leadership.
func (r *replica) propose(f *flight, data []byte) bool {
	if err := r.node.Propose(data); err != nil {
		return false
	}
	r.flight = f
	return true
}

// placeFlight finds the index of the flight among entries that are appended. Entries of this term that carry commands
// are this leadership's, in the order they were proposed.
func (r *replica) placeFlight(entries []*raftpb.Entry) {
	f := r.flight
	if f == nil || f.index != 0 {
		return
	}
	for _, e := range entries {
		if e.GetTerm() == f.term && e.GetType() == raftpb.EntryNormal && len(e.Data) > 0 {
			f.index = e.GetIndex()
			return
		}
	}
}

// appendsRelaxed says whether entries are the flight, and that need not wait for the disk.
func (r *replica) appendsRelaxed(entries []*raftpb.Entry) bool {
	return r.flight != nil && r.flight.relaxed && len(entries) == 1 && r.flight.index == entries[0].GetIndex()
}

// takeFlight returns the flight if e is its entry.
func (r *replica) takeFlight(e *raftpb.Entry) *flight {
	f := r.flight
	if f == nil || f.index != e.GetIndex() || f.term != e.GetTerm() {
		return nil
	}
	r.flight = nil
	return f
}

// failFlight answers the callers of an entry whose fate is not known.
func (c *Core) failFlight(r *replica) {
	if r.flight == nil {
		return
	}
	for _, p := range r.flight.proposals {
		c.counters.Ambiguous++
		c.out.Results = append(c.out.Results, Delivery{done: p.Done, err: ErrAmbiguous})
	}
	r.flight = nil
}

// refuseQueue answers the callers of commands that were never proposed.
func (c *Core) refuseQueue(r *replica, err error) {
	for _, l := range []lane{r.queue.accepted, r.queue.fresh} {
		for _, p := range l.waiting {
			c.refuse(p.Proposal, err)
		}
		c.queuedBytes -= l.bytes
	}
	r.queue = queue{}
}

// appendEntryHead, appendEntryCommand and appendEntryTail write a storagev1.Entry around commands that are encoded already;
// the bytes are those MarshalVT would make.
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
