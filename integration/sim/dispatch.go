package sim

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/node/dispatch"
	"github.com/carillon-scheduler/carillon/node/replica"
	"github.com/carillon-scheduler/carillon/node/tuning"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// dispatcher drives a node's real dispatcher through its step API, in virtual time.
type dispatcher struct {
	n    *node
	real *dispatch.Dispatcher
	// planAt is when the next plan is scheduled, or 0. loading is set while a load is scheduled.
	planAt  int64
	loading bool
	// wantsPlan is set from then until the replica loop makes the plan.
	wantsPlan bool
	waits     []*wait
	// next holds the commands of the entries that are being planned.
	next map[uint32][]*storagev1.Command
	// linger is how long a poll with no wait time may still wait for work that is already ready.
	linger time.Duration
	// delayed holds the commands that wait for the next tick.
	delayed map[*storagev1.Command]bool
	// maxTimers is dispatch.Config.MaxTimers, or 0 for the default.
	maxTimers int
	// inFlight counts the proposals without a result. If isRebuilt is set, those of a predecessor may have been applied unnoticed.
	inFlight  int
	isRebuilt bool
}

// wait is a call that is blocked in poll.
type wait struct {
	claimID string
	call    *exchange
	// ambiguous is set when a proposal that leases work to the claim has ended with an unknown outcome.
	ambiguous bool
}

// defaultLinger is the default of dispatch.Config.Linger.
const defaultLinger = 20 * time.Millisecond

func newDispatcher(n *node) *dispatcher {
	c := n.c
	cfg := c.dispatcherSettings()
	cfg.Clock, cfg.Hint, cfg.Starved, cfg.IsAmbiguous = env{n}.Now, n.sendHint, n.permits.wake, isAmbiguous
	d := &dispatcher{n: n, linger: cmp.Or(cfg.Linger, defaultLinger), delayed: map[*storagev1.Command]bool{}, maxTimers: cfg.MaxTimers}
	var err error
	if d.real, err = dispatch.New(cfg, host{d}); err != nil {
		c.fail("%s: %w", n, err)
		return d
	}
	d.real.SetBusy(c.cfg.Saturated || c.cfg.SmallLimits && c.rng.IntN(2) == 0)
	return d
}

func isAmbiguous(err error) bool { return errors.Is(err, replica.ErrAmbiguous) }

// rebuild discards the node's dispatcher with all its state, and creates a new one for the shards that the node leads. Polls
// that were waiting end with an ambiguous outcome.
func (n *node) rebuild() {
	n.c.count(DispatcherRebuilt)
	for _, w := range n.dispatcher.waits {
		n.c.claims.excuse(w.claimID)
	}
	n.dispatcher = newDispatcher(n)
	n.dispatcher.isRebuilt = true
	for _, shard := range slices.Sorted(maps.Keys(n.leaderships)) {
		n.dispatcher.real.Takeover(shard, n.leaderships[shard].term)
	}
	n.dispatcher.look()
}

func (d *dispatcher) current() bool { return d.n.dispatcher == d }

// look schedules the planning and loading that the dispatcher was woken for. It must follow every call into the dispatcher.
func (d *dispatcher) look() {
	c := d.n.c
	plan, load := d.real.Woken()
	if plan {
		d.planIn(c.between(1, millisecond))
	}
	if load && !d.loading {
		d.loading = true
		d.after(c.between(10, 5*millisecond), d.load)
	}
}

// after schedules do to run in t, unless the dispatcher has been discarded by then.
func (d *dispatcher) after(t int64, do func()) {
	d.n.after(t, func() {
		if d.current() {
			do()
		}
	})
}

// planIn schedules a plan no later than t from now.
func (d *dispatcher) planIn(t int64) {
	at := d.n.c.now + t
	if d.planAt > d.n.c.now && d.planAt <= at {
		return
	}
	d.planAt = at
	d.after(t, func() {
		if d.planAt == at {
			d.planAt, d.wantsPlan = 0, true
			d.n.poke()
		}
	})
}

// canPlan reports whether a plan is wanted and need not wait for the entries in flight.
func (d *dispatcher) canPlan() bool {
	if !d.wantsPlan {
		return false
	}
	_, isBusy := d.n.core.NextEntries()
	return !isBusy
}

// plan precedes each turn, as in replica.Host.
func (d *dispatcher) plan() {
	next, isBusy := d.n.core.NextEntries()
	if isBusy || len(next) == 0 && !d.wantsPlan {
		return
	}
	d.wantsPlan = false
	maps.DeleteFunc(next, func(shard uint32, _ []*storagev1.Command) bool {
		l := d.n.leaderships[shard]
		return l != nil && l.quarantined
	})
	if d.n.c.cfg.Saturated {
		d.checkBacklogCounts()
	}
	d.next = next
	sleep := d.real.PlanEntries(next)
	d.next = nil
	if sleep < time.Hour {
		d.planIn(max(sleep.Microseconds(), millisecond))
	}
	d.look()
}

func (d *dispatcher) load() {
	more, err := d.real.Load(context.Background())
	if err != nil {
		d.n.stopped(err)
		return
	}
	if d.loading = more; more {
		d.after(d.n.c.between(10, 5*millisecond), d.load)
	}
	d.look()
}

// poll is dispatch.Dispatcher.Poll for a task: it blocks in virtual time, using the dispatcher's step API.
func (d *dispatcher) poll(ctx context.Context, req backend.PollRequest) ([]*storagev1.Execution, error) {
	c := d.n.c
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	leases, waiter, err := d.real.Begin(req)
	if errors.Is(err, dispatch.ErrClaimInUse) { // two tries of a claim have requested different shares here
		return nil, err
	}
	d.n.exitOn(err)
	if d.look(); waiter == nil {
		return leases, nil
	}
	w := &wait{claimID: req.ClaimID, call: exchangeOf(ctx)}
	d.waits = append(d.waits, w)
	defer func() { d.waits = slices.DeleteFunc(d.waits, func(other *wait) bool { return other == w }) }()

	settled := false
	ended := func() bool {
		if !d.current() || ctx.Err() != nil {
			return true
		}
		if !settled {
			leases, settled = waiter.Over()
		}
		return settled
	}
	until := c.now + cmp.Or(req.Wait, d.linger).Microseconds()
	d.n.await(func() bool { return ended() || c.now >= until || isClosed(req.Hurry) })
	if !ended() {
		empty := waiter.Expire()
		if d.look(); empty {
			return nil, nil
		}
		d.n.await(ended)
	}
	switch {
	case !d.current():
		return nil, dispatch.ErrInDoubt
	case ctx.Err() != nil:
		c.claims.excuse(req.ClaimID) // The dispatcher releases what the poll gets.
		waiter.Leave()
		d.look()
		return nil, ctx.Err()
	case w.ambiguous:
		c.count(ClaimInDoubt)
		return leases, dispatch.ErrInDoubt
	}
	return leases, nil
}

// piggyback lets commands wait for the next tick. It checks L4: they wait no longer than that, except for a busy replica loop.
func (d *dispatcher) piggyback(proposals []shard.Command) {
	first := proposals[0].Command
	d.delayed[first] = true
	d.real.Piggyback(proposals)
	if d.look(); !d.delayed[first] {
		return
	}
	d.n.c.count(CompletionDelayed)
	d.after(tuning.SlowFireTick.Microseconds(), func() {
		d.after(5*millisecond, func() { // A second event lets a node that was stalled plan first.
			if d.delayed[first] && !d.wantsPlan {
				d.n.c.fail("L4: %s has delayed a completion for more than a tick", d.n)
			}
		})
	})
}

func isClosed(ch <-chan struct{}) bool {
	select {
	case <-ch:
		return true
	default:
		return false
	}
}

func (d *dispatcher) setInterest(store string, queues []string) {
	d.real.SetInterest(store, queues)
	d.look()
}

// eachWait calls fn for the blocked calls of the claims to which cmd leases work.
func (d *dispatcher) eachWait(cmd *storagev1.Command, fn func(*wait)) {
	for _, w := range d.waits {
		if cmd.GetClaim().GetClaimId() == w.claimID {
			fn(w)
		}
	}
}

// countLeasedAtCreate counts the leases of jobs that earlier commands of the same entry created.
func (d *dispatcher) countLeasedAtCreate(earlier []*storagev1.Command, leases []*storagev1.Execution) {
	for _, cmd := range earlier {
		for _, job := range cmd.GetCreateJobs().GetItems() {
			if slices.ContainsFunc(leases, func(e *storagev1.Execution) bool { return e.JobId == job.JobId }) {
				d.n.c.count(LeasedAtCreate)
			}
		}
	}
}

// countFullDueSet counts an advance that names its timers while the shard has more due jobs than may wait.
func (d *dispatcher) countFullDueSet(p shard.Command) {
	if d.maxTimers > 0 && len(p.Command.Advance.Timers) > 0 && int(d.real.Deferred()[p.Shard])*len(d.n.leaderships) > d.maxTimers {
		d.n.c.count(dueSetFull)
	}
}

// host gives the real dispatcher the node's replicas and clock.
type host struct{ d *dispatcher }

func (h host) ProposeAll(all []shard.Command) {
	d := h.d
	for _, p := range all {
		delete(d.delayed, p.Command)
		d.eachWait(p.Command, func(w *wait) {
			if w.call.abandoned() {
				d.n.c.claims.excuse(w.claimID)
			}
		})
		earlier := d.next[p.Shard]
		if p.Command.Advance != nil {
			d.countFullDueSet(p)
			d.imitateOldRelease(&p)
		}
		d.inFlight++
		d.n.submit(shard.Command{Shard: p.Shard, Command: p.Command, Last: true}, func(r result.Result, err error) {
			if d.inFlight--; !d.current() {
				return
			}
			if isAmbiguous(err) {
				d.eachWait(p.Command, func(w *wait) { w.ambiguous = true })
			}
			d.countLeasedAtCreate(earlier, r.Leases)
			if len(p.Command.GetAdvance().GetTimers()) > 0 && r.Fired > 0 {
				d.n.c.count(FiredAhead)
			}
			p.Done(r, err)
			d.look()
		})
	}
}

func (h host) Rows(shard uint32) dispatch.Rows {
	if l := h.d.n.leaderships[shard]; l != nil && l.quarantined {
		return idleRows{h.d.n.rows(shard)}
	}
	return h.d.n.rows(shard)
}

func (h host) ShardOf(tenant, jobID string) uint32 { return h.d.n.shards.ShardOf(tenant, jobID) }
func (h host) Now() int64                          { return h.d.n.clockMS() }
func (h host) MayFire() bool                       { return true }
