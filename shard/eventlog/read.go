package eventlog

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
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
	// Types and Match select events as in query.EventQuery.
	Types []storagev1.EventType
	Match func(*storagev1.Event) bool
	// OnlyJob, unless it is zero, is the only job whose events can match. Logs without them are skipped without being read.
	OnlyJob keys.JobRef
	// Limit is the maximum number of events, at least 1.
	Limit int
	// Wait is how long to wait for a matching event. Closing Stop, which may be nil, ends the wait.
	Wait time.Duration
	Stop <-chan struct{}
}

// Event is an event and its place in the log.
type Event struct {
	query.LoggedEvent
	// Log is the id of the shard that began the log.
	Log uint32
}

// ID returns the event's immutable id.
func (e *Event) ID() string {
	b := make([]byte, 0, 64)
	b = append(strconv.AppendUint(b, e.History, 10), '-')
	b = append(strconv.AppendUint(b, uint64(e.Log), 10), '-')
	b = append(strconv.AppendUint(b, e.Position.Offset, 10), '-')
	return string(strconv.AppendUint(b, uint64(e.Position.Index), 10))
}

// Page is the result of a Query.
type Page struct {
	// Events are ordered by time, and those of one log or one job are in the order in which they happened.
	Events []Event
	Cursor Cursor
	// CaughtUp reports that the cursor is at the end of every shard's log. Without a wait, that includes every event that was
	// committed before the call. A wait that ends early goes by this node's replicas.
	CaughtUp bool
	// Stalled is set if the cursor has not moved, and another node might do better. It is ErrStopped or the error of a shard.
	Stalled error
}

// Read returns the next page of events. A shard that cannot be read keeps its position and does not hold up the others,
// except those that split from it after that position.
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
		done, err := shard.WithMap(r.shards, func(m *shard.Map) (bool, error) {
			if b.logs = logsOf(m); !r.owns(q.Cursor, b.logs) {
				return false, ErrOtherHistory
			}
			b.cursor = b.logs.extend(b.cursor) // what an earlier attempt has read stays valid
			return b.attempt(ctx, r.watcher.stream, waiting.Err() != nil)
		})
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
	if err := b.readUpTo(ctx, stream.pollHeads(ctx, b.logs)); err != nil {
		return false, err
	}
	if b.isFull() && !b.caughtUp || !isLast && !stream.takeConfirmation() {
		return b.isFull() || len(b.events) > 0, nil
	}
	heads := stream.readHeads(ctx, b.logs, false)
	isCutOff := !slices.ContainsFunc(heads, head.isReadable)
	for i, h := range heads {
		if h.isReadable() && h.isBefore(b.cursor.positions[i]) {
			return false, ErrOtherHistory
		}
	}
	if err = b.readUpTo(ctx, heads); err == nil && b.failure == nil && len(b.cursor.positions) > len(heads) {
		return false, ErrOtherHistory // every shard has confirmed that there was no further split
	}
	return isLast || isCutOff || b.isFull() || len(b.events) > 0, err
}

// pageBuilder is the state of one call of Read.
type pageBuilder struct {
	shards shard.Viewer
	query  Query
	// logs are those of the cursor's positions. Any further positions are kept until this node hears of their splits.
	logs logSet

	cursor Cursor
	events []Event
	// budget is the number of bytes that may still be read.
	budget int
	// caughtUp and failure describe the last call of readUpTo.
	caughtUp bool
	failure  error
}

func (b *pageBuilder) isFull() bool { return len(b.events) >= b.query.Limit || b.budget <= 0 }

// readUpTo reads the logs until the page is full or the cursor has reached the heads.
func (b *pageBuilder) readUpTo(ctx context.Context, heads []head) error {
	b.failure = nil
	for { // reading a trunk can open its branches
		queue, blocked, err := b.logsBehind(heads)
		if err == nil {
			err = b.readInTurns(ctx, queue, heads)
		}
		if err != nil {
			return err
		}
		if !slices.ContainsFunc(blocked, func(i int) bool { return b.logs.isOpen(i, b.cursor, heads) }) {
			break
		}
	}
	b.caughtUp = b.failure == nil && len(b.cursor.positions) == len(heads)
	for i, h := range heads {
		b.caughtUp = b.caughtUp && !h.isAfter(b.cursor.positions[i])
	}
	return nil
}

// readInTurns is readUpTo for the logs with the indexes in queue.
func (b *pageBuilder) readInTurns(ctx context.Context, queue []int, heads []head) error {
	for len(queue) > 0 && !b.isFull() && ctx.Err() == nil {
		i, before := queue[0], b.cursor.positions[queue[0]]
		if err := b.readLog(ctx, i, len(queue)); err != nil {
			return err
		}
		b.cursor.next, queue = (i+1)%len(heads), queue[1:]
		if p := b.cursor.positions[i]; p != before && heads[i].isAfter(p) {
			queue = append(queue, i)
		}
	}
	return nil
}

// logsBehind returns the indexes of the logs that have events to read, starting with the one whose turn it is. The blocked ones are
// branches whose fork the cursor has not reached.
func (b *pageBuilder) logsBehind(heads []head) (open, blocked []int, err error) {
	if b.query.OnlyJob != (keys.JobRef{}) {
		b.skipOtherJobs(heads)
	}
	for k := range heads {
		i := (b.cursor.next + k) % len(heads)
		h, p := heads[i], b.cursor.positions[i]
		if shard.IsRetired(h.err) {
			return nil, nil, h.err
		}
		if err := h.check(p); err != nil {
			return nil, nil, err
		}
		switch b.failure = cmp.Or(b.failure, h.err); {
		case !h.isAfter(p):
		case b.logs.isOpen(i, b.cursor, heads):
			open = append(open, i)
		default:
			blocked = append(blocked, i)
		}
	}
	return open, blocked, nil
}

// skipOtherJobs moves to the head of each log that can have no unread events of OnlyJob: those that never had the job, and those
// in which the cursor has passed the fork at which the job left.
func (b *pageBuilder) skipOtherJobs(heads []head) {
	i := slices.Index(b.logs.shards, b.logs.m.ShardOf(b.query.OnlyJob.Tenant, b.query.OnlyJob.JobID))
	needed := []int{i}
	for ; !b.logs.isOpen(i, b.cursor, heads); i = b.logs.trunks[i] {
		needed = append(needed, b.logs.trunks[i])
	}
	for i, h := range heads {
		if p := &b.cursor.positions[i]; h.isAfter(*p) && !slices.Contains(needed, i) {
			p.offset, p.index = h.end, 0
		}
	}
}

// readLog gives the log with index i one of several equal shares of the rest of the page.
func (b *pageBuilder) readLog(ctx context.Context, i, shares int) error {
	id, p, room := b.logs.shards[i], &b.cursor.positions[i], b.query.Limit-len(b.events)
	scan := query.EventScan{Offset: p.offset, Index: p.index}
	h, err := view(ctx, b.shards, id, true, func(rows rows.Reader) (h head) {
		if h = readHead(rows); h.check(*p) == nil && h.isAfter(*p) {
			scan = query.ScanEvents(rows, query.EventQuery{
				Offset: p.offset, Index: p.index, SinceMS: b.cursor.sinceMS, Types: b.query.Types, Match: b.query.Match,
				MaxEvents: min(max(room/shares, minShareEvents), room), MaxBytes: max(b.budget/shares, minShareBytes),
			})
		}
		return h
	})
	if shard.IsRetired(err) {
		return err
	}
	if err != nil {
		b.failure = err
		return nil
	}
	if err := h.check(*p); err != nil {
		return err
	}
	p.offset, p.index, b.budget = scan.Offset, scan.Index, b.budget-scan.Bytes
	for _, ev := range scan.Events {
		b.events = append(b.events, Event{ev, b.logs.ids[i]})
	}
	return nil
}

func (b *pageBuilder) page() Page {
	// A shard's clock never goes back, so this keeps the order of its log. A branch continues its trunk's clock and has a higher id.
	slices.SortFunc(b.events, func(x, y Event) int {
		return cmp.Or(cmp.Compare(x.Position.AtMS, y.Position.AtMS), cmp.Compare(x.Log, y.Log), x.Position.Compare(y.Position))
	})
	page := Page{Events: b.events, Cursor: b.cursor, CaughtUp: b.caughtUp}
	if slices.Equal(b.cursor.positions, b.logs.extend(b.query.Cursor).positions) {
		page.Stalled = b.failure
	}
	return page
}
