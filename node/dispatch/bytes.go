package dispatch

import (
	"math"
	"math/bits"

	"github.com/carillon-scheduler/carillon/fsm"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// A poll's byte limit is applied before executions are leased, so that none is leased only to be released again.
//
// The size of a ready execution is known. Which one is next is only known once its pick has been charged, though, so a poll
// takes another only while the largest of the shard's queue would fit. An advance leases whatever has fallen due when it is
// applied, so a poll's share of it is sized by the largest of the queue's recent timers. That estimate misses recurring jobs,
// whose timers carry no size, and jobs created while the advance is in flight: releaseExcess covers those.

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
		if q := d.queues.byName[e.Template.GetQueue()]; q != nil {
			q.timerSizes.add(fsm.LeaseBytes(e), d.timers.plannedMS)
		}
		d.leases.releaseLease(e)
	}
	signal(d.wakePlanner)
	p.closing = true
	d.polls.dequeue(p)
	return leases[:n]
}

// largestTimer is the size to expect of an execution that falls due in any of the poll's queues. The caller must hold the lock.
func (p *poll) largestTimer(nowMS int64) (leaseBytes int) {
	for _, q := range p.queues {
		leaseBytes = max(leaseBytes, q.timerSizes.largest(nowMS))
	}
	return leaseBytes
}

const (
	// Size class i holds leases of up to 2^(i+minSizeBits) bytes: 512 bytes to 2 MiB.
	minSizeBits = 9
	sizeClasses = 13
	// sizeMemoryMS is how long after its instant a timer is assumed not to have fired yet.
	sizeMemoryMS = 10_000
)

// timerSizes holds, for each size class, until when a queue may have timers of that size.
type timerSizes [sizeClasses]int64

// add notes a timer that falls due at atMS.
func (s *timerSizes) add(leaseBytes int, atMS int64) {
	class := min(bits.Len(uint(leaseBytes-1)>>minSizeBits), sizeClasses-1)
	s[class] = max(s[class], atMS+sizeMemoryMS)
}

// largest is an upper bound on the sizes that were noted and are not yet forgotten.
func (s *timerSizes) largest(nowMS int64) int {
	class := sizeClasses - 1
	for class > 0 && s[class] <= nowMS {
		class--
	}
	return 1 << (class + minSizeBits)
}
