package polls

import (
	"container/list"
	"math"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/node/dispatch/fair"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// Poll is a waiting request. Its leases are fixed once done is closed.
type Poll struct {
	Request backend.PollRequest
	seq     uint64
	// queues holds the poll's queues. waitElems holds its element in the wait list of each, or nil if it is not on that
	// list.
	queues    []*queue
	waitElems []*list.Element
	// mix decides which queue is next.
	mix *fair.Mix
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
	// isPrefetching is set while Match picks executions beyond the worker's free slots.
	isPrefetching bool
	done          chan struct{}
}

// remaining returns how many more executions may be reserved for the poll.
func (p *Poll) remaining() int {
	if p.closing || p.completed {
		return 0
	}
	if p.isPrefetching {
		return p.Request.Max - len(p.got) - p.reserved
	}
	return max(0, p.Request.Slots()-len(p.got)-p.reserved)
}

// Done is closed when the poll has completed.
func (p *Poll) Done() <-chan struct{} { return p.done }

// IsAmbiguous reports whether a completed poll's claim may have more leases than its Result.
func (p *Poll) IsAmbiguous() bool { return p.outcomeUnknown }

// Result returns the leases of a completed poll, and whether several calls have shared it.
func (p *Poll) Result() (granted []*storagev1.Execution, isShared bool) { return p.got, p.joined }

// Reserved returns the number of leases that rounds in flight may still grant.
func (p *Poll) Reserved() int { return p.reserved }

// MissesWork reports whether the poll is open and empty although there is work for it.
func (p *Poll) MissesWork() bool {
	return !p.closing && !p.completed && len(p.got)+p.reserved == 0 &&
		slices.ContainsFunc(p.queues, func(q *queue) bool { return q.work.Available() > 0 })
}

// Add adds a poll with a new claim id. waits means that it is blocking.
func (t *Table) Add(req *backend.PollRequest, waits bool, now time.Time) *Poll {
	t.seq++
	p := &Poll{Request: *req, seq: t.seq, waiters: 1, waits: waits, done: make(chan struct{})}
	p.Request.Queues = slices.Compact(slices.Sorted(slices.Values(req.Queues)))
	for _, name := range p.Request.Queues {
		q := t.acquire(name, now)
		q.lastPoll = now
		p.queues = append(p.queues, q)
	}
	p.waitElems = make([]*list.Element, len(p.queues))
	p.mix = t.mixes.Join(p.Request.Queues, req.Weights)
	t.byClaim[req.ClaimID] = p
	t.enqueue(p)
	return p
}

// Join adds a call to a poll. If waits is set, the poll becomes blocking.
func (t *Table) Join(p *Poll, waits bool) {
	p.waiters++
	p.joined, p.waits = true, p.waits || waits
}

// Expire ends one call's wait. It returns true if the call can return at once, because other calls keep the poll open
// and nothing is granted or reserved. Otherwise it closes the poll, which completes when its rounds in flight do.
func (t *Table) Expire(p *Poll, now time.Time) bool {
	if !p.completed && p.waiters > 1 && p.reserved == 0 && len(p.got) == 0 {
		p.waiters--
		return true
	}
	t.Close(p, now)
	return false
}

// Leave removes a call whose caller has gone. Only the last call to leave releases the leases, because another call of
// the same claim may have delivered them.
func (t *Table) Leave(p *Poll, now time.Time) {
	p.waiters--
	switch {
	case p.waiters > 0:
	case p.completed:
		t.leases.Release(p.got)
	default:
		t.Close(p, now)
	}
}

// Close stops the poll from taking more leases. It completes once nothing is reserved for it.
func (t *Table) Close(p *Poll, now time.Time) {
	p.closing = true
	t.dequeue(p)
	t.completeIfDone(p, now)
}

// CloseAmbiguous closes a poll for which a round may or may not have granted leases. Any further one could exceed its maximum.
func (t *Table) CloseAmbiguous(p *Poll, now time.Time) {
	p.outcomeUnknown = true
	t.Close(p, now)
}

// enqueue adds the poll to the wait lists of its queues, in order of arrival.
func (t *Table) enqueue(p *Poll) {
	for i, q := range p.queues {
		if p.waitElems[i] != nil {
			continue
		}
		switch back := q.waitList.Back(); {
		case back == nil || back.Value.(*Poll).seq < p.seq:
			p.waitElems[i] = q.waitList.PushBack(p)
		default:
			// The poll is returning after it was fully reserved, so it belongs near the front.
			next := q.waitList.Front()
			for next.Value.(*Poll).seq < p.seq {
				next = next.Next()
			}
			p.waitElems[i] = q.waitList.InsertBefore(p, next)
		}
		t.markHot(q)
	}
}

// dequeue removes the poll from its wait lists.
func (t *Table) dequeue(p *Poll) {
	for i, q := range p.queues {
		if p.waitElems[i] != nil {
			q.waitList.Remove(p.waitElems[i])
			p.waitElems[i] = nil
			t.pollLeft(q, p)
		}
	}
}

// Reserve records that a round may grant the poll n leases with the given total size.
func (t *Table) Reserve(p *Poll, n, bytes int, now time.Time) {
	p.reserved += n
	p.reservedBytes += bytes
	if p.remaining() <= 0 {
		t.dequeue(p)
		for _, q := range p.queues {
			q.lastPoll = now // the queue still has a worker, however long the poll has waited
		}
	}
}

// Credit cancels a reservation and adds the granted leases to the poll. A poll that has a lease waits only for its
// other reservations.
func (t *Table) Credit(p *Poll, reserved, reservedBytes int, leases []*storagev1.Execution, now time.Time) {
	p.reserved -= reserved
	p.reservedBytes -= reservedBytes
	for _, e := range leases {
		p.gotBytes += fsm.LeaseBytes(e)
	}
	p.got = append(p.got, leases...)
	t.Granted += uint64(len(leases))
	t.Starts.Count(leases, now)
	if len(p.got) > 0 {
		p.closing = true
		t.dequeue(p)
	}
	if p.remaining() > 0 {
		t.enqueue(p)
	}
	t.completeIfDone(p, now)
}

// Adopt gives a poll the leases that an earlier leader of the shard granted to its claim, and releases those that do not fit.
func (t *Table) Adopt(p *Poll, sh *ShardLeases, found []*storagev1.Execution, now time.Time) {
	found = t.leases.Without(sh, found, p.got)
	n := max(0, min(p.fitting(found), p.remaining()))
	t.Credit(p, 0, 0, found[:n], now)
	t.leases.Release(found[n:])
}

// completeIfDone completes the poll if it has no reservations and takes no more leases. If no call is waiting for the
// leases, they are released.
func (t *Table) completeIfDone(p *Poll, now time.Time) {
	if p.completed || p.reserved > 0 || p.remaining() > 0 {
		return
	}
	if p.waiters == 0 {
		t.leases.Release(p.got)
		p.got = nil
	}
	p.completed = true
	t.dequeue(p)
	for _, q := range p.queues {
		q.lastPoll = now
		q.refs--
	}
	t.mixes.Leave(p.mix)
	delete(t.byClaim, p.Request.ClaimID)
	close(p.done)
}

// A poll's byte limit is applied before executions are leased, so that none is leased only to be released again.
//
// The size of a ready execution is known. Which one is next is only known once its pick has been charged, though, so a poll
// takes another only while the largest of the shard's queue would fit. A job can also grow while its claim is in flight, which
// ReleaseExcess covers.

// freeBytes is how much of the poll's byte limit is neither used nor reserved.
func (p *Poll) freeBytes() int {
	if p.Request.MaxBytes == 0 {
		return math.MaxInt
	}
	return p.Request.MaxBytes - p.gotBytes - p.reservedBytes
}

// fitting is how many of the first leases the poll can add to those it has.
func (p *Poll) fitting(leases []*storagev1.Execution) int {
	if p.Request.MaxBytes == 0 || len(leases) == 0 {
		return len(leases)
	}
	free := p.Request.MaxBytes - p.gotBytes
	if (len(p.got) > 0 || p.Request.Continued) && fsm.LeaseBytes(leases[0]) > free {
		return 0
	}
	return fsm.LeasesWithin(leases, free)
}

// ReleaseExcess returns those of a round's new leases that fit the poll, and releases the others. It runs in the critical
// section that recorded the leases, so no call of the claim has seen the released ones, and a retry will not find them.
func (t *Table) ReleaseExcess(p *Poll, leases []*storagev1.Execution) []*storagev1.Execution {
	n := p.fitting(leases)
	if n == len(leases) {
		return leases
	}
	for _, e := range leases[n:] {
		t.leases.ReleaseUnseen(e)
	}
	p.closing = true
	t.dequeue(p)
	return leases[:n]
}

// fits reports whether the poll may reserve a lease of the given size. A claim's first lease may exceed its limit.
func (p *Poll) fits(leaseBytes int) bool {
	return p.freeBytes() >= max(1, leaseBytes) || len(p.got) == 0 && p.reserved == 0 && !p.Request.Continued
}
