package eventlog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/shard"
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

// Reader reads the events of a cluster. The error for a shard that it cannot read is a *shard.Unavailable or a *shard.CorruptError.
type Reader struct {
	shards  shard.Source
	cluster uint64
	watcher *watcher
}

// NewReader returns a Reader that accepts only the cursors of the cluster with this id.
func NewReader(shards shard.Source, clusterID string) *Reader {
	return &Reader{shards: shards, cluster: xxhash.Sum64String(clusterID), watcher: newWatcher(shards)}
}

// Follow makes calls of Await read a shard as soon as growth reports new entries. It must be called before them.
func (r *Reader) Follow(growth *Growth) { r.watcher.growth = growth }

// Start says where reading begins. The zero value is the end of the log.
type Start struct {
	Oldest bool
	// AtMS, unless it is 0, selects the first event at or after this time.
	AtMS int64
}

// Seek returns the cursor for a start. It needs a quorum of every shard. A time that retention has passed is a *TooEarlyError.
func (r *Reader) Seek(ctx context.Context, start Start) (Cursor, error) {
	return shard.WithMap(r.shards, func(m *shard.Map) (Cursor, error) { return r.seek(ctx, logsOf(m).shards, start) })
}

func (r *Reader) seek(ctx context.Context, ids []uint32, start Start) (Cursor, error) {
	c := Cursor{cluster: r.cluster, sinceMS: start.AtMS, positions: make([]position, len(ids))}
	knownFrom, errs := viewAll(ctx, r.shards, ids, false, func(i int, rows rows.Reader) (knownFromMS int64) {
		h := readHead(rows)
		c.positions[i] = position{history: h.history, offset: h.end}
		switch {
		case start.Oldest:
			c.positions[i].offset = h.trimmed
		case start.AtMS != 0:
			c.positions[i].offset, knownFromMS = query.SeekEvents(rows, start.AtMS)
		}
		return knownFromMS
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
// cursor that has expired.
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
	logs := logsOf(r.shards.Current())
	if !r.owns(c, logs) {
		return true
	}
	c = logs.extend(c)
	for i, h := range r.watcher.stream.pollHeads(ctx, logs) {
		if errors.Is(h.check(c.positions[i]), ErrOtherHistory) {
			return true
		}
	}
	return false
}

// owns reports whether c is from this cluster and has a position for each original log. It may have more positions than there are
// logs, if it comes from a node that knows of a later split.
func (r *Reader) owns(c Cursor, logs logSet) bool {
	return c.cluster == r.cluster && len(c.positions) >= len(logs.m.First().Shards())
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

// Backlogs returns the backlog of each cursor. It reads every shard once, and needs no quorum.
func (r *Reader) Backlogs(ctx context.Context, cursors []Cursor) ([]Backlog, error) {
	if len(cursors) == 0 {
		return nil, nil
	}
	return shard.WithMap(r.shards, func(m *shard.Map) ([]Backlog, error) { return r.backlogs(ctx, logsOf(m), cursors) })
}

func (r *Reader) backlogs(ctx context.Context, logs logSet, cursors []Cursor) ([]Backlog, error) {
	cursors = slices.Clone(cursors)
	for k, c := range cursors {
		if r.owns(c, logs) {
			cursors[k] = logs.extend(c)
		}
	}
	byShard, errs := viewAll(ctx, r.shards, logs.shards, true, func(i int, rows rows.Reader) []Backlog {
		h, times := readHead(rows), map[uint64]int64{}
		found := make([]Backlog, len(cursors))
		for k, c := range cursors {
			if !r.owns(c, logs) || h.check(c.positions[i]) != nil {
				found[k].Expired = true
			} else if p := c.positions[i]; h.isAfter(p) {
				if _, ok := times[p.offset]; !ok {
					times[p.offset] = query.EventTime(rows, p.offset)
				}
				found[k].OldestMS = times[p.offset]
			}
		}
		return found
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

// view returns what fn finds in a snapshot of a shard. Errors: *shard.Unavailable, *shard.CorruptError, *shard.Retired.
func view[T any](ctx context.Context, v shard.Viewer, id uint32, stale bool, fn func(rows.Reader) T) (T, error) {
	ctx, cancel := context.WithTimeout(ctx, viewTimeout)
	defer cancel()
	found, err := shard.Read(ctx, v, id, stale, func(rows rows.Reader) (T, error) { return fn(rows), nil })
	if err != nil && !shard.IsCorrupt(err) && !shard.IsRetired(err) {
		reason := fmt.Sprintf("cannot read shard %d: %s", id, strings.TrimPrefix(err.Error(), "unavailable: "))
		err = &shard.Unavailable{Reason: reason, RetryAfter: time.Second}
	}
	return found, err
}

// viewAll is view for several shards at once. fn receives the shard's index in ids.
func viewAll[T any](ctx context.Context, v shard.Viewer, ids []uint32, stale bool, fn func(i int, rows rows.Reader) T) ([]T, []error) {
	indexes := make([]int, len(ids))
	for i := range indexes {
		indexes[i] = i
	}
	return shard.GatherPartial(ctx, indexes, maxViews, func(ctx context.Context, i int) (T, error) {
		return view(ctx, v, ids[i], stale, func(rows rows.Reader) T { return fn(i, rows) })
	})
}
