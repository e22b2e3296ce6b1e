// Package hosted gives access to the shard replicas on this node, and holds the map from jobs to shards. The router and the background
// loops use it to propose commands and read rows locally. It also keeps restored shards from firing. Its methods are safe for concurrent
// use.
package hosted

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/quarantine"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/internal/api/staleness"
	"github.com/carillon-scheduler/carillon/node/clock"
	"github.com/carillon-scheduler/carillon/node/dispatch"
	"github.com/carillon-scheduler/carillon/node/internal/alarm"
	"github.com/carillon-scheduler/carillon/node/replica"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
	"github.com/carillon-scheduler/carillon/store"
)

// Clock is the time that jobs are scheduled by.
type Clock interface {
	// Now returns milliseconds since 1970 UTC, and never decreases.
	Now() int64
	// MayFire reports whether the time is trusted enough to fire jobs. If it is not, State says why.
	MayFire() bool
	State() clock.State
}

// Shards gives access to the replicas on this node, without contacting any other node. Package node sets the fields before any
// goroutine uses them.
type Shards struct {
	// Dispatcher serves the polls for the shards that this node leads.
	*dispatch.Dispatcher
	// Store is the UUID of this node's store.
	Store string
	// Map is set once the store has a slot map, which a new store gets when it enters its cluster.
	Map    *shard.LiveMap
	Engine *store.Pebble
	Host   *replica.Host
	Clock  Clock
	// Quarantine has the restored shards that this node leads, until they are released.
	Quarantine *QuarantineGate
	// CorruptRows observes the outcome of reads.
	CorruptRows *alarm.CorruptRows
	// CoveredMS returns a time before which a standby has every acknowledged write, or 0.
	CoveredMS func(shard uint32) int64
}

// Propose appends commands to the logs of their shards and returns their outcomes in the same order. If ctx ends first, the
// commands that have no outcome yet fail with replica.ErrAmbiguous, because they may still be applied. With canWait, they may wait
// for the dispatcher's next tick.
func (h *Shards) Propose(ctx context.Context, cmds []shard.Command, canWait bool) []shard.Outcome {
	type delivery struct {
		i      int
		result result.Result
		err    error
	}
	done := make(chan delivery, len(cmds))
	cmds = slices.Clone(cmds) // the caller may send its commands again
	for i := range cmds {
		cmds[i].Done = func(res result.Result, err error) { done <- delivery{i, res, err} }
	}
	switch polled := backend.ConcurrentPoll(ctx); {
	case canWait:
		h.Dispatcher.Piggyback(cmds)
	case polled != nil:
		release := h.Dispatcher.HoldForPoll(cmds)
		<-polled
		release()
	default:
		h.Host.ProposeAll(cmds)
	}
	all := make([]shard.Outcome, len(cmds))
	for i := range all {
		all[i].Err = replica.ErrAmbiguous
	}
	for range cmds {
		select {
		case d := <-done:
			all[d.i].Result, all[d.i].Err = d.result, d.err
		case <-ctx.Done():
			return all
		}
	}
	return all
}

// View calls fn with a snapshot of this node's replica of the shard. Unless stale is set, the snapshot includes every write that
// was acknowledged before the call. staleness.Of returns its age.
func (h *Shards) View(ctx context.Context, shard uint32, stale bool, fn func(rows.Reader) error) error {
	if err := h.Host.Read(ctx, shard, stale); err != nil {
		return err
	}
	var age staleness.Age
	if stale { // measured first, so that the snapshot is at least this recent
		if s, _ := h.Host.StatusOf(shard); !s.HasRows() {
			return replica.ErrNoReplica
		}
		age = h.age(shard)
	}
	return h.Snapshot(shard, func(r rows.Reader) error { return fn(agedReader{r, age}) })
}

// age returns the age of a replica's rows. A standby that has not heard from a leader since its start knows when it last had.
func (h *Shards) age(shard uint32) staleness.Age {
	if d, isKnown := h.Host.Staleness(shard); isKnown {
		return staleness.Age{Duration: d}
	}
	if ms := h.CoveredMS(shard); ms > 0 {
		return staleness.Age{Duration: time.Duration(max(0, h.Clock.Now()-ms)) * time.Millisecond}
	}
	return staleness.Unknown
}

// agedReader is a snapshot that knows its age.
type agedReader struct {
	rows.Reader
	age staleness.Age
}

func (r agedReader) Staleness() staleness.Age { return r.age }

// Snapshot calls fn with a snapshot of the shard's rows on this node, without checking that they are up to date. A row that
// cannot be decoded raises an alarm, and is a *shard.CorruptError.
func (h *Shards) Snapshot(id uint32, fn func(rows.Reader) error) (err error) {
	snap, err := h.Engine.NewSnapshot()
	if err != nil {
		return err
	}
	// Close the snapshot even after a panic, because an open snapshot holds back compactions.
	defer func() { err = errors.Join(err, snap.Close()) }()
	r := store.NewReader(snap, id)
	r.Together(func() { err = shard.Decode(id, r, fn) })
	err = cmp.Or(r.Err(), err) // nothing that fn concludes from a failed read is meaningful
	h.CorruptRows.Observe(id, err)
	return err
}

// Serves reports whether this node is the established leader of the shard.
func (h *Shards) Serves(shard uint32) bool {
	s, ok := h.Host.StatusOf(shard)
	return ok && s.Established
}

// Firing returns the shards that this node leads, or none while the clock is not trusted enough to fire jobs.
func (h *Shards) Firing() (led []uint32) {
	for _, s := range h.Host.Status() {
		if s.Established && h.Clock.MayFire() {
			led = append(led, s.Shard)
		}
	}
	return led
}

// FirstTimer returns when the shard's earliest timer is due, if it has one. The timers of a shard in quarantine are never due.
func (h *Shards) FirstTimer(shard uint32) (atMS int64, ok bool, err error) {
	r := store.NewReader(h.Engine, shard)
	if !quarantine.Active(r) {
		atMS, ok = query.FirstTimer(r)
	}
	return atMS, ok, r.Err()
}
