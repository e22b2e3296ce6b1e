package transport

import (
	"context"
	"sync"
	"time"

	"github.com/carillon-scheduler/carillon/internal/api/routing"
)

// maxSearchWait is for how long a search holds up long polls.
const maxSearchWait = 250 * time.Millisecond

// LeaderFinder moves the client to the node that leads most shards, which serves calls without forwarding them. When the node in
// use reports that another one leads, it searches the other addresses in the background.
//
// It never interrupts a call. A node releases the leases of a cancelled claim, while the claim's retry might already deliver them.
// A LeaderFinder does nothing if there is only one address.
type LeaderFinder struct {
	prober Prober
	spawn  func(func(context.Context))

	mu sync.Mutex
	// hint is the latest from the endpoint at index hintFrom, which is -1 at first.
	hint     routing.LeaderHint
	hintFrom int
	// searching is closed when the running search ends or has taken maxSearchWait. It is nil if there is none.
	searching <-chan struct{}
	pacing    pacing
}

// NewLeaderFinder returns a LeaderFinder that runs its searches with spawn.
func NewLeaderFinder(p Prober, spawn func(func(context.Context))) *LeaderFinder {
	return &LeaderFinder{prober: p, spawn: spawn, hintFrom: -1}
}

// AtLeader reports whether the node in use last said that it leads.
func (f *LeaderFinder) AtLeader() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.hint == routing.LeaderSelf && f.hintFrom == int(f.prober.Endpoints.Current())
}

// Observe records the hint in a response from the endpoint at index.
func (f *LeaderFinder) Observe(index uint32, hint routing.LeaderHint) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if hint == "" || index != f.prober.Endpoints.Current() {
		return
	}
	if f.hint, f.hintFrom = hint, int(index); hint == routing.LeaderOther {
		f.start(index)
	}
}

// Await waits briefly for the running search, and starts one if the node in use has not been asked yet. It precedes a long poll,
// which would otherwise stay at a follower for its whole wait.
func (f *LeaderFinder) Await(ctx context.Context) {
	f.mu.Lock()
	if index := f.prober.Endpoints.Current(); f.hintFrom != int(index) {
		f.hint, f.hintFrom = "", int(index)
		f.start(index)
	}
	searching := f.searching
	f.mu.Unlock()
	if searching != nil {
		select {
		case <-searching:
		case <-ctx.Done():
		}
	}
}

// start begins a search unless one is running or it is too early. The caller must hold f.mu.
func (f *LeaderFinder) start(from uint32) {
	if len(f.prober.Endpoints.URLs) == 1 || f.searching != nil || time.Now().Before(f.pacing.next) {
		return
	}
	waiting, release := context.WithTimeout(context.Background(), maxSearchWait)
	f.searching = waiting.Done()
	reported := f.hint == routing.LeaderOther
	f.spawn(func(ctx context.Context) {
		defer release()
		confirmed := f.prober.Role(ctx, from).Hint == routing.LeaderOther
		if reported || confirmed { // a proxy may pass calls on, but not health checks
			f.backOff(time.Now())
		}
		if confirmed {
			f.search(ctx, from)
		}
		f.mu.Lock()
		defer f.mu.Unlock()
		f.searching = nil
	})
}

func (f *LeaderFinder) backOff(now time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.pacing.backOff(now)
}

// search moves to the first other endpoint that says that it leads and is healthy.
func (f *LeaderFinder) search(ctx context.Context, from uint32) {
	ctx, found := context.WithCancel(ctx)
	defer found()
	endpoints := f.prober.Endpoints
	var probes sync.WaitGroup
	for _, other := range endpoints.After(from) {
		if endpoints.avoids(other, time.Now()) {
			continue
		}
		probes.Go(func() {
			if f.prober.Role(ctx, other).Hint == routing.LeaderSelf && f.prober.Probe(ctx, other) == Healthy {
				endpoints.move(from, other, time.Now())
				f.Observe(other, routing.LeaderSelf)
				found()
			}
		})
	}
	probes.Wait()
}
