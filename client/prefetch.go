package client

import "time"

const (
	defaultPrefetch = 250
	// A worker prefetches what it expects to start within prefetchTrips round trips, within these bounds. The lower one keeps
	// the batches of a nearby worker large enough to be cheap for the server.
	prefetchTrips   = 3
	minPrefetchLead = 25 * time.Millisecond
	maxPrefetchLead = 250 * time.Millisecond
	// It releases what has waited for prefetchWaitTrips round trips, within these bounds. The server allows for a second.
	prefetchWaitTrips = 16
	minPrefetchWait   = 200 * time.Millisecond
	maxPrefetchWait   = 900 * time.Millisecond
)

// claimPace has moving averages over the recent claims of a busy worker. The zero value describes a worker that is not busy.
type claimPace struct {
	// ended handlers return in each interval between two responses. roundTrip is the duration of a claim.
	ended               float64
	interval, roundTrip time.Duration
}

func (p *claimPace) observe(ended int, interval, roundTrip time.Duration) {
	p.ended += (float64(ended) - p.ended) / 4
	p.interval += (interval - p.interval) / 4
	p.roundTrip += (roundTrip - p.roundTrip) / 4
}

// prefetch returns how many executions should wait for a slot, so that none is idle during a claim. It is 0 for long jobs.
func (p *claimPace) prefetch() int {
	if p.interval <= 0 {
		return 0
	}
	lead := min(max(prefetchTrips*p.roundTrip, minPrefetchLead), maxPrefetchLead)
	return int(p.ended * float64(lead) / float64(p.interval))
}

// maxWait returns how long an execution may wait for a slot before another worker should have it.
func (p *claimPace) maxWait() time.Duration {
	return min(max(prefetchWaitTrips*p.roundTrip, minPrefetchWait), maxPrefetchWait)
}
