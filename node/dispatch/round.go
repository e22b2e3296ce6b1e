package dispatch

import (
	"time"

	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/polls"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/ready"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/timers"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/timing"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	sharding "github.com/carillon-scheduler/carillon/shard"
)

// round is the set of commands that one plan proposes to one shard.
type round struct {
	shard *shard
	plan  uint64
	began time.Time
	// pending counts the proposals that have no result yet.
	pending int
	// rows measures the round against roundLimit.
	rows     int
	releases []*storagev1.Completion
	claims   []*claim
	advance  *storagev1.Advance
	// timers lists those that the claims and the advance are meant to fire, and fired counts those that they did.
	timers []timers.Ref
	fired  int
}

// claim holds the ready executions that a round tries to lease to one poll.
type claim struct {
	ready.Claim
	poll *polls.Poll
	// picks and bytes are what is reserved in the poll.
	picks, bytes int
	// prefetches means that the picks are beyond the worker's free slots.
	prefetches bool
}

// claim returns the poll's claim in the round, creating it if necessary. A poll's picks for free slots are consecutive, and so are its
// others, so only the last claim can be the right one.
func (r *round) claim(p *polls.Poll) *claim {
	if n := len(r.claims); n > 0 && r.claims[n-1].poll == p && r.claims[n-1].prefetches == p.IsPrefetching() {
		return r.claims[n-1]
	}
	c := &claim{poll: p, prefetches: p.IsPrefetching()}
	r.claims = append(r.claims, c)
	return c
}

// proposals builds the commands of a round.
func (d *Dispatcher) proposals(r *round) (list []sharding.Command) {
	add := func(cmd *storagev1.Command, done func(result.Result, error)) {
		list = append(list, sharding.Command{Shard: r.shard.id, Command: cmd, Done: done})
	}
	if len(r.releases) > 0 {
		add(&storagev1.Command{Completions: &storagev1.Completions{Items: r.releases}},
			func(result result.Result, err error) { d.releasesDone(r, result, err) })
	}
	for _, c := range r.claims {
		cmd, req := c.Command(), &c.poll.Request
		cmd.ClaimId, cmd.Worker, cmd.LeaseMs, cmd.Prefetch = req.ClaimID, req.Worker, req.LeaseMS, c.prefetches
		add(&storagev1.Command{Claim: cmd}, func(result result.Result, err error) { d.claimDone(r, c, result, err) })
	}
	if r.advance != nil {
		add(&storagev1.Command{Advance: r.advance}, func(result result.Result, err error) { d.advanceDone(r, result, err) })
	}
	r.pending = len(list)
	return list
}

// refused reports whether a proposal failed or was rejected, and if so makes the shard back off.
func (d *Dispatcher) refused(r *round, result *result.Result, err error) bool {
	if err == nil && result.Refusal == nil {
		return false
	}
	r.shard.backoffUntil = d.cfg.Clock().Add(timing.RefusedBackoff)
	return true
}

// finishOne counts one result of a round. After the last one, the shard can have a new round.
func (d *Dispatcher) finishOne(r *round, result *result.Result) {
	r.fired += result.Fired
	d.counts.Fired += uint64(result.Fired)
	if r.pending--; r.pending == 0 {
		d.keepUnfired(r)
		r.shard.round = nil
		signal(d.wakePlanner)
	}
}

// claimDone handles the result of a claim.
func (d *Dispatcher) claimDone(r *round, c *claim, result result.Result, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	sh, now := r.shard, d.cfg.Clock()
	refused := d.refused(r, &result, err)
	if !sh.dropped {
		if refused {
			d.ready.Picker.PutBack(&c.Claim)
		} else {
			for _, e := range result.Leases {
				sh.leases.Add(e)
			}
			d.ready.Picker.Claimed(&c.Claim, result.Leases)
		}
	}
	d.finishOne(r, &result)
	d.closeIfMalformed(c.poll, &result)
	if err != nil && d.cfg.IsAmbiguous(err) {
		sh.ambiguous = true
		d.polls.CloseAmbiguous(c.poll, now)
	}
	d.polls.ObservePrefetch(&result, now)
	granted := d.polls.ReleaseExcess(c.poll, c.InFairOrder(result.Leases))
	d.polls.NoteDelay(granted, d.cfg.CongestedLeases, r.began, now)
	d.polls.Credit(c.poll, c.picks, c.bytes, granted, now)
}

// closeIfMalformed closes a poll whose request the state machine rejected as invalid. Otherwise every plan would retry
// it and delay the shard's other work. Package rpc rejects such requests first.
func (d *Dispatcher) closeIfMalformed(p *polls.Poll, res *result.Result) {
	if r := res.Refusal; r != nil && r.Code == result.InvalidArgument {
		d.cfg.Logger.Error("a poll was refused", "claim", p.Request.ClaimID, "field", r.Field, "reason", r.Message)
		d.polls.Close(p, d.cfg.Clock())
	}
}

// releasesDone handles the result of releasing leases.
func (d *Dispatcher) releasesDone(r *round, result result.Result, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.leases.EndRelease(r.shard.leases, &result, err)
	if !d.refused(r, &result, err) {
		d.counts.LeasesReleased += uint64(len(r.releases))
	}
	d.finishOne(r, &result)
}
