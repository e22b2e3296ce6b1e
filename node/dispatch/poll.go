package dispatch

import (
	"container/list"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// PollRequest asks for up to Max executions of Queues, waiting up to Wait for the first.
type PollRequest struct {
	// ClaimID identifies the poll. A retry with the same id gets the claim's active leases.
	ClaimID string
	Worker  string
	Queues  []string
	// Weights holds the relative weights of the queues, up to 1,000. The default is 1.
	Weights map[string]uint32
	// Max is 1 to MaxLeasesPerPoll.
	Max int
	// MaxBytes bounds the sum of the leases' fsm.LeaseBytes, or is 0 for no bound. The first lease may exceed it unless
	// Continued is set, which means that the claim already has leases from another leader and MaxBytes is the
	// remainder.
	MaxBytes  int
	Continued bool
	// LeaseMS is the lease duration. If it is 0, each job's own duration is used.
	LeaseMS int64
	// Wait is how long to wait for the first lease. With 0 the poll is non-blocking: it takes only work that is already
	// available, though leasing that still takes one log entry.
	Wait time.Duration
	// Hurry, if not nil, ends the wait early when it is closed. Leases that are already in flight are still returned.
	Hurry <-chan struct{}
	// CanWait marks a non-blocking poll that is made for a claim that will wait. It does not fire timers ahead of their tick.
	CanWait bool
}

func (r *PollRequest) validate() error {
	switch {
	case r.ClaimID == "":
		return fmt.Errorf("%w: no claim id", ErrInvalidPoll)
	case r.Max < 1 || r.Max > MaxLeasesPerPoll:
		return fmt.Errorf("%w: max %d is not from 1 to %d", ErrInvalidPoll, r.Max, MaxLeasesPerPoll)
	case r.MaxBytes < 0:
		return fmt.Errorf("%w: negative byte limit", ErrInvalidPoll)
	case r.LeaseMS < 0:
		return fmt.Errorf("%w: negative lease", ErrInvalidPoll)
	case len(r.Queues) == 0 || len(r.Queues) > MaxQueuesPerPoll:
		return fmt.Errorf("%w: %d queues are not from 1 to %d", ErrInvalidPoll, len(r.Queues), MaxQueuesPerPoll)
	}
	return nil
}

// pollTable holds the waiting polls. It keeps each one on the wait lists of its queues, accounts for what rounds
// reserve and grant, and completes the poll. Guarded by Dispatcher.mu.
type pollTable struct {
	cfg      *Config
	counts   *Counters
	queues   *queueTable
	fair     *fairQueue
	interest *interestTable
	leases   *leaseIndex

	// byClaim holds the polls that have not completed, by claim id.
	byClaim map[string]*poll
	// seq is the arrival number of the latest poll.
	seq uint64
	// starts counts the leases granted in the last minute.
	starts starts
}

// poll is a waiting request. Guarded by Dispatcher.mu; got is fixed once done is closed.
type poll struct {
	req PollRequest
	seq uint64
	// queues holds the poll's queues. waitElems holds its element in the wait list of each, or nil if it is not on that
	// list.
	queues    []*queue
	waitElems []*list.Element
	// mix decides which queue is next.
	mix *mix
	got []*storagev1.Execution
	// reserved is the number of leases that rounds in flight may still grant.
	reserved int
	// gotBytes and reservedBytes are the sizes of the granted and the reserved leases.
	gotBytes, reservedBytes int
	// waiters counts the calls that are waiting or have received the leases; retries of one claim share a poll. If it
	// drops to 0, the leases are released.
	waiters int
	// joined means that more than one call has shared the poll. It is fixed once done is closed.
	joined bool
	// outcomeUnknown means that the claim may have leases that are not in got. It is fixed once done is closed.
	outcomeUnknown bool
	// closing means that the poll accepts nothing beyond its reservations. completed means that done is closed.
	closing, completed bool
	// waits means that the poll is blocking: one of its calls has a positive Wait.
	waits bool
	done  chan struct{}
}

// remaining returns how many more executions may be reserved for the poll. The caller must hold the lock.
func (p *poll) remaining() int {
	if p.closing || p.completed {
		return 0
	}
	return p.req.Max - len(p.got) - p.reserved
}

// Poll waits for leases and returns between one and req.Max of them, or none if the wait ends first. A retry of a claim
// gets its active leases again, or joins the earlier call if that is still waiting.
//
// If ctx is done before the leases are returned, they are released without counting as attempts and Poll returns ctx's
// error. With ErrInDoubt, Poll also returns the leases that are known. The executions are shared and must not be
// modified.
func (d *Dispatcher) Poll(ctx context.Context, req PollRequest) ([]*storagev1.Execution, error) {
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
func (d *Dispatcher) begin(req *PollRequest) ([]*storagev1.Execution, *poll, error) {
	if err := req.validate(); err != nil {
		return nil, nil, err
	}
	nowMS, mayFire := d.host.Now(), d.host.MayFire()
	d.mu.Lock()
	if d.polls.byClaim[req.ClaimID] == nil {
		if active := d.leases.leasesOf(req.ClaimID); len(active) > 0 {
			d.leases.markShared(req.ClaimID)
			d.mu.Unlock()
			leases, err := d.leases.readLeases(req.ClaimID, active)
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
// or if the request is non-blocking and there is no work for it. The caller must hold the lock.
func (d *Dispatcher) enter(req *PollRequest, nowMS int64, mayFire bool) (*poll, error) {
	if d.stopped {
		return nil, nil
	}
	if p := d.polls.byClaim[req.ClaimID]; p != nil {
		if p.req.Worker != req.Worker || p.req.Max != req.Max {
			return nil, ErrClaimInUse
		}
		p.waiters++
		p.joined = true
		if req.Wait > 0 {
			d.polls.makeBlocking(p)
		}
		return p, nil
	}
	if len(d.polls.byClaim) >= d.cfg.MaxPolls {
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
	d.polls.seq++
	p := &poll{req: *req, seq: d.polls.seq, waiters: 1, waits: waits, done: make(chan struct{})}
	p.req.Queues = slices.Compact(slices.Sorted(slices.Values(req.Queues)))
	for _, name := range p.req.Queues {
		q := d.queues.acquire(name)
		d.noteWorker(q, now)
		d.queues.notePoll(q, now)
		p.queues = append(p.queues, q)
	}
	p.waitElems = make([]*list.Element, len(p.queues))
	p.mix = d.fair.mixes.join(p.req.Queues, req.Weights)
	d.polls.byClaim[req.ClaimID] = p
	d.polls.enqueue(p)
	return p, nil
}

// hasWorkFor reports whether a non-blocking poll might get a lease immediately. The caller must hold the lock.
func (d *Dispatcher) hasWorkFor(req *PollRequest, nowMS int64, now time.Time) bool {
	if !req.CanWait {
		d.timers.ticker.hurry(nowMS)
	}
	d.timers.noticeDue(nowMS, now)
	if !req.CanWait && slices.ContainsFunc(d.shards.led, func(sh *shard) bool { return sh.ready && sh.timers.IsBehind(nowMS) }) {
		return true // those timers may bring work, such as the steps of a workflow
	}
	return slices.ContainsFunc(req.Queues, func(name string) bool {
		q := d.queues.byName[name]
		return q != nil && (q.dormant || q.availableNow() > 0)
	})
}

// wait blocks until the poll completes, its wait expires or ctx is done.
func (d *Dispatcher) wait(ctx context.Context, p *poll, req *PollRequest) ([]*storagev1.Execution, error) {
	timer := time.NewTimer(req.Wait)
	defer timer.Stop()
	select {
	case <-p.done:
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
	case <-p.done:
	case <-ctx.Done():
	}
	return d.received(ctx, p)
}

// expire ends one call's wait. It returns true if the call can return at once, because other calls keep the poll open
// and nothing is granted or reserved. Otherwise it closes the poll, which completes when its rounds in flight do.
func (d *Dispatcher) expire(p *poll) bool {
	d.planBeforeExpiry(p)
	d.mu.Lock()
	defer d.mu.Unlock()
	if !p.completed && p.waiters > 1 && p.reserved == 0 && len(p.got) == 0 {
		p.waiters--
		return true
	}
	d.polls.close(p)
	return false
}

// planBeforeExpiry makes a plan if p would otherwise end empty although there is work for it. The host postpones plans while its entries
// are in flight, which on a slow disk can outlast a short wait.
func (d *Dispatcher) planBeforeExpiry(p *poll) {
	d.mu.Lock()
	missesWork := p.remaining() == p.req.Max && slices.ContainsFunc(p.queues, func(q *queue) bool { return q.availableNow() > 0 })
	d.mu.Unlock()
	if missesWork {
		proposals, _ := d.plan(d.cfg.Clock(), nil)
		d.propose(proposals)
		signal(d.wakePlanner) // to send this plan's notifications
	}
}

// received returns the leases of a completed poll, or leaves the poll if ctx is done.
func (d *Dispatcher) received(ctx context.Context, p *poll) ([]*storagev1.Execution, error) {
	if ctx.Err() != nil {
		d.leave(p)
		return nil, ctx.Err()
	}
	if p.outcomeUnknown {
		return d.handOver(p), ErrInDoubt
	}
	return d.handOver(p), nil
}

// handOver returns the leases of a completed poll, and marks them as shared if the poll had several calls.
func (d *Dispatcher) handOver(p *poll) []*storagev1.Execution {
	if p.joined {
		d.mu.Lock()
		d.leases.markShared(p.req.ClaimID)
		d.mu.Unlock()
	}
	return p.got
}

// leave removes a call whose caller has gone. Only the last call to leave releases the leases, because another call of
// the same claim may have delivered them.
func (d *Dispatcher) leave(p *poll) {
	d.mu.Lock()
	defer d.mu.Unlock()
	p.waiters--
	switch {
	case p.waiters > 0:
	case p.completed:
		d.leases.release(p.got)
	default:
		d.polls.close(p)
	}
}

// close stops the poll from taking more leases. It completes once nothing is reserved for it. The caller must hold the lock.
func (pt *pollTable) close(p *poll) {
	p.closing = true
	pt.dequeue(p)
	pt.completeIfDone(p)
}

// enqueue adds the poll to the wait lists of its queues, in order of arrival. The caller must hold the lock.
func (pt *pollTable) enqueue(p *poll) {
	for i, q := range p.queues {
		if p.waitElems[i] != nil {
			continue
		}
		switch back := q.waitList.Back(); {
		case back == nil || back.Value.(*poll).seq < p.seq:
			p.waitElems[i] = q.waitList.PushBack(p)
		default:
			// The poll is returning after it was fully reserved, so it belongs near the front.
			next := q.waitList.Front()
			for next.Value.(*poll).seq < p.seq {
				next = next.Next()
			}
			p.waitElems[i] = q.waitList.InsertBefore(p, next)
		}
		pt.queues.markHot(q)
		if p.waits {
			pt.interest.countWaiter(q, 1)
		}
	}
}

// makeBlocking turns a non-blocking poll into a blocking one. The caller must hold the lock.
func (pt *pollTable) makeBlocking(p *poll) {
	if p.waits {
		return
	}
	p.waits = true
	for i, q := range p.queues {
		if p.waitElems[i] != nil {
			pt.interest.countWaiter(q, 1)
		}
	}
}

// dequeue removes the poll from its wait lists. The caller must hold the lock.
func (pt *pollTable) dequeue(p *poll) {
	for i, q := range p.queues {
		if p.waitElems[i] != nil {
			q.waitList.Remove(p.waitElems[i])
			p.waitElems[i] = nil
			if p.waits {
				pt.interest.countWaiter(q, -1)
			}
			pt.interest.pollLeft(q, p)
		}
	}
}

// reserve records that a round may grant the poll n leases with the given total size. The caller must hold the lock.
func (pt *pollTable) reserve(p *poll, n, bytes int) {
	p.reserved += n
	p.reservedBytes += bytes
	if p.remaining() <= 0 {
		pt.dequeue(p)
		now := pt.cfg.Clock()
		for _, q := range p.queues {
			q.lastPoll = now // the queue still has a worker, however long the poll has waited
		}
	}
}

// credit cancels a reservation and adds the granted leases to the poll. A poll that has a lease waits only for its
// other reservations. The caller must hold the lock.
func (pt *pollTable) credit(p *poll, reserved, reservedBytes int, leases []*storagev1.Execution) {
	p.reserved -= reserved
	p.reservedBytes -= reservedBytes
	for _, e := range leases {
		p.gotBytes += fsm.LeaseBytes(e)
	}
	p.got = append(p.got, leases...)
	pt.counts.LeasesGranted += uint64(len(leases))
	pt.starts.count(leases, pt.cfg.Clock())
	if len(p.got) > 0 {
		p.closing = true
		pt.dequeue(p)
	}
	if p.remaining() > 0 {
		pt.enqueue(p)
	}
	pt.completeIfDone(p)
}

// completeIfDone completes the poll if it has no reservations and takes no more leases. If no call is waiting for the
// leases, they are released. The caller must hold the lock.
func (pt *pollTable) completeIfDone(p *poll) {
	if p.completed || p.reserved > 0 || p.remaining() > 0 {
		return
	}
	if p.waiters > 0 {
		pt.finish(p)
		return
	}
	pt.leases.release(p.got)
	p.got = nil
	pt.finish(p)
}

// finish removes the poll from the table and wakes its calls. The caller must hold the lock.
func (pt *pollTable) finish(p *poll) {
	now := pt.cfg.Clock()
	p.completed = true
	pt.dequeue(p)
	for _, q := range p.queues {
		q.lastPoll = now
		pt.queues.unref(q, 1)
	}
	pt.fair.mixes.leave(p.mix)
	delete(pt.byClaim, p.req.ClaimID)
	close(p.done)
}
