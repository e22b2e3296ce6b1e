package eventlog

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
)

const (
	// MaxPollers bounds the calls that wait for events on one node.
	MaxPollers = 1_000
	// The heads are refreshed every minRefreshInterval, or less often if there are so many shards that each would be read more
	// often than every refreshPerShard on average. Both are real time, even on a virtual clock.
	minRefreshInterval = 50 * time.Millisecond
	refreshPerShard    = time.Millisecond
	// confirmInterval is how often one poller reads the heads with a quorum, so that a node that is cut off is noticed.
	confirmInterval = 10 * time.Second
)

// ErrTooManyPollers is the error for a call that would exceed MaxPollers.
var ErrTooManyPollers = fmt.Errorf("%d calls are already waiting for events on this node", MaxPollers)

// head is the extent of a shard's log on one replica: the records in [trimmed, end).
type head struct {
	history, trimmed, end uint64
	// err is set, and the other fields are not, if the shard could not be read.
	err error
}

func readHead(rows fsm.Reader) head {
	meta := fsm.ReadMeta(rows)
	return head{history: meta.History, trimmed: meta.EventTrimmed, end: meta.EventOffset}
}

func readHeads(ctx context.Context, shards Shards, stale bool) []head {
	heads := make([]head, len(shards.Shards()))
	for i, err := range viewAll(ctx, shards, stale, func(i int, rows fsm.Reader) { heads[i] = readHead(rows) }) {
		if err != nil {
			heads[i] = head{err: err}
		}
	}
	return heads
}

// check returns an error if the head proves that p can never be read from. A position beyond the head proves nothing, because
// the replica may lag behind the one that issued the cursor.
func (h head) check(p position) error {
	switch {
	case h.history > p.history:
		return ErrOtherHistory
	case h.history == p.history && p.offset < h.trimmed:
		return ErrTrimmed
	}
	return nil
}

// isAfter reports whether the log has events from p on.
func (h head) isAfter(p position) bool { return h.history == p.history && h.end > p.offset }

// isBefore reports whether p lies beyond the end of the log.
func (h head) isBefore(p position) bool { return h.history < p.history || h.end < p.offset }

func (h head) isReadable() bool { return h.err == nil }

// watch caches the heads of all shards for the calls on one node, so that the cost of waiting does not grow with their number.
//
// It starts no goroutine. All pollers receive from one ticker, and the one that gets a tick refreshes the heads with stale reads.
// Because calls read only the shards whose cached head is after their cursor, a consumer that has caught up on a busy cluster gets
// one batch per refresh instead of many small ones.
type watch struct {
	shards Shards

	// refreshing is held during a refresh, and guards refreshedAt. It is taken before mu.
	refreshing  sync.Mutex
	refreshedAt time.Time

	mu sync.Mutex
	// heads is replaced, never modified. changed is closed when that happens.
	heads   []head
	changed chan struct{}
	pollers int
	ticker  *time.Ticker
	// confirmedAt is when the last read with a quorum began. isCutOff is set if it failed for every shard.
	confirmedAt time.Time
	isCutOff    bool
}

func (w *watch) interval() time.Duration {
	return max(minRefreshInterval, time.Duration(len(w.shards.Shards()))*refreshPerShard)
}

// join registers a poller, which must call current whenever it receives a tick, and leave at the end.
func (w *watch) join() (ticks <-chan time.Time, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.pollers >= MaxPollers {
		return nil, ErrTooManyPollers
	}
	if w.pollers++; w.pollers == 1 {
		w.ticker = time.NewTicker(w.interval())
	}
	return w.ticker.C, nil
}

func (w *watch) leave() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.pollers--; w.pollers == 0 {
		w.ticker.Stop()
	}
}

// current returns recent heads, and a channel that is closed when they change.
func (w *watch) current(ctx context.Context) ([]head, <-chan struct{}) {
	w.refreshing.Lock()
	defer w.refreshing.Unlock()
	var fresh []head
	if time.Since(w.refreshedAt) >= w.interval()/2 { // half, so that a tick that comes slightly early counts
		fresh = readHeads(context.WithoutCancel(ctx), w.shards, true) // other calls use the result
		w.refreshedAt = time.Now()
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if fresh != nil && !slices.Equal(fresh, w.heads) {
		w.heads = fresh
		w.notify()
	}
	return w.heads, w.changed
}

// notify wakes the pollers. mu must be held.
func (w *watch) notify() {
	if w.changed != nil {
		close(w.changed)
	}
	w.changed = make(chan struct{})
}

// takeConfirmation reports whether the calling poller should call confirm.
func (w *watch) takeConfirmation() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.isCutOff && time.Since(w.confirmedAt) < confirmInterval {
		return false
	}
	w.confirmedAt = time.Now()
	return true
}

// confirm returns heads that include every event that was committed before the call.
func (w *watch) confirm(ctx context.Context) (heads []head, isCutOff bool) {
	began := time.Now()
	heads = readHeads(ctx, w.shards, false)
	isCutOff = !slices.ContainsFunc(heads, head.isReadable)
	if ctx.Err() != nil {
		return heads, isCutOff
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if isCutOff && !w.isCutOff {
		w.notify()
	}
	w.confirmedAt, w.isCutOff = began, isCutOff
	return heads, isCutOff
}
