package transport

import (
	"context"
	"sync"
	"time"
)

// The delay between searches doubles from minSearchDelay to maxProbeDelay. Searches recur if the node that they look for has no address
// in the list, if it keeps failing calls, or if the addresses are load balancers. The delay is reset when no search was needed for
// MinProbeDelay after its end.
const minSearchDelay = time.Second

// pacing says when the next search may begin. It is not safe for concurrent use.
type pacing struct {
	next  time.Time
	delay time.Duration
}

func (p *pacing) backOff(now time.Time) {
	if p.delay = min(2*p.delay, maxProbeDelay); now.Sub(p.next) > MinProbeDelay {
		p.delay = minSearchDelay
	}
	p.next = now.Add(p.delay)
}

// search runs one kind of search in the background, one at a time.
type search struct {
	spawn func(func(context.Context))

	mu        sync.Mutex
	pacing    pacing
	isRunning bool
}

// start runs f, unless a search is running or it is too early.
func (s *search) start(f func(context.Context)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.isRunning || time.Now().Before(s.pacing.next) {
		return
	}
	s.isRunning = true
	s.pacing.backOff(time.Now())
	s.spawn(func(ctx context.Context) {
		f(ctx)
		s.mu.Lock()
		defer s.mu.Unlock()
		s.isRunning = false
	})
}
