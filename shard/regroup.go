package shard

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// A Regrouper keeps requests working while their shard is split. The gateway and the simulation pass every command through one on its way
// to the router.
//
// A sealed parent refuses a command as a whole and names the map version that replaces it. The Regrouper waits until the node has that map.
// It then divides a command about jobs or leases among the children, waits for their first leaders, and merges the results as if the parent
// had applied the command. Any other command, and any read, fails with *Retired, because only its caller knows what it should mean
// for two shards.
//
// A command is sent again only if it certainly had no effect. If one child applies its part and the other fails, the outcome of the whole
// command is ambiguous.
//
// A Regrouper is safe for concurrent use. It starts no goroutine and waits only through its RegroupClock, so it is deterministic in the
// simulation.

const (
	// mapWait is how long a request waits for the map that a sealed shard has named.
	mapWait = 5 * time.Second
	// leaderWait is how long after a split the requests to its children are repeated. It covers a failed first election. After that,
	// a child without a leader fails as quickly as any other shard.
	leaderWait = 5 * time.Second
	// pause is the time between two attempts.
	pause = 10 * time.Millisecond
)

// RegroupClock is the time on which a Regrouper waits.
type RegroupClock interface {
	Now() time.Time
	// Sleep waits for d, or returns an error when ctx ends.
	Sleep(ctx context.Context, d time.Duration) error
}

// Sender makes one attempt to apply commands, like route.Router.DoAll.
type Sender func(context.Context, []Command) []Outcome

// Regrouper follows splits on behalf of one node's requests.
type Regrouper struct {
	shards Sharding
	clock  RegroupClock
	recent atomic.Pointer[recentSplits]
}

// recentSplits are the splits with versions in (after, upTo], whose children are waited for until the given time.
type recentSplits struct {
	after, upTo uint64
	until       time.Time
}

// NewRegrouper returns a Regrouper for a node whose map is shards.
func NewRegrouper(shards Sharding, clock RegroupClock) *Regrouper {
	r, version := &Regrouper{shards: shards, clock: clock}, shards.Current().Version()
	r.recent.Store(&recentSplits{after: version, upTo: version})
	return r
}

// Do is DoAll for one command. If ctx ends while the outcome is unknown, the error wraps ctx's error.
func (r *Regrouper) Do(ctx context.Context, id uint32, cmd *storagev1.Command, send Sender) (result.Result, error) {
	out := r.DoAll(ctx, []Command{{Shard: id, Command: cmd}}, send)[0]
	if unavailable, ok := errors.AsType[*Unavailable](out.Err); ok && unavailable.Ambiguous && ctx.Err() != nil {
		return result.Result{}, fmt.Errorf("wait for shard %d: %w", id, ctx.Err())
	}
	return out.Result, out.Err
}

// DoAll applies commands to their shards, or to the descendants of those that have been split. It returns the outcomes in the order
// of the commands. It allocates nothing unless a split affects one of them.
func (r *Regrouper) DoAll(ctx context.Context, cmds []Command, send Sender) []Outcome {
	if m := r.current(); slices.ContainsFunc(cmds, func(c Command) bool { return m.IsRetired(c.Shard) }) {
		divided := divide(m, cmds)
		return divided.merge(r.DoAll(ctx, divided.parts, send))
	}
	outcomes := send(ctx, cmds)
	var again []Command
	var at []int
	var retry retry
	for i := range outcomes {
		if refusal := outcomes[i].Result.Refusal; refusal != nil && refusal.Code == result.Sealed {
			outcomes[i] = Outcome{Err: &Retired{Shard: cmds[i].Shard, Version: refusal.Version}}
		}
		if r.shouldRepeat(cmds[i].Shard, &outcomes[i].Err, &retry) {
			again, at = append(again, cmds[i]), append(at, i)
		}
	}
	if len(again) > 0 && r.await(ctx, retry) {
		for k, outcome := range r.DoAll(ctx, again, send) {
			outcomes[at[k]] = outcome
		}
	}
	return outcomes
}

// View calls fn at most once, with the snapshot of a shard that open provides. If the shard has been split, it returns
// *Retired without calling fn. open must report a sealed shard in the same way.
func (r *Regrouper) View(ctx context.Context, id uint32, open func(func(rows.Reader) error) error, fn func(rows.Reader) error) error {
	for {
		if err := checkRetired(r.current(), id); err != nil {
			return err
		}
		called := false
		err := open(func(rows rows.Reader) error {
			// The parent may have been deleted before the snapshot was taken, and would then look empty.
			if err := checkRetired(r.current(), id); err != nil {
				return err
			}
			called = true
			return fn(rows)
		})
		var retry retry
		if called || !r.shouldRepeat(id, &err, &retry) || !r.await(ctx, retry) {
			return err
		}
	}
}

// checkRetired returns *Retired if m knows that the shard has been split.
func checkRetired(m *Map, id uint32) error {
	if s, ok := m.SplitOf(id); ok {
		return &Retired{Shard: id, Version: s.Version}
	}
	return nil
}

// UnlessSealed returns a function that calls fn, or fails with *Retired if the rows are those of a sealed shard.
func UnlessSealed(fn func(rows.Reader) error) func(rows.Reader) error {
	return func(r rows.Reader) error {
		if s := rows.SealOf(r); s != nil {
			return &Retired{Shard: s.Parent, Version: s.MapVersion}
		}
		return fn(r)
	}
}

// retry is what must happen before failed requests are repeated.
type retry struct {
	// sealed are the shards that the node's map must have retired.
	sealed []uint32
	// pause is set if a child has no leader yet.
	pause bool
}

// shouldRepeat reports whether a split explains the failure of a request that had no effect, and adds to next what to wait for. It
// leaves in *err the error for the caller in case that wait fails.
func (r *Regrouper) shouldRepeat(id uint32, err *error, next *retry) bool {
	if retired, ok := errors.AsType[*Retired](*err); ok {
		next.sealed = append(next.sealed, id)
		*err = &Unavailable{Reason: retired.Error() + ", which this node is waiting for", RetryAfter: time.Second}
		return true
	}
	if *err == nil || !NothingDone(*err) {
		return false
	}
	m := r.current()
	if m.IsRetired(id) {
		return true // the parent has lost its leader or has been deleted
	}
	_, isUnavailable := errors.AsType[*Unavailable](*err)
	birth, _ := m.BirthOf(id)
	if recent := r.recent.Load(); isUnavailable && birth.Version > recent.after && r.clock.Now().Before(recent.until) {
		next.pause = true
		return true
	}
	return false
}

// await waits for what a retry needs. It returns false if that takes too long or ctx ends.
func (r *Regrouper) await(ctx context.Context, next retry) bool {
	isUnknown := func(id uint32) bool { return !r.current().IsRetired(id) }
	for until := r.clock.Now().Add(mapWait); next.pause || slices.ContainsFunc(next.sealed, isUnknown); next.pause = false {
		if !r.clock.Now().Before(until) || r.clock.Sleep(ctx, pause) != nil {
			return false
		}
	}
	return ctx.Err() == nil
}

// current returns the node's map. The first request that sees a new version starts the wait for the children's leaders.
func (r *Regrouper) current() *Map {
	m := r.shards.Current()
	for old := r.recent.Load(); old.upTo < m.Version(); old = r.recent.Load() {
		now := r.clock.Now()
		next := &recentSplits{after: old.upTo, upTo: m.Version(), until: now.Add(leaderWait)}
		if now.Before(old.until) {
			next.after = old.after
		}
		r.recent.CompareAndSwap(old, next)
	}
	return m
}
