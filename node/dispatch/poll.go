package dispatch

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/node/dispatch/internal/polls"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

func validate(r *backend.PollRequest) error {
	switch {
	case r.ClaimID == "":
		return fmt.Errorf("%w: no claim id", ErrInvalidPoll)
	case r.Max < 1 || r.Max > MaxLeasesPerPoll:
		return fmt.Errorf("%w: max %d is not from 1 to %d", ErrInvalidPoll, r.Max, MaxLeasesPerPoll)
	case r.Prefetch < 0 || r.Prefetch > r.Max:
		return fmt.Errorf("%w: prefetch %d is not from 0 to %d", ErrInvalidPoll, r.Prefetch, r.Max)
	case r.MaxBytes < 0:
		return fmt.Errorf("%w: negative byte limit", ErrInvalidPoll)
	case r.LeaseMS < 0:
		return fmt.Errorf("%w: negative lease", ErrInvalidPoll)
	case len(r.Queues) == 0 || len(r.Queues) > MaxQueuesPerPoll:
		return fmt.Errorf("%w: %d queues are not from 1 to %d", ErrInvalidPoll, len(r.Queues), MaxQueuesPerPoll)
	}
	return nil
}

// Poll waits for leases and returns between one and req.Max of them, or none if the wait ends first. A retry of a claim
// gets its active leases again, or joins the earlier call if that is still waiting.
//
// If ctx is done before the leases are returned, they are released without counting as attempts and Poll returns ctx's
// error. With ErrInDoubt, Poll also returns the leases that are known. The executions are shared and must not be
// modified.
func (d *Dispatcher) Poll(ctx context.Context, req backend.PollRequest) ([]*storagev1.Execution, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	leases, p, err := d.begin(&req)
	if p == nil {
		return leases, err
	}
	return d.wait(ctx, p, &req)
}

// begin returns either an immediate result or a poll to wait for. It may change req.Wait, which is how long to wait.
func (d *Dispatcher) begin(req *backend.PollRequest) ([]*storagev1.Execution, *polls.Poll, error) {
	if err := validate(req); err != nil {
		return nil, nil, err
	}
	nowMS, mayFire := d.host.Now(), d.host.MayFire()
	d.mu.Lock()
	if d.polls.Find(req.ClaimID) == nil {
		if active := d.leases.Of(req.ClaimID); len(active) > 0 {
			d.leases.MarkShared(req.ClaimID)
			d.mu.Unlock()
			leases, err := readLeases(d.host, active...)
			if err != nil || len(leases) > 0 {
				return leases[:min(len(leases), req.Max)], nil, err
			}
			d.mu.Lock()
		}
	}
	p, err := d.enter(req, nowMS, mayFire)
	d.mu.Unlock()
	if p != nil {
		signal(d.wakePlanner)
	}
	return nil, p, err
}

// enter joins the waiting poll with the same claim id, or adds a new one. It returns nil if the dispatcher is stopped,
// or if the request is non-blocking and there is no work for it.
func (d *Dispatcher) enter(req *backend.PollRequest, nowMS int64, mayFire bool) (*polls.Poll, error) {
	if d.stopped {
		return nil, nil
	}
	if p := d.polls.Find(req.ClaimID); p != nil {
		if p.Request.Worker != req.Worker || p.Request.Max != req.Max {
			return nil, ErrClaimInUse
		}
		d.polls.Join(p, req.Wait > 0)
		return p, nil
	}
	if d.polls.Len() >= d.cfg.MaxPolls {
		return nil, ErrTooManyPolls
	}
	now, waits := d.cfg.Clock(), req.Wait > 0
	if !waits {
		if !mayFire || !d.hasWorkFor(req, nowMS, now) {
			return nil, nil
		}
		// Even available work takes a plan and a log entry to lease.
		req.Wait = d.cfg.Linger
	}
	return d.polls.Add(req, waits, now), nil
}

// hasWorkFor reports whether a non-blocking poll might get a lease immediately.
func (d *Dispatcher) hasWorkFor(req *backend.PollRequest, nowMS int64, now time.Time) bool {
	if !req.CanWait {
		d.timers.ticker.Hurry(nowMS)
	}
	d.timers.noticeDue(nowMS, now)
	if !req.CanWait && slices.ContainsFunc(d.shards.led, func(sh *shard) bool { return sh.ready && sh.timers.IsBehind(nowMS) }) {
		return true // those timers may bring work, such as the steps of a workflow
	}
	return slices.ContainsFunc(req.Queues, func(name string) bool {
		isOffered, isDormant := d.ready.Offers(name)
		return isOffered || isDormant
	})
}

// wait blocks until the poll completes, its wait expires or ctx is done.
func (d *Dispatcher) wait(ctx context.Context, p *polls.Poll, req *backend.PollRequest) ([]*storagev1.Execution, error) {
	timer := time.NewTimer(req.Wait)
	defer timer.Stop()
	select {
	case <-p.Done():
		return d.received(ctx, p)
	case <-ctx.Done():
		return d.received(ctx, p)
	case <-timer.C:
	case <-req.Hurry:
	}
	if d.expire(p) {
		return nil, nil
	}
	select {
	case <-p.Done():
	case <-ctx.Done():
	}
	return d.received(ctx, p)
}

// expire ends one call's wait, and reports whether the call can return at once.
func (d *Dispatcher) expire(p *polls.Poll) bool {
	d.planBeforeExpiry(p)
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.polls.Expire(p, d.cfg.Clock())
}

// planBeforeExpiry makes a plan if p would otherwise end empty although there is work for it. The host postpones plans while its entries
// are in flight, which on a slow disk can outlast a short wait.
func (d *Dispatcher) planBeforeExpiry(p *polls.Poll) {
	d.mu.Lock()
	missesWork := p.MissesWork()
	d.mu.Unlock()
	if missesWork {
		proposals, _ := d.plan(d.cfg.Clock(), nil)
		d.propose(proposals)
		signal(d.wakePlanner) // to send this plan's notifications
	}
}

// received returns the leases of a completed poll, or leaves the poll if ctx is done.
func (d *Dispatcher) received(ctx context.Context, p *polls.Poll) ([]*storagev1.Execution, error) {
	if ctx.Err() != nil {
		d.leave(p)
		return nil, ctx.Err()
	}
	if p.IsAmbiguous() {
		return d.handOver(p), ErrInDoubt
	}
	return d.handOver(p), nil
}

// handOver returns the leases of a completed poll, and marks them as shared if the poll had several calls.
func (d *Dispatcher) handOver(p *polls.Poll) []*storagev1.Execution {
	granted, isShared := p.Result()
	if isShared {
		d.mu.Lock()
		d.leases.MarkShared(p.Request.ClaimID)
		d.mu.Unlock()
	}
	return granted
}

// leave removes a call whose caller has gone.
func (d *Dispatcher) leave(p *polls.Poll) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.polls.Leave(p, d.cfg.Clock())
}

// Held returns the active leases of a claim in the shards led here, without granting new ones. A retried poll collects
// them from every leader before it claims anything new. From then on, no call with this claim id releases them. Held also
// ends a poll of the claim that is still waiting, because its caller may be gone and would miss a later lease.
//
// shards lists the shards for which the result is complete: the claim has no other lease there, and none in flight. The
// executions are shared and must not be modified.
func (d *Dispatcher) Held(claimID string) (leases []*storagev1.Execution, shards []uint32, err error) {
	d.mu.Lock()
	active := d.leases.Of(claimID)
	d.leases.MarkShared(claimID)
	p := d.polls.Find(claimID)
	if p != nil {
		d.polls.Close(p, d.cfg.Clock())
	}
	for _, sh := range d.shards.led {
		if sh.ready && !sh.ambiguous && (p == nil || p.Reserved() == 0 || sh.round == nil) {
			shards = append(shards, sh.id)
		}
	}
	d.mu.Unlock()
	leases, err = readLeases(d.host, active...)
	return leases, shards, err
}

// Release gives back leases that could not be delivered. Their attempts are not counted, and the executions become
// ready again. Release does not block. A lease that cannot be released, or that was also handed to a retry of its
// claim, is left to expire.
func (d *Dispatcher) Release(leases []*storagev1.Execution) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.leases.Release(leases)
}

// readLeases reads the executions of active leases, without the lock.
func readLeases(host Host, active ...polls.ActiveLeases) (all []*storagev1.Execution, err error) {
	for _, a := range active {
		rows := host.Rows(a.Shard)
		found, err := a.Read(rows)
		if err = readError("leases", a.Shard, rows, err); err != nil {
			return nil, err
		}
		all = append(all, found...)
	}
	return all, nil
}

// SetInterest replaces the list of queues for which polls are waiting on another node. Pass an empty list when the node
// is gone. Queues beyond MaxInterest and nodes beyond 64 are ignored; their polls must find work without hints.
//
// Config.Hint is called for a queue that has work that no local poll takes: once when the interest is registered, and
// again whenever more work arrives.
func (d *Dispatcher) SetInterest(node string, queues []string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.polls.SetInterest(node, queues, d.cfg.Clock())
}

// Offers returns those of the given queues from which a poll might get an execution immediately.
func (d *Dispatcher) Offers(queues []string) (some []string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, name := range queues {
		if isOffered, _ := d.ready.Offers(name); isOffered {
			some = append(some, name)
		}
	}
	return some
}
