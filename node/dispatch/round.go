package dispatch

import (
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// round is the set of commands that one plan proposes to one shard. Guarded by Dispatcher.mu.
type round struct {
	shard *shard
	plan  uint64
	began time.Time
	// pending counts the proposals that have no result yet.
	pending int
	// rows and commands measure the round against roundLimit and commandLimit.
	rows, commands int
	releases       []*storagev1.Completion
	claims         []*claim
	advance        *advance
}

// claim holds the ready executions that a round tries to lease to one poll.
type claim struct {
	poll  *poll
	taken []taken
	// bytes is the size of taken.
	bytes int
}

// advance is the part of a round that fires at most limit due timers and leases their executions directly to polls.
type advance struct {
	limit int
	// extra is the number of further commands, which each fire up to roundLimit timers and lease nothing.
	extra int
	// bypasses means that it is planned before the claims, and goes past ready executions or deferred timers; see bypass.go.
	bypasses bool
	// defers means that the oldest timers are deferred, and that it fires those in ahead instead.
	defers bool
	ahead  []aheadTimer
	nowMS  int64
	// before is the number of timers that were counted as due when the advance was planned.
	before int
	// shares holds what each poll may receive, and shareOf maps a poll to its index there. total is the sum of the
	// shares.
	shares  []share
	shareOf map[*poll]int
	total   int
	// promises breaks total down by queue.
	promises []promise
}

// share lets an advance lease up to n executions of the given queues to a poll.
type share struct {
	poll   *poll
	queues []string
	n      int
	// leaseBytes is the size reserved for each of the n leases.
	leaseBytes int
}

// claim returns the poll's claim in the round, creating it if necessary. A poll's picks are consecutive, so only the
// last claim can be the poll's.
func (r *round) claim(p *poll) *claim {
	if n := len(r.claims); n > 0 && r.claims[n-1].poll == p {
		return r.claims[n-1]
	}
	c := &claim{poll: p}
	r.claims = append(r.claims, c)
	r.commands++
	return c
}

// each calls fn for every key of lvl in a claim that has no result yet. The round may be nil. The caller must hold the lock.
func (r *round) each(lvl *priorityLevel, fn func(*taken)) {
	if r == nil {
		return
	}
	for _, c := range r.claims {
		for i := range c.taken {
			if c.taken[i].level == lvl {
				fn(&c.taken[i])
			}
		}
	}
}

// proposals builds the commands of a round. Claims precede the advance, so that a flow's ready executions go before its newly
// fired ones. The caller must hold the lock.
func (d *Dispatcher) proposals(r *round) (list []Proposal) {
	add := func(cmd *storagev1.Command, done func(fsm.Result, error)) {
		list = append(list, Proposal{r.shard.id, cmd, done})
	}
	if len(r.releases) > 0 {
		add(&storagev1.Command{Completions: &storagev1.Completions{Items: r.releases}},
			func(result fsm.Result, err error) { d.releasesDone(r, result, err) })
	}
	for _, c := range r.claims {
		picks := make([][]byte, len(c.taken))
		for i := range c.taken {
			picks[i] = c.taken[i].key
		}
		req := &c.poll.req
		add(&storagev1.Command{Claim: &storagev1.Claim{
			ClaimId: req.ClaimID, Worker: req.Worker, LeaseMs: req.LeaseMS, Picks: picks,
		}}, func(result fsm.Result, err error) { d.claimDone(r, c, result, err) })
	}
	if r.advance != nil {
		cmd := &storagev1.Advance{Limit: uint32(r.advance.limit), Defers: r.advance.defers}
		for _, t := range r.advance.ahead {
			cmd.Timers = append(cmd.Timers, t.key)
		}
		if r.advance.bypasses {
			cmd.Backlogged = r.advance.backlogged(r.shard)
		}
		for i := range r.advance.shares {
			s := &r.advance.shares[i]
			if s.n == 0 {
				continue
			}
			req := &s.poll.req
			cmd.Demand = append(cmd.Demand, &storagev1.Demand{
				ClaimId: req.ClaimID, Worker: req.Worker, Queues: s.queues, Max: uint32(s.n), LeaseMs: req.LeaseMS,
			})
		}
		add(&storagev1.Command{Advance: cmd}, func(result fsm.Result, err error) { d.advanceDone(r, result, err) })
		for range r.advance.extra {
			add(&storagev1.Command{Advance: &storagev1.Advance{Limit: roundLimit}},
				func(result fsm.Result, err error) { d.extraAdvanceDone(r, result, err) })
		}
	}
	r.pending = len(list)
	return list
}

// refused reports whether a proposal failed or was rejected, and if so makes the shard back off. The caller must hold the lock.
func (d *Dispatcher) refused(r *round, result *fsm.Result, err error) bool {
	if err == nil && result.Refusal == nil {
		return false
	}
	d.counts.Refused++
	r.shard.backoffUntil = d.cfg.Clock().Add(retryDelay)
	return true
}

// finishOne counts one result of a round. After the last one, the shard can have a new round. The caller must hold the lock.
func (d *Dispatcher) finishOne(r *round) {
	if r.pending--; r.pending == 0 {
		r.shard.round = nil
		signal(d.wakePlanner)
	}
}

// claimDone handles the result of a claim.
func (d *Dispatcher) claimDone(r *round, c *claim, result fsm.Result, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	sh := r.shard
	refused := d.refused(r, &result, err)
	if !sh.dropped {
		if refused {
			d.ready.putBack(c)
		} else {
			d.ready.claimed(c, result.Leases)
			sh.countClaimed(result.Leases)
			for _, e := range result.Leases {
				sh.addLease(e)
			}
		}
	}
	d.finishOne(r)
	d.closeIfMalformed(c.poll, &result)
	d.closeIfAmbiguous(r, c.poll, err)
	leases := d.releaseExcess(c.poll, result.Leases)
	d.noteDelay(r, leases)
	d.polls.credit(c.poll, len(c.taken), c.bytes, leases)
	c.taken = nil // The rest of the round may be in a later entry, and a load until then must find the keys that are still ready.
}

// closeIfMalformed closes a poll whose request the state machine rejected as invalid. Otherwise every plan would retry
// it and delay the shard's other work. Package rpc rejects such requests first. The caller must hold the lock.
func (d *Dispatcher) closeIfMalformed(p *poll, result *fsm.Result) {
	if r := result.Refusal; r != nil && r.Code == fsm.InvalidArgument {
		d.log.Error("a poll was refused", "claim", p.req.ClaimID, "field", r.Field, "reason", r.Message)
		p.closing = true
		d.polls.dequeue(p)
	}
}

// putBack returns the keys of a rejected claim to the index. The caller must hold the lock.
func (ix *readyIndex) putBack(c *claim) {
	for i := range c.taken {
		lvl := c.taken[i].level
		lvl.inflight--
		ix.unpick(&c.taken[i])
		ix.insert(lvl, c.taken[i].entry)
		ix.dropIfEmpty(lvl)
	}
}

// claimed updates the index with the result of a claim. A key that the state machine skipped may or may not still be
// ready, so it is reloaded from storage. The caller must hold the lock.
func (ix *readyIndex) claimed(c *claim, leases []*storagev1.Execution) {
	leased := map[string]bool{}
	if len(leases) < len(c.taken) {
		for _, e := range leases {
			leased[string(fsm.ReadyKey(e))] = true
		}
	}
	all := len(leases) == len(c.taken)
	for i := range c.taken {
		t := &c.taken[i]
		t.level.inflight--
		if all || leased[string(t.key)] {
			t.level.sq.shard.decided(t)
			if !t.level.sq.shard.census.defers(t.key, false) {
				t.level.depth = max(0, t.level.depth-1)
			}
			t.level.noteRemoved(t.key)
		} else {
			ix.counts.PassedOver++
			ix.unpick(t)
			ix.invalidateFrom(t.level, t.entry)
		}
		ix.dropIfEmpty(t.level)
	}
}

// advanceDone handles the result of an advance.
func (d *Dispatcher) advanceDone(r *round, result fsm.Result, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	sh := r.shard
	if !d.refused(r, &result, err) {
		d.noteAdvance(r, &result)
	} else if df := sh.deferral; df.isActive() {
		df.ahead = slices.Concat(r.advance.ahead, df.ahead)
	}
	d.interest.endPromises(r.advance)
	d.finishOne(r)
	byClaim := map[string][]*storagev1.Execution{}
	for _, e := range result.Leases {
		byClaim[e.ClaimId] = append(byClaim[e.ClaimId], e)
	}
	for _, s := range r.advance.shares {
		d.closeIfMalformed(s.poll, &result)
		d.closeIfAmbiguous(r, s.poll, err)
		leases := d.releaseExcess(s.poll, byClaim[s.poll.req.ClaimID])
		d.noteDelay(r, leases)
		d.polls.credit(s.poll, s.n, s.n*s.leaseBytes, leases)
	}
}

// noteAdvance records what the round's advance has fired and leased. The caller must hold the lock.
func (d *Dispatcher) noteAdvance(r *round, result *fsm.Result) {
	sh, adv := r.shard, r.advance
	d.counts.Fired += uint64(result.Fired)
	if adv.bypasses {
		d.counts.Bypassed += uint64(len(result.Leases))
	}
	if sh.dropped {
		return
	}
	for _, e := range result.Leases {
		sh.addLease(e)
	}
	if adv.defers {
		d.timers.removeAhead(&sh.timers, sh.keepUnfired(adv, result), result.Fired)
		return
	}
	d.timers.advanced(sh, result, adv.before, r.began)
	if sh.deferral != nil {
		sh.deferral.period.fired += result.Fired
	}
	if adv.bypasses {
		sh.bypass.count(&d.cfg, result)
	}
}

// releasesDone handles the result of releasing leases. Rejections of single items are ignored, because those leases
// have already ended.
func (d *Dispatcher) releasesDone(r *round, result fsm.Result, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	sh := r.shard
	if d.refused(r, &result, err) {
		if !sh.dropped && len(sh.releases)+len(r.releases) <= releaseLimit {
			sh.releases = append(r.releases, sh.releases...)
		} else if result.Refusal == nil || result.Refusal.Code != fsm.Sealed { // a sealed shard's children inherit them
			d.counts.ReleasesDropped += uint64(len(r.releases))
		}
	} else {
		d.counts.LeasesReleased += uint64(len(r.releases))
	}
	d.finishOne(r)
}
