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
	// ClaimID is the poll's identity: a retry with it gets the leases that are live under it.
	ClaimID string
	Worker  string
	Queues  []string
	// Weights of queues, up to 1,000; those without one have 1.
	Weights map[string]uint32
	// Max is 1 to MaxLeasesPerPoll.
	Max int
	// MaxBytes bounds the sum of the leases' fsm.LeaseBytes; 0: no bound. The first lease may exceed it, unless Continued
	// says that the claim already has leases from another leader and MaxBytes is what they leave.
	MaxBytes  int
	Continued bool
	// LeaseMS is the length of the leases; 0: each job's own.
	LeaseMS int64
	// Wait is how long to wait for the first; 0 asks for what is there, which takes an entry to get.
	Wait time.Duration
	// Hurry, if not nil, ends the wait when it is closed; what is on its way then still comes.
	Hurry <-chan struct{}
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
	// lingering lists the polls that have leases and wait for more, in order of deadline.
	lingering []*poll
	// starts counts the leases granted in the last minute.
	starts starts
}

// poll is a waiting request. Guarded by Dispatcher.mu; got is fixed once done is closed.
type poll struct {
	req PollRequest
	seq uint64
	// queues, and the poll's place among the hungry of each, nil where it has none.
	queues []*queue
	seats  []*list.Element
	// mix says which queue's turn it is.
	mix *mix
	got []*storagev1.Execution
	// reserved is what rounds under way may still bring.
	reserved int
	// gotBytes and reservedBytes are the sizes of got and of what is reserved.
	gotBytes, reservedBytes int
	// waiters are the calls that wait, or have been handed the leases: retries of one claim wait together. With none left
	// the leases are given back.
	waiters int
	// joined: there has been more than one. Fixed once done is closed.
	joined bool
	// inDoubt: it may have more leases than it got. Fixed once done is closed.
	inDoubt bool
	// closing: takes no more than what is reserved. settled: done is closed.
	closing, settled bool
	// waits: a call of it waits for what is not there yet.
	waits       bool
	done        chan struct{}
	lingerUntil time.Time
}

// lacks is how many more executions the poll may take on. Locked.
func (p *poll) lacks() int {
	if p.closing || p.settled {
		return 0
	}
	return p.req.Max - len(p.got) - p.reserved
}

// Poll returns at least one lease, or none when the wait is over. It never returns more than req.Max. A retry of a claim
// whose leases are live gets the same again, and one whose first call is still waiting waits with it. If ctx ends before
// the leases are handed over they are given back, not counted, and ctx's error is returned. ErrInDoubt comes with the leases
// that are known. The executions are shared and must not be changed.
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

// begin returns what there is to return at once, or the poll that is to be waited for as long as req.Wait says then.
func (d *Dispatcher) begin(req *PollRequest) ([]*storagev1.Execution, *poll, error) {
	if err := req.validate(); err != nil {
		return nil, nil, err
	}
	nowMS, mayFire := d.host.Now(), d.host.MayFire()
	d.mu.Lock()
	if d.polls.byClaim[req.ClaimID] == nil {
		if held := d.leases.leasesOf(req.ClaimID); len(held) > 0 {
			d.leases.share(req.ClaimID)
			d.mu.Unlock()
			leases, err := d.leases.readLeases(req.ClaimID, held)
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

// enter joins the poll of that claim id, or adds one. It returns nil for a poll that would not wait and for which there
// is nothing. Locked.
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
			d.polls.stay(p)
		}
		return p, nil
	}
	if len(d.polls.byClaim) >= d.cfg.MaxPolls {
		return nil, ErrTooManyPolls
	}
	now, waits := d.cfg.Clock(), req.Wait > 0
	if !waits {
		if !mayFire || !d.anythingFor(req.Queues, nowMS, now) {
			return nil, nil
		}
		// What is there takes a plan and an entry to get.
		req.Wait = d.cfg.Linger
	}
	d.polls.seq++
	p := &poll{req: *req, seq: d.polls.seq, waiters: 1, waits: waits, done: make(chan struct{})}
	p.req.Queues = slices.Compact(slices.Sorted(slices.Values(req.Queues)))
	for _, name := range p.req.Queues {
		q := d.queues.refer(name)
		d.attend(q, now)
		q.lastPoll = now
		p.queues = append(p.queues, q)
	}
	p.seats = make([]*list.Element, len(p.queues))
	p.mix = d.fair.mixes.join(p.req.Queues, req.Weights)
	d.polls.byClaim[req.ClaimID] = p
	d.polls.sit(p)
	return p, nil
}

// anythingFor says whether a poll of these queues may get something at once. Locked.
func (d *Dispatcher) anythingFor(names []string, nowMS int64, now time.Time) bool {
	for _, sh := range d.shards.led {
		if sh.ready {
			d.timers.tick(sh, nowMS, now)
		}
	}
	return slices.ContainsFunc(names, func(name string) bool {
		q := d.queues.byName[name]
		return q != nil && (q.dormant || q.something() > 0)
	})
}

// wait waits on the caller's goroutine.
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

// expire ends a call's wait: at once, which it returns, if others wait on and nothing is there to take or on its way; else the
// poll takes no more and is settled when all is there that is on its way.
func (d *Dispatcher) expire(p *poll) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !p.settled && p.waiters > 1 && p.reserved == 0 && len(p.got) == 0 {
		p.waiters--
		return true
	}
	d.polls.close(p)
	return false
}

// received returns what a settled poll got, unless its caller has gone.
func (d *Dispatcher) received(ctx context.Context, p *poll) ([]*storagev1.Execution, error) {
	if ctx.Err() != nil {
		d.leave(p)
		return nil, ctx.Err()
	}
	if p.inDoubt {
		return d.handOver(p), ErrInDoubt
	}
	return d.handOver(p), nil
}

// handOver returns what a settled poll got.
func (d *Dispatcher) handOver(p *poll) []*storagev1.Execution {
	if p.joined {
		d.mu.Lock()
		d.leases.share(p.req.ClaimID)
		d.mu.Unlock()
	}
	return p.got
}

// leave ends a caller's wait because it is gone. The last one to leave gives the
// leases back: not before, as another call of the same claim may have been handed them.
func (d *Dispatcher) leave(p *poll) {
	d.mu.Lock()
	defer d.mu.Unlock()
	p.waiters--
	switch {
	case p.waiters > 0:
	case p.settled:
		d.leases.release(p.got)
	default:
		d.polls.close(p)
	}
}

// close stops the poll from taking more; it is settled when nothing is reserved for it. Locked.
func (pt *pollTable) close(p *poll) {
	p.closing = true
	pt.rise(p)
	pt.settle(p)
}

// sit puts the poll among the hungry of its queues, in order of arrival. Locked.
func (pt *pollTable) sit(p *poll) {
	for i, q := range p.queues {
		if p.seats[i] != nil {
			continue
		}
		switch back := q.hungry.Back(); {
		case back == nil || back.Value.(*poll).seq < p.seq:
			p.seats[i] = q.hungry.PushBack(p)
		default:
			// It comes back after it had all it lacked reserved: its place is near the front.
			next := q.hungry.Front()
			for next.Value.(*poll).seq < p.seq {
				next = next.Next()
			}
			p.seats[i] = q.hungry.InsertBefore(p, next)
		}
		pt.queues.heat(q)
		if p.waits {
			pt.interest.seated(q, 1)
		}
	}
}

// stay turns a poll that asked without a wait into one that waits. Locked.
func (pt *pollTable) stay(p *poll) {
	if p.waits {
		return
	}
	p.waits = true
	for i, q := range p.queues {
		if p.seats[i] != nil {
			pt.interest.seated(q, 1)
		}
	}
}

// rise takes the poll away from the hungry. Locked.
func (pt *pollTable) rise(p *poll) {
	for i, q := range p.queues {
		if p.seats[i] != nil {
			q.hungry.Remove(p.seats[i])
			p.seats[i] = nil
			if p.waits {
				pt.interest.seated(q, -1)
			}
			pt.interest.left(q, p)
		}
	}
}

// reserve promises the poll n executions of a round, of so many bytes in all. Locked.
func (pt *pollTable) reserve(p *poll, n, bytes int) {
	p.reserved += n
	p.reservedBytes += bytes
	if p.lacks() <= 0 {
		pt.rise(p)
	}
}

// credit returns what was reserved and hands over what was granted. A poll that has something takes more only while much
// is waiting, so that at low load nothing delays it. Locked.
func (pt *pollTable) credit(p *poll, reserved, reservedBytes int, leases []*storagev1.Execution) {
	p.reserved -= reserved
	p.reservedBytes -= reservedBytes
	for _, e := range leases {
		p.gotBytes += fsm.LeaseBytes(e)
	}
	if len(leases) > 0 && len(p.got) == 0 {
		p.lingerUntil = pt.cfg.Clock().Add(pt.cfg.Linger)
		pt.lingering = append(pt.lingering, p)
	}
	p.got = append(p.got, leases...)
	pt.counts.LeasesGranted += uint64(len(leases))
	pt.starts.count(leases, pt.cfg.Clock())
	if len(p.got) > 0 && p.backlog() < min(p.lacks(), pt.cfg.MinBatch) {
		p.closing = true
		pt.rise(p)
	}
	if p.lacks() > 0 {
		pt.sit(p)
	}
	pt.settle(p)
}

// backlog is how much is waiting that the poll accepts. Locked.
func (p *poll) backlog() (n int) {
	for _, q := range p.queues {
		if n += q.due; len(q.offers) > 0 {
			n += q.heads
		}
	}
	return n
}

// settle ends the poll if nothing is reserved and it takes no more: the leases go to those who wait, or back. Locked.
func (pt *pollTable) settle(p *poll) {
	if p.settled || p.reserved > 0 || p.lacks() > 0 {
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

// finish closes the poll for good. Locked.
func (pt *pollTable) finish(p *poll) {
	now := pt.cfg.Clock()
	p.settled = true
	pt.rise(p)
	for _, q := range p.queues {
		q.lastPoll = now
		pt.queues.unrefer(q, 1)
	}
	pt.fair.mixes.leave(p.mix)
	delete(pt.byClaim, p.req.ClaimID)
	close(p.done)
}
