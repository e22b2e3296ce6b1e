package dispatch

import (
	"math"

	"github.com/carillon-scheduler/carillon/fsm"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// A poll's byte limit is applied before executions are leased, so that none is leased only to be released again.
//
// The size of a ready execution is known. Which one is next is only known once its pick has been charged, though, so a poll
// takes another only while the largest of the shard's queue would fit. A job can also grow while its claim is in flight, which
// releaseExcess covers.

// freeBytes is how much of the poll's byte limit is neither used nor reserved. The caller must hold the lock.
func (p *poll) freeBytes() int {
	if p.req.MaxBytes == 0 {
		return math.MaxInt
	}
	return p.req.MaxBytes - p.gotBytes - p.reservedBytes
}

// capacity is how many more leases of the given size the poll may reserve. A claim's first lease may exceed its limit. The caller must hold the lock.
func (p *poll) capacity(leaseBytes int) int {
	n := max(0, p.freeBytes()) / max(1, leaseBytes)
	if len(p.got) == 0 && p.reserved == 0 && !p.req.Continued {
		return max(1, n)
	}
	return n
}

// fitting is how many of the first leases the poll can add to those it has. The caller must hold the lock.
func (p *poll) fitting(leases []*storagev1.Execution) int {
	if p.req.MaxBytes == 0 || len(leases) == 0 {
		return len(leases)
	}
	free := p.req.MaxBytes - p.gotBytes
	if (len(p.got) > 0 || p.req.Continued) && fsm.LeaseBytes(leases[0]) > free {
		return 0
	}
	return fsm.LeasesWithin(leases, free)
}

// releaseExcess returns those of a round's new leases that fit the poll, and releases the others. It runs in the critical
// section that recorded the leases, so no call of the claim has seen the released ones, and a retry will not find them. The caller must hold the lock.
func (d *Dispatcher) releaseExcess(p *poll, leases []*storagev1.Execution) []*storagev1.Execution {
	n := p.fitting(leases)
	if n == len(leases) {
		return leases
	}
	for _, e := range leases[n:] {
		d.leases.releaseLease(e)
	}
	signal(d.wakePlanner)
	p.closing = true
	d.polls.dequeue(p)
	return leases[:n]
}
