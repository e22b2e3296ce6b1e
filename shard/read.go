package shard

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/internal/api/staleness"
)

// Source finds and reads shards, but cannot change them. The shards may differ from one call of Shards to the next.
type Source interface {
	Sharding
	Viewer
}

// CorruptError is the error for a read that met a row that cannot be decoded. Its text omits the row's key, which may name
// another tenant's job.
type CorruptError struct {
	Shard uint32
	Row   keys.CorruptRow
}

func (e *CorruptError) Error() string {
	return fmt.Sprintf("a replica of shard %d has a row that cannot be decoded; "+
		"run `carillon cluster verify` and see corrupt-row in the runbook", e.Shard)
}

func (e *CorruptError) Unwrap() error { return e.Row }

// Decode calls fn with the rows of a shard, and turns an keys.CorruptRow, whether panicked or returned, into a *CorruptError.
//
// Call it inside a view, not around one. A reader whose connection or disk has failed finds no rows, which can look like
// corruption, and only a view that returns normally can report the real cause.
func Decode(shard uint32, rows rows.Reader, fn func(rows.Reader) error) (err error) {
	if caught := CatchCorrupt(func() { err = fn(rows) }); caught != nil {
		err = caught
	}
	if row, ok := errors.AsType[keys.CorruptRow](err); ok {
		return &CorruptError{shard, row}
	}
	return err
}

// CatchCorrupt returns the keys.CorruptRow that fn panics with, if any. Other panics continue.
func CatchCorrupt(fn func()) (err error) {
	defer func() {
		switch p := recover().(type) {
		case nil:
		case keys.CorruptRow:
			err = p
		default:
			panic(p)
		}
	}()
	fn()
	return nil
}

// IsCorrupt reports whether err is caused by a row that cannot be decoded.
func IsCorrupt(err error) bool {
	_, ok := errors.AsType[keys.CorruptRow](err)
	return ok
}

// Read returns what fn finds in a snapshot of a shard, or the zero value and an error. A stale read is repeated as a
// linearizable one if the replica is too old for the staleness.Tracker of ctx.
func Read[T any](ctx context.Context, v Viewer, shard uint32, stale bool, fn func(rows.Reader) (T, error)) (T, error) {
	var found, none T
	var fnErr error // kept apart, because "not found" means nothing if the view fails
	read := func(r rows.Reader) error {
		fnErr = Decode(shard, r, func(r rows.Reader) (err error) {
			found, err = fn(r)
			return err
		})
		if IsCorrupt(fnErr) {
			return fnErr // for the viewer's alarm
		}
		return nil
	}
	var err error
	if stale {
		err = viewRecent(ctx, v, shard, read)
	} else {
		err = v.View(ctx, shard, false, read)
	}
	if err = cmp.Or(err, fnErr); err != nil {
		return none, err
	}
	return found, nil
}

// Reading returns Read in the form that Gather and Fold take.
func Reading[T any](v Viewer, stale bool, fn func(shard uint32, r rows.Reader) (T, error)) func(context.Context, uint32) (T, error) {
	return func(ctx context.Context, shard uint32) (T, error) {
		return Read(ctx, v, shard, stale, func(r rows.Reader) (T, error) { return fn(shard, r) })
	}
}

// CatchUp is for a caller of WithMap whose request names a shard, possibly from a split that this node has not heard of. If the id
// is above all those of m, it makes a linearizable read of every shard, which fails with *Retired if m is out of date. After a nil
// error, a shard that m does not know has never existed.
func CatchUp(ctx context.Context, v Viewer, m *Map, id uint32) error {
	if id <= slices.Max(m.Shards()) {
		return nil
	}
	_, errs := GatherPartial(ctx, m.Shards(), Concurrency, Reading(v, false, func(uint32, rows.Reader) (struct{}, error) { return struct{}{}, nil }))
	if i := slices.IndexFunc(errs, IsRetired); i >= 0 {
		return errs[i]
	}
	return cmp.Or(errs...)
}

func viewRecent(ctx context.Context, v Viewer, shard uint32, fn func(rows.Reader) error) error {
	var age staleness.Age
	isTooOld := false
	err := v.View(ctx, shard, true, func(r rows.Reader) error {
		age = staleness.Of(r)
		if isTooOld = !staleness.Accept(ctx, age); isTooOld {
			return nil
		}
		return fn(r)
	})
	if err != nil || !isTooOld {
		return err
	}
	err = v.View(ctx, shard, false, func(r rows.Reader) error {
		staleness.Accept(ctx, staleness.Age{})
		return fn(r)
	})
	var unavailable *Unavailable
	if IsRetired(err) || !errors.As(err, &unavailable) {
		return err
	}
	problem := fmt.Sprintf("is %v old, which exceeds max_staleness", age.Duration.Round(time.Millisecond))
	if age.IsUnknown {
		problem = "is of unknown age, so it may exceed max_staleness"
	}
	return &Unavailable{
		Reason:     fmt.Sprintf("the replica of shard %d %s, and an up-to-date read failed: %s", shard, problem, unavailable.Reason),
		RetryAfter: unavailable.RetryAfter,
	}
}
