package dispatch

import (
	"bytes"
	"cmp"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/timers"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/timing"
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
	advance        *storagev1.Advance
	// timers lists those that the claims and the advance are meant to fire, and fired counts those that they did.
	timers []*timers.Timer
	fired  int
}

// claim holds the ready executions that a round tries to lease to one poll.
type claim struct {
	poll  *poll
	taken []taken
	// bytes is the size of taken.
	bytes int
	// order has the index in taken of each of the command's picks.
	order []int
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

// proposals builds the commands of a round. The caller must hold the lock.
func (d *Dispatcher) proposals(r *round) (list []Proposal) {
	add := func(cmd *storagev1.Command, done func(fsm.Result, error)) {
		list = append(list, Proposal{r.shard.id, cmd, done})
	}
	if len(r.releases) > 0 {
		add(&storagev1.Command{Completions: &storagev1.Completions{Items: r.releases}},
			func(result fsm.Result, err error) { d.releasesDone(r, result, err) })
	}
	firstClaim := len(list)
	for _, c := range r.claims {
		add(&storagev1.Command{Claim: c.command()}, func(result fsm.Result, err error) { d.claimDone(r, c, result, err) })
	}
	if r.advance != nil {
		at := len(list)
		if !r.shard.picksTimers() {
			at = firstClaim // the claims have picked the rows that it writes
		}
		done := func(result fsm.Result, err error) { d.advanceDone(r, result, err) }
		list = slices.Insert(list, at, Proposal{r.shard.id, &storagev1.Command{Advance: r.advance}, done})
	}
	r.pending = len(list)
	return list
}

// command builds the claim's command. If it has timers, its picks are sorted by time. That keeps the order of each flow, and lets the
// replicas read the rows as they are stored.
func (c *claim) command() *storagev1.Claim {
	req := &c.poll.req
	cmd := &storagev1.Claim{ClaimId: req.ClaimID, Worker: req.Worker, LeaseMs: req.LeaseMS, Picks: make([][]byte, len(c.taken))}
	keys := make([][]byte, len(c.taken))
	c.order = make([]int, len(c.taken))
	for i := range c.taken {
		t := &c.taken[i]
		if c.order[i], keys[i] = i, t.key; t.timer != nil {
			keys[i] = []byte(t.timer.Key)
			if queue := t.level.sq.queue.name; !slices.Contains(cmd.Queues, queue) {
				cmd.Queues = append(cmd.Queues, queue)
			}
		}
	}
	if len(cmd.Queues) > 0 {
		slices.SortFunc(c.order, func(a, b int) int {
			if order := cmp.Compare(c.taken[a].nominal, c.taken[b].nominal); order != 0 {
				return order
			}
			return bytes.Compare(keys[a], keys[b])
		})
	}
	for i, at := range c.order {
		cmd.Picks[i] = keys[at]
	}
	return cmd
}

// inFairOrder undoes the sorting of the picks, provided that each has its lease.
func (c *claim) inFairOrder(leases []*storagev1.Execution) []*storagev1.Execution {
	if len(leases) != len(c.order) {
		return leases
	}
	sorted := make([]*storagev1.Execution, len(leases))
	for i, at := range c.order {
		sorted[at] = leases[i]
	}
	return sorted
}

// refused reports whether a proposal failed or was rejected, and if so makes the shard back off. The caller must hold the lock.
func (d *Dispatcher) refused(r *round, result *fsm.Result, err error) bool {
	if err == nil && result.Refusal == nil {
		return false
	}
	d.counts.Refused++
	r.shard.backoffUntil = d.cfg.Clock().Add(timing.RefusedBackoff)
	return true
}

// finishOne counts one result of a round. After the last one, the shard can have a new round. The caller must hold the lock.
func (d *Dispatcher) finishOne(r *round, result *fsm.Result) {
	r.fired += result.Fired
	d.counts.Fired += uint64(result.Fired)
	if r.pending--; r.pending == 0 {
		d.keepUnfired(r)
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
			for _, e := range result.Leases {
				sh.addLease(e)
			}
			d.ready.claimed(c, result.Leases)
		}
	}
	d.finishOne(r, &result)
	d.closeIfMalformed(c.poll, &result)
	d.closeIfAmbiguous(r, c.poll, err)
	leases := d.releaseExcess(c.poll, c.inFairOrder(result.Leases))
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
		if !c.taken[i].isRemoved() {
			ix.insert(lvl, c.taken[i].entry)
		}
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
		switch isLeased := all || leased[string(t.key)]; {
		case t.isRemoved() && isLeased:
			t.level.sq.shard.decided(t)
		case t.isRemoved():
			ix.unpick(t)
		case isLeased:
			t.level.sq.shard.decided(t)
			t.level.countClaimed(t)
			t.level.noteRemoved(t.key)
		default:
			ix.counts.PassedOver++
			ix.unpick(t)
			ix.invalidateFrom(t.level, t.entry)
		}
		ix.dropIfEmpty(t.level)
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
	d.finishOne(r, &result)
}
