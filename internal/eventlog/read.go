package eventlog

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/internal/shard"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

const (
	// maxScanBytes bounds the records that one call reads.
	maxScanBytes = 16 << 20
	// A page is divided among the shards that have events, but each one's share is at least this large, to be worth a snapshot.
	minShareEvents = 32
	minShareBytes  = 256 << 10
)

// Query asks for the events after a cursor.
type Query struct {
	Cursor Cursor
	// Types and Match select events as in fsm.EventQuery.
	Types []storagev1.EventType
	Match func(*storagev1.Event) bool
	// OnlyShard, unless it is 0, is the only shard whose events can match. The others are skipped without being read.
	OnlyShard uint32
	// Limit is the maximum number of events, at least 1.
	Limit int
	// Wait is how long to wait for a matching event. Closing Stop, which may be nil, ends the wait.
	Wait time.Duration
	Stop <-chan struct{}
}

// Event is an event and its place in the log.
type Event struct {
	fsm.LoggedEvent
	Shard uint32
}

// ID returns the event's immutable id.
func (e *Event) ID() string {
	b := make([]byte, 0, 64)
	b = append(strconv.AppendUint(b, e.History, 10), '-')
	b = append(strconv.AppendUint(b, uint64(e.Shard), 10), '-')
	b = append(strconv.AppendUint(b, e.Position.Offset, 10), '-')
	return string(strconv.AppendUint(b, uint64(e.Position.Index), 10))
}

// Page is the result of a Query.
type Page struct {
	// Events are ordered by time, and those of one shard are in the order of its log.
	Events []Event
	Cursor Cursor
	// CaughtUp reports that the cursor is at the end of every shard's log. Without a wait, that includes every event that was
	// committed before the call. A wait that ends early goes by this node's replicas.
	CaughtUp bool
	// Stalled is set if the cursor has not moved, and another node might do better. It is ErrStopped or the error of a shard.
	Stalled error
}

// Read returns the next page of events. A shard that cannot be read keeps its position and does not hold up the others.
//
// Errors: ErrOtherHistory, ErrTrimmed, *shard.Overloaded, or that of ctx.
func (r *Reader) Read(ctx context.Context, q Query) (Page, error) {
	b := &pageBuilder{shards: r.shards, query: q, cursor: q.Cursor, budget: maxScanBytes}
	b.cursor.positions = slices.Clone(q.Cursor.positions)
	w := &waiter{} // a call without a wait ends after its first attempt
	if q.Wait > 0 {
		var err error
		if w, err = r.watcher.join(allShards, Subject{}); err != nil {
			return Page{}, err
		}
		defer r.watcher.leave(w)
	}
	waiting, cancel := context.WithTimeout(ctx, q.Wait)
	defer cancel()
	for {
		if b.ids = r.shards.Shards(); !r.owns(q.Cursor, b.ids) {
			return Page{}, ErrOtherHistory
		}
		done, err := b.attempt(ctx, r.watcher.stream, waiting.Err() != nil)
		if err = cmp.Or(ctx.Err(), err); err != nil {
			return Page{}, err
		}
		if done {
			return b.page(), nil
		}
		select {
		case <-w.ticks:
		case <-w.woken:
		case <-waiting.Done():
		case <-q.Stop:
			b.caughtUp, b.failure = false, ErrStopped
			return b.page(), nil
		}
	}
}

// attempt reads up to the cached heads, and reports whether the call should return. The last attempt of a call also reads up to
// confirmed heads, unless its page is full.
func (b *pageBuilder) attempt(ctx context.Context, stream *watch, isLast bool) (done bool, err error) {
	if err := b.readUpTo(ctx, stream.pollHeads(ctx, b.ids)); err != nil {
		return false, err
	}
	if b.isFull() && !b.caughtUp || !isLast && !stream.takeConfirmation() {
		return b.isFull() || len(b.events) > 0, nil
	}
	heads := stream.read(ctx, b.ids, false, readHead)
	isCutOff := !slices.ContainsFunc(heads, head.isReadable)
	for i, h := range heads {
		if h.isReadable() && h.isBefore(b.cursor.positions[i]) {
			return false, ErrOtherHistory
		}
	}
	err = b.readUpTo(ctx, heads)
	return isLast || isCutOff || b.isFull() || len(b.events) > 0, err
}

// pageBuilder is the state of one call of Read.
type pageBuilder struct {
	shards shard.Viewer
	query  Query
	// ids are the shards of the cursor's positions.
	ids []uint32

	cursor Cursor
	events []Event
	// budget is the number of bytes that may still be read.
	budget int
	// caughtUp and failure describe the last call of readUpTo.
	caughtUp bool
	failure  error
}

func (b *pageBuilder) isFull() bool { return len(b.events) >= b.query.Limit || b.budget <= 0 }

// readUpTo reads the shards in turns, until the page is full or the cursor has reached the heads.
func (b *pageBuilder) readUpTo(ctx context.Context, heads []head) error {
	b.failure = nil
	queue, err := b.shardsBehind(heads)
	if err != nil {
		return err
	}
	for len(queue) > 0 && !b.isFull() && ctx.Err() == nil {
		i, before := queue[0], b.cursor.positions[queue[0]]
		if err := b.readShard(ctx, i, len(queue)); err != nil {
			return err
		}
		b.cursor.next, queue = (i+1)%len(heads), queue[1:]
		if p := b.cursor.positions[i]; p != before && heads[i].isAfter(p) {
			queue = append(queue, i)
		}
	}
	b.caughtUp = b.failure == nil
	for i, h := range heads {
		b.caughtUp = b.caughtUp && !h.isAfter(b.cursor.positions[i])
	}
	return nil
}

// shardsBehind returns the indexes of the shards that have events to read, starting with the one whose turn it is.
func (b *pageBuilder) shardsBehind(heads []head) (behind []int, err error) {
	for k := range heads {
		i := (b.cursor.next + k) % len(heads)
		h, p := heads[i], &b.cursor.positions[i]
		if only := b.query.OnlyShard; only != 0 && only != b.ids[i] && h.isAfter(*p) {
			p.offset, p.index = h.end, 0
		}
		if err := h.check(*p); err != nil {
			return nil, err
		}
		if b.failure = cmp.Or(b.failure, h.err); h.isAfter(*p) {
			behind = append(behind, i)
		}
	}
	return behind, nil
}

// readShard gives the shard with index i one of several equal shares of the rest of the page.
func (b *pageBuilder) readShard(ctx context.Context, i, shares int) error {
	id, p, room := b.ids[i], &b.cursor.positions[i], b.query.Limit-len(b.events)
	scan := fsm.EventScan{Offset: p.offset, Index: p.index}
	h, err := view(ctx, b.shards, id, true, func(rows fsm.Reader) (h head) {
		if h = readHead(rows); h.check(*p) == nil && h.isAfter(*p) {
			scan = fsm.ScanEvents(rows, fsm.EventQuery{
				Offset: p.offset, Index: p.index, SinceMS: b.cursor.sinceMS, Types: b.query.Types, Match: b.query.Match,
				MaxEvents: min(max(room/shares, minShareEvents), room), MaxBytes: max(b.budget/shares, minShareBytes),
			})
		}
		return h
	})
	if err != nil {
		b.failure = err
		return nil
	}
	if err := h.check(*p); err != nil {
		return err
	}
	p.offset, p.index, b.budget = scan.Offset, scan.Index, b.budget-scan.Bytes
	for _, ev := range scan.Events {
		b.events = append(b.events, Event{ev, id})
	}
	return nil
}

func (b *pageBuilder) page() Page {
	// A shard's clock never goes back, so this keeps the order of its log.
	slices.SortFunc(b.events, func(x, y Event) int {
		return cmp.Or(cmp.Compare(x.Position.AtMS, y.Position.AtMS), cmp.Compare(x.Shard, y.Shard), x.Position.Compare(y.Position))
	})
	page := Page{Events: b.events, Cursor: b.cursor, CaughtUp: b.caughtUp}
	if slices.Equal(b.cursor.positions, b.query.Cursor.positions) {
		page.Stalled = b.failure
	}
	return page
}
