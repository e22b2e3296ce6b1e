package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"

	"github.com/carillon-scheduler/carillon/backup/archive"
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/node/replica"
	"github.com/carillon-scheduler/carillon/store"
)

// This file rebuilds a shard from a continuous archive, in a store that is not running. Different shards may be replayed concurrently, and
// the memory used does not depend on their size.

const (
	// replayEntryCost is how many rows of a base take about as long as one log entry. It weighs the two in reports of progress.
	replayEntryCost = 16
	// replayProgressRows is how many rows are loaded between two reports of progress.
	replayProgressRows = 1024
)

// errPastTime interrupts a replay at an entry that is stamped after its time.
var errPastTime = errors.New("the entry is past the time")

// Mismatch is the error for a file that matches its checksum, but does not fit the shard's other files. It wraps an archive.Damage.
type Mismatch struct{ Object, Detail string }

func (m *Mismatch) Error() string { return m.Unwrap().Error() }

func (m *Mismatch) Unwrap() error { return &archive.Damage{Detail: m.Object + ": " + m.Detail} }

// mismatchf returns a Mismatch.
func mismatchf(object, format string, args ...any) error {
	return &Mismatch{object, fmt.Sprintf(format, args...)}
}

// shardReplay reads one history into one store.
type shardReplay struct {
	History *archive.History
	Log     *archive.Log
	Engine  store.Engine
	// Advance is called with each amount of work that was done, in rows.
	Advance func(rows uint64)
}

// Load replaces a shard with a base.
func (r shardReplay) Load(ctx context.Context, base archive.Base) (*replica.Replayer, error) {
	if base.Level > bound.MaxLevel {
		return nil, fmt.Errorf("%s has state machine level %d, and this program supports up to level %d; use a newer carillon",
			base.File.Name, base.Level, bound.MaxLevel)
	}
	err := replica.LoadSnapshot(r.Engine, base.Shard, base.Index, base.Term, base.Chain, func(add func(key, value []byte) error) error {
		return r.ReadBase(ctx, base, add)
	})
	if err != nil {
		return nil, err
	}
	shard, _, err := replica.OpenReplayer(r.Engine, base.Shard)
	return shard, explain(base.File.Name, base.Shard, err)
}

// ReadBase is History.ReadBase, but it reports progress and refuses rows that are not replicated.
func (r shardReplay) ReadBase(ctx context.Context, base archive.Base, fn func(key, value []byte) error) error {
	var rows uint64
	var refused error
	err := r.History.ReadBase(ctx, base, func(key, value []byte) error {
		if rows++; rows%replayProgressRows == 0 {
			r.Advance(replayProgressRows)
		}
		if len(key) == 0 || key[0] < firstKind || key[0] > lastKind {
			refused = mismatchf(base.File.Name, "a base must not contain the row %q", key)
		}
		if refused != nil {
			return nil // the file is read to its end, because a wrong checksum is the better explanation
		}
		return fn(key, value)
	})
	r.Advance(rows % replayProgressRows)
	return cmp.Or(err, refused)
}

// The keys of replicated rows begin with a letter in this range. Other rows belong to one replica.
const firstKind, lastKind = 'a', 'z'

// RowSpan returns the bounds of a shard's replicated rows in its store.
func RowSpan(shard uint32) (start, end []byte) {
	return store.AppendKey(nil, shard, []byte{firstKind}), store.AppendKey(nil, shard, []byte{lastKind + 1})
}

// Entries applies a step's entries that follow the shard's index, and compares the hash chains. Unless the step has a seal, it stops
// before the first entry that was written after untilMS. The result is durable, even if the archive fails or ctx ends on the way.
func (r shardReplay) Entries(ctx context.Context, shard *replica.Replayer, step archive.Step, untilMS int64) (err error) {
	if step.Seal != nil {
		return r.apply(ctx, shard, step, math.MaxInt64)
	}
	if step, err = r.Log.Until(ctx, step, untilMS); err != nil {
		return err
	}
	if err := r.apply(ctx, shard, step, untilMS); err != nil || shard.Index() >= step.Through {
		return err
	}
	step.After = shard.Index()
	if step.Through, err = r.lastEntryBy(ctx, step, untilMS); err != nil {
		return err
	}
	return r.apply(ctx, shard, step, math.MaxInt64)
}

// lastEntryBy returns the index before the first entry of a step whose time stamp is after untilMS and credible. A stamp is not
// credible if a later entry has an earlier one, or if the entry was archived before it. Its leader's clock was then ahead, so the
// entry and those that follow may have been acknowledged by untilMS.
func (r shardReplay) lastEntryBy(ctx context.Context, step archive.Step, untilMS int64) (uint64, error) {
	// nextMS is the stamp of the entry after last, or 0 while last is the end of the step.
	last, nextMS := step.Through, int64(0)
	err := r.Log.Read(ctx, step, func(e archive.LogEntry) error {
		stampMS, ok := replica.StampOf(e.Type, e.Data)
		if ok && stampMS < nextMS {
			last, nextMS = step.Through, 0
		}
		if ok && nextMS == 0 && stampMS > untilMS && (e.ReadMS == 0 || stampMS <= e.ReadMS) {
			last, nextMS = e.Index-1, stampMS
		}
		return ctx.Err()
	})
	return last, err
}

// apply is Entries, but it stops at the first time stamp after untilMS.
func (r shardReplay) apply(ctx context.Context, shard *replica.Replayer, step archive.Step, untilMS int64) error {
	step.After = shard.Index()
	var failed error
	err := r.Log.Read(ctx, step, func(e archive.LogEntry) error {
		applied, err := shard.Apply(e.Index, e.Term, e.Type, e.Data, untilMS)
		switch {
		case err != nil:
			failed = explain(e.Object, step.Shard, err)
		case !applied:
			return errPastTime
		case e.Chain != nil && *e.Chain != shard.Chain():
			failed = mismatchf(e.Object, "replaying shard %d up to entry %d gives the hash chain %016x, but the cluster had %016x",
				step.Shard, e.Index, shard.Chain(), *e.Chain)
		}
		r.Advance(replayEntryCost)
		return cmp.Or(failed, ctx.Err())
	})
	if failed != nil {
		return failed
	}
	if errors.Is(err, errPastTime) {
		err = nil
	}
	return cmp.Or(err, shard.Commit())
}

// Divide replaces a shard that has reached its step's seal with its children.
func (r shardReplay) Divide(ctx context.Context, shard *replica.Replayer, step archive.Step) error {
	return explain(r.History.ID, step.Shard, shard.Divide(ctx))
}

// explain names the object that caused an error, and makes it a Mismatch if its content is at fault.
func explain(object string, shard uint32, err error) error {
	var corrupt keys.CorruptRow
	switch {
	case err == nil:
		return nil
	case errors.Is(err, replica.ErrBadEntry), errors.As(err, &corrupt):
		return mismatchf(object, "shard %d: %v", shard, err)
	}
	return fmt.Errorf("%s: shard %d: %w", object, shard, err)
}
