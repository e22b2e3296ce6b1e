package replica

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/store"
)

// Apply is the work of applying the start of one shard's backlog. One that is listed in Turn.Applies owns the shard's state machine
// and rows until it is passed to Core.ApplyDone, and uses nothing else that a turn changes.
type Apply struct {
	replica *replica
	engine  store.Engine
	faults  *Faults
	// state is the replica's recorder, which is mirrored during a split.
	state   rows.State
	entries []*raftpb.Entry
	// mine is the entry that this leader has in flight, if any.
	mine *inflightEntry
	// isLeader is true if outcomes are needed. tally is a copy of the replica's.
	isLeader bool
	tally    tally

	// The results of the run follow. It has applied the first count entries.
	count          int
	applied        appliedState
	writes         int
	everywhere     uint64
	commandEntries uint64
	events         fsm.Totals
	outcomes       []entryOutcome
	// verifies are the ids of the verifications that the last entry requested.
	verifies []string
	err      error

	// The loop owns the remaining fields. meta and rows stand in for what it cannot read from the replica meanwhile.
	meta   *storagev1.Meta
	rows   store.Counters
	isDone bool
}

// entryOutcome is what a leader reports about an applied entry.
type entryOutcome struct {
	entry   *raftpb.Entry
	results []result.Result
	effects *result.Effects
}

// Run applies the entries and commits their rows, the applied index and the hash chain in one batch. The batch needs no sync,
// because it follows the entries in the engine's order and a restart replays them. Run must be called once, on any goroutine, and
// may run concurrently with the Core and with other Applies. A failure makes the turn after Core.ApplyDone fail.
func (a *Apply) Run() {
	if a.applyEntries(); a.err != nil {
		return
	}
	w := newWrite(a.engine, a.engine.NewBatch(), a.faults)
	w.setApplied(a.replica.shard, a.applied)
	if a.err = w.flush(a.replica.rows); a.err != nil {
		return
	}
	if _, a.err = w.commit(a.engine, false); a.err == nil {
		a.replica.rows.Committed()
	}
}

// applyEntries applies at least one entry to the replica's uncommitted rows. It stops where the loop has to act: at a configuration
// change, after a request for a verification, and after each entry of a split.
func (a *Apply) applyEntries() {
	machine := a.replica.machine
	wasSplitting := metaOf(machine).GetSplit() != nil
	var decodeErr error
	err := guard(a.replica.rows, func() {
		for _, e := range a.entries {
			if decodeErr = a.applyEntry(e); decodeErr != nil || a.replica.rows.Err() != nil {
				return
			}
			a.count++
			a.writes += a.replica.state.writes
			a.applied = appliedState{position: position{index: e.GetIndex(), term: e.GetTerm()}, chain: a.replica.state.sum()}
			if isConfChange(e) || len(a.verifies) > 0 || wasSplitting || metaOf(machine).GetSplit() != nil || a.writes >= maxApplyWrites {
				return
			}
		}
	})
	if err = cmp.Or(err, decodeErr); err != nil {
		a.err = fmt.Errorf("apply entry %d: %w", a.applied.index+1, err)
	}
}

// applyEntry adds e to the hash chain, and passes its commands, if any, to the state machine.
func (a *Apply) applyEntry(e *raftpb.Entry) error {
	r := a.replica
	if e.GetIndex() != a.applied.index+1 {
		panic(fmt.Sprintf("replica: shard %d: entry %d was passed to apply after entry %d", r.shard, e.GetIndex(), a.applied.index))
	}
	r.state.begin(a.applied.chain, e)
	if isConfChange(e) || len(e.Data) == 0 {
		return nil
	}
	mine := a.mine
	if mine != nil && (mine.index != e.GetIndex() || mine.term != e.GetTerm()) {
		mine = nil
	}
	entry, err := decodeEntry(mine, e)
	if err != nil {
		return err
	}
	if (mine == nil || !mine.isPreread) && slices.ContainsFunc(entry.Commands, createsManyJobs) {
		r.rows.NoteMissing(newJobKeys(entry))
	}
	if first, last, n := namedTimers(entry); n > 1 {
		r.rows.ReadTimers(first, last, n)
	}
	results, effects := a.applyCounting(e.GetIndex(), e.GetTerm(), entry)
	if len(results) != len(entry.Commands) {
		panic(fmt.Sprintf("replica: shard %d: %d results for %d commands", r.shard, len(results), len(entry.Commands)))
	}
	a.everywhere = max(a.everywhere, entry.GetEverywhere())
	a.commandEntries++
	a.verifies = effects.Verifies
	if a.isLeader {
		a.outcomes = append(a.outcomes, entryOutcome{entry: e, results: results, effects: new(effects)})
	}
	return nil
}

// namedTimers returns the range and the number of the timer keys in an entry's commands.
func namedTimers(e *storagev1.Entry) (first, last []byte, n int) {
	for _, cmd := range e.Commands {
		for _, rowKeys := range [...][][]byte{cmd.GetClaim().GetPicks(), cmd.GetAdvance().GetTimers()} {
			for _, key := range rowKeys {
				if len(key) == 0 || key[0] != keys.KindTimer {
					continue
				}
				if n++; n == 1 || bytes.Compare(key, first) < 0 {
					first = key
				}
				if bytes.Compare(key, last) > 0 {
					last = key
				}
			}
		}
	}
	return first, last, n
}

// guard runs state machine code and converts to an error the failures that are not programming errors: rows that
// cannot be read, are corrupt, or were written by a newer binary. A read error takes precedence over a panic, because
// nothing that a machine computes after a failed read is meaningful.
func guard(state *store.Shard, fn func()) (err error) {
	defer func() {
		p := recover()
		if ioErr := state.Err(); ioErr != nil {
			err = ioErr
			return
		}
		switch p := p.(type) {
		case nil:
		case keys.CorruptRow:
			err = p
		case rows.UnsupportedLevel:
			err = p
		default:
			panic(p)
		}
	}()
	state.Together(fn)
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
