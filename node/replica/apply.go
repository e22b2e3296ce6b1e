package replica

import (
	"encoding/binary"
	"fmt"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/store"
	"github.com/cespare/xxhash/v2"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// applyWaiting applies, in order, the committed entries that are already durable in the local log. It stops after an
// entry that requests a verification, because the rows must be committed exactly as that entry left them. The next
// turn continues from there.
func (c *Core) applyWaiting(r *replica, w *write) error {
	if len(r.applies) == 0 {
		return nil
	}
	for len(r.applies) > 0 && !r.verifying {
		if err := c.applyEntries(r, r.applies[0], w); err != nil {
			return err
		}
		if len(r.applies[0].Entries) == 0 {
			r.applies = r.applies[1:]
		}
	}
	if len(r.applies) == 0 {
		r.applies = nil
		r.log.evict(r.applied.index, c.keepInMemory(r))
	}
	return nil
}

// applyEntries applies the remaining entries of m and removes them from m.
func (c *Core) applyEntries(r *replica, m *raftpb.Message, w *write) error {
	for len(m.Entries) > 0 && !r.verifying {
		e := m.Entries[0]
		m.Entries = m.Entries[1:]
		if e.GetIndex() != r.applied.index+1 {
			panic(fmt.Sprintf("replica: shard %d: entry %d was passed to apply after entry %d", r.shard, e.GetIndex(), r.applied.index))
		}
		r.state.begin(r.applied.chain, e)
		verifies, err := c.applyEntry(r, e, w.batch)
		if err != nil {
			return fmt.Errorf("apply entry %d: %w", e.GetIndex(), err)
		}
		r.applied = appliedState{position: position{index: e.GetIndex(), term: e.GetTerm()}, chain: r.state.sum()}
		r.appliedDirty = true
		c.requestVerifies(r, verifies)
		if err := c.followSplit(r, w); err != nil {
			return err
		}
	}
	if len(m.Entries) > 0 {
		return nil
	}
	for _, resp := range m.GetResponses() {
		r.stepLocal(resp)
	}
	return nil
}

// applyEntry applies e and returns the ids of the verifications that it requests.
func (c *Core) applyEntry(r *replica, e *raftpb.Entry, b store.Batch) (verifies []string, err error) {
	switch e.GetType() {
	case raftpb.EntryConfChange, raftpb.EntryConfChangeV2:
		return nil, c.applyConfChange(r, e)
	}
	if len(e.Data) == 0 {
		return nil, nil
	}
	mine := r.takeInflight(e)
	entry, err := decodeEntry(mine, e)
	if err != nil {
		return nil, err
	}
	r.everywhere = max(r.everywhere, entry.GetEverywhere())
	var results []fsm.Result
	var effects fsm.Effects
	err = guard(r.rows, func() { results, effects = c.applyCounting(r, c.stateFor(r, b), e.GetIndex(), e.GetTerm(), entry) })
	if err != nil {
		r.inflight = mine // its callers still need a response
		return nil, err
	}
	if len(results) != len(entry.Commands) {
		panic(fmt.Sprintf("replica: shard %d: %d results for %d commands", r.shard, len(results), len(entry.Commands)))
	}
	c.counters.EntriesApplied++
	c.counters.CommandsApplied += uint64(len(results))
	if r.lead != nil && r.lead.established {
		c.emitLeadership(r, Event{Kind: Applied, Shard: r.shard, Term: r.lead.term, Effects: &effects})
	}
	if mine == nil {
		return effects.Verifies, nil
	}
	for i, p := range mine.proposals {
		c.out.Results = append(c.out.Results, Delivery{done: p.Done, result: results[i]})
	}
	// The proposals share the queue's backing array, which may outlive them.
	clear(mine.proposals)
	if mine.leaderStart {
		r.lead.started = true
		c.establish(r)
	}
	return effects.Verifies, nil
}

// guard runs state machine code and converts to an error the failures that are not programming errors: rows that
// cannot be read, are corrupt, or were written by a newer binary. A read error takes precedence over a panic, because
// nothing that a machine computes after a failed read is meaningful.
func guard(rows *store.Shard, fn func()) (err error) {
	defer func() {
		p := recover()
		if ioErr := rows.Err(); ioErr != nil {
			err = ioErr
			return
		}
		switch p := p.(type) {
		case nil:
		case fsm.CorruptRow:
			err = p
		case fsm.UnsupportedLevel:
			err = p
		default:
			panic(p)
		}
	}()
	rows.Together(fn)
	return nil
}

// decodeEntry decodes e. If this leader proposed it (mine is not nil), the decoded form that it kept is reused.
func decodeEntry(mine *inflightEntry, e *raftpb.Entry) (*storagev1.Entry, error) {
	if mine != nil {
		return mine.entry, nil
	}
	entry := &storagev1.Entry{}
	if err := entry.UnmarshalVTUnsafe(e.Data); err != nil {
		return nil, fmt.Errorf("decode commands: %w", err)
	}
	return entry, nil
}

func (c *Core) applyConfChange(r *replica, e *raftpb.Entry) error {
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

// keepInMemory returns how many bytes of applied entries r caches for peers that are catching up.
func (c *Core) keepInMemory(r *replica) uint64 {
	if r.onlyVoter() && len(r.conf.Learners) == 0 {
		return 0
	}
	return c.cfg.LogCacheBytes / uint64(len(c.all))
}

// recorder is the fsm.State that a machine uses while an entry is applied. It adds every write to the hash chain.
type recorder struct {
	rows *store.Shard
	hash xxhash.Digest
}

var _ fsm.State = (*recorder)(nil)

// begin starts the hash of entry e, continuing from the previous value of the chain.
func (s *recorder) begin(chain uint64, e *raftpb.Entry) {
	s.hash.Reset()
	s.number(chain)
	s.number(e.GetIndex())
	s.number(e.GetTerm())
	s.bytes(e.Data)
}

func (s *recorder) sum() uint64 { return s.hash.Sum64() }

func (s *recorder) Get(key []byte) ([]byte, bool) { return s.rows.Get(key) }

func (s *recorder) Scan(start, end []byte, fn func(key, value []byte) bool) {
	s.rows.Scan(start, end, fn)
}

func (s *recorder) Set(key, value []byte) {
	s.bytes(key)
	s.bytes(value)
	s.rows.Set(key, value)
}

func (s *recorder) Delete(key []byte) {
	s.bytes(key)
	s.number(1)
	s.rows.Delete(key)
}

func (s *recorder) DeleteRange(start, end []byte) {
	s.bytes(start)
	s.bytes(end)
	s.number(2)
	s.rows.DeleteRange(start, end)
}

func (s *recorder) number(v uint64) {
	var b [8]byte
	binary.BigEndian.PutUint64(b[:], v)
	_, _ = s.hash.Write(b[:]) // never fails
}

func (s *recorder) bytes(v []byte) {
	s.number(uint64(len(v)))
	_, _ = s.hash.Write(v) // never fails
}
