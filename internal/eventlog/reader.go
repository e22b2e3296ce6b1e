package eventlog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"
	"golang.org/x/sync/errgroup"

	"github.com/carillon-scheduler/carillon/fsm"
)

const (
	// viewTimeout limits each read of a shard, and maxViews is the number of shards that one call reads at once.
	viewTimeout = 2 * time.Second
	maxViews    = 256
)

// The reasons why a cursor can never be read from.
var (
	ErrTrimmed      = errors.New("retention has removed events after the cursor")
	ErrOtherHistory = errors.New("the cursor is from another cluster, or from before a restore or rescue, so the events after it are not available")
)

// TooEarlyError is the error for a start time that retention has passed.
type TooEarlyError struct {
	// KnownFromMS is the earliest time from which every shard still has all events.
	KnownFromMS int64
}

func (e *TooEarlyError) Error() string {
	return "retention has removed events before " + time.UnixMilli(e.KnownFromMS).UTC().Format(time.RFC3339Nano)
}

// ShardError reports that a shard cannot be read at the moment.
type ShardError struct {
	Shard uint32
	Err   error
}

func (e *ShardError) Error() string { return fmt.Sprintf("cannot read shard %d: %v", e.Shard, e.Err) }
func (e *ShardError) Unwrap() error { return e.Err }

// Shards gives access to a cluster's shards. Its methods are those of rpc.Backend.
type Shards interface {
	Shards() []uint32
	View(ctx context.Context, shard uint32, stale bool, fn func(fsm.Reader) error) error
}

// Reader reads the events of a cluster.
type Reader struct {
	shards  Shards
	cluster uint64
	watch   *watch
}

// NewReader returns a Reader that accepts only the cursors of the cluster with this id.
func NewReader(shards Shards, clusterID string) *Reader {
	return &Reader{shards: shards, cluster: xxhash.Sum64String(clusterID), watch: &watch{shards: shards}}
}

// Start says where reading begins. The zero value is the end of the log.
type Start struct {
	Oldest bool
	// AtMS, unless it is 0, selects the first event at or after this time.
	AtMS int64
}

// Seek returns the cursor for a start. It needs a quorum of every shard. Errors: *TooEarlyError, *ShardError.
func (r *Reader) Seek(ctx context.Context, start Start) (Cursor, error) {
	count := len(r.shards.Shards())
	c := Cursor{cluster: r.cluster, sinceMS: start.AtMS, positions: make([]position, count)}
	knownFrom := make([]int64, count)
	errs := viewAll(ctx, r.shards, false, func(i int, rows fsm.Reader) {
		h := readHead(rows)
		c.positions[i] = position{history: h.history, offset: h.end}
		switch {
		case start.Oldest:
			c.positions[i].offset = h.trimmed
		case start.AtMS != 0:
			c.positions[i].offset, knownFrom[i] = fsm.SeekEvents(rows, start.AtMS)
		}
	})
	if err := cmp.Or(errs...); err != nil {
		return Cursor{}, err
	}
	if from := slices.Max(knownFrom); from > start.AtMS {
		return Cursor{}, &TooEarlyError{from}
	}
	return c, nil
}

// Resolve returns the cursors of stored checkpoints. An empty checkpoint stands for the oldest event, and a malformed one gives a
// cursor that has expired. Errors: *ShardError.
func (r *Reader) Resolve(ctx context.Context, checkpoints []string) (cursors []Cursor, err error) {
	var oldest Cursor
	if slices.Contains(checkpoints, "") {
		if oldest, err = r.Seek(ctx, Start{Oldest: true}); err != nil {
			return nil, err
		}
	}
	for _, text := range checkpoints {
		c := oldest
		if text != "" {
			c, _ = ParseCursor(text) // the zero Cursor belongs to no cluster
		}
		cursors = append(cursors, c)
	}
	return cursors, nil
}

// IsForeign reports whether this node knows that c is from another cluster or history.
func (r *Reader) IsForeign(ctx context.Context, c Cursor) bool {
	if !r.owns(c) {
		return true
	}
	heads, _ := r.watch.current(ctx)
	for i, h := range heads {
		if errors.Is(h.check(c.positions[i]), ErrOtherHistory) {
			return true
		}
	}
	return false
}

func (r *Reader) owns(c Cursor) bool {
	return c.cluster == r.cluster && len(c.positions) == len(r.shards.Shards())
}

// Backlog describes the events after a cursor.
type Backlog struct {
	// OldestMS is the time of the oldest one, or 0 if there is none.
	OldestMS int64
	// Expired reports that the cursor can never be read from.
	Expired bool
}

// LagMS returns the age of the oldest event at nowMS.
func (b Backlog) LagMS(nowMS int64) int64 {
	if b.OldestMS == 0 {
		return 0
	}
	return max(nowMS-b.OldestMS, 0)
}

// Backlogs returns the backlog of each cursor. It reads every shard once, and needs no quorum. Errors: *ShardError.
func (r *Reader) Backlogs(ctx context.Context, cursors []Cursor) ([]Backlog, error) {
	if len(cursors) == 0 {
		return nil, nil
	}
	byShard := make([][]Backlog, len(r.shards.Shards()))
	errs := viewAll(ctx, r.shards, true, func(i int, rows fsm.Reader) {
		h, times := readHead(rows), map[uint64]int64{}
		byShard[i] = make([]Backlog, len(cursors))
		for k, c := range cursors {
			if !r.owns(c) || h.check(c.positions[i]) != nil {
				byShard[i][k].Expired = true
			} else if p := c.positions[i]; h.isAfter(p) {
				if _, ok := times[p.offset]; !ok {
					times[p.offset] = fsm.EventTime(rows, p.offset)
				}
				byShard[i][k].OldestMS = times[p.offset]
			}
		}
	})
	if err := cmp.Or(errs...); err != nil {
		return nil, err
	}
	all := make([]Backlog, len(cursors))
	for _, ofShard := range byShard {
		for k, b := range ofShard {
			all[k].Expired = all[k].Expired || b.Expired
			if b.OldestMS != 0 && (all[k].OldestMS == 0 || b.OldestMS < all[k].OldestMS) {
				all[k].OldestMS = b.OldestMS
			}
		}
	}
	return all, nil
}

// view calls fn with a snapshot of a shard. If it fails, with a *ShardError, what fn has read must be discarded.
func view(ctx context.Context, shards Shards, shard uint32, stale bool, fn func(fsm.Reader)) (err error) {
	ctx, cancel := context.WithTimeout(ctx, viewTimeout)
	defer cancel()
	defer func() {
		switch p := recover().(type) {
		case nil:
		case fsm.CorruptRow:
			err = &ShardError{shard, p}
		default:
			panic(p)
		}
	}()
	if err := shards.View(ctx, shard, stale, func(rows fsm.Reader) error { fn(rows); return nil }); err != nil {
		return &ShardError{shard, err}
	}
	return nil
}

// viewAll is view for all shards concurrently. fn receives the shard's index, and the errors are in the same order.
func viewAll(ctx context.Context, shards Shards, stale bool, fn func(i int, rows fsm.Reader)) []error {
	ids := shards.Shards()
	errs := make([]error, len(ids))
	var group errgroup.Group
	group.SetLimit(maxViews)
	for i, shard := range ids {
		group.Go(func() error {
			errs[i] = view(ctx, shards, shard, stale, func(rows fsm.Reader) { fn(i, rows) })
			return nil
		})
	}
	_ = group.Wait() // the errors are in errs
	return errs
}
