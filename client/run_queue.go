package client

import (
	"context"
	"slices"
	"sync"
	"time"
)

// delivery is a claimed execution together with its handler's context.
type delivery struct {
	ctx       context.Context
	execution *Execution
	// startBy is when it stops waiting for a slot.
	startBy time.Time
}

// runQueue limits how many handlers run at once. Prefetched executions wait in it,
// first in first out, for a handler slot. It is safe for concurrent use.
type runQueue struct {
	mu      sync.Mutex
	free    int
	waiting []*delivery
	// lingering has a function for each handler that waits in memory for a durable call, which makes it give up its slot.
	lingering []*context.CancelFunc
	// onOverdue receives all waiting deliveries when the first has waited for too long. expiry is the timer for that, once one has waited.
	onOverdue func([]*delivery)
	expiry    *time.Timer
}

func newRunQueue(slots int, onOverdue func([]*delivery)) *runQueue {
	return &runQueue{free: slots, onOverdue: onOverdue}
}

// join takes a handler slot for d and returns true, or queues d if none is free.
func (l *runQueue) join(d *delivery) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.free <= 1 && len(l.lingering) > 0 {
		(*l.lingering[0])()
		l.lingering = l.lingering[1:]
	}
	if l.free > 0 {
		l.free--
		return true
	}
	l.waiting = append(l.waiting, d)
	if l.expiry == nil {
		l.expiry = time.AfterFunc(time.Until(d.startBy), l.expire)
	} else if len(l.waiting) == 1 {
		l.expiry.Reset(time.Until(d.startBy))
	}
	return false
}

func (l *runQueue) expire() {
	var overdue []*delivery
	l.mu.Lock()
	if len(l.waiting) > 0 && time.Now().Before(l.waiting[0].startBy) {
		l.expiry.Reset(time.Until(l.waiting[0].startBy))
	} else {
		overdue, l.waiting = l.waiting, nil
	}
	l.mu.Unlock()
	if len(overdue) > 0 {
		l.onOverdue(overdue)
	}
}

// linger calls giveUp when no slot is free, until stop is called. A full worker cannot tell whether jobs need a slot, because it does
// not claim, so it assumes that they do.
func (l *runQueue) linger(giveUp context.CancelFunc) (stop func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.free == 0 {
		giveUp()
		return func() {}
	}
	l.lingering = append(l.lingering, &giveUp)
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.lingering = slices.DeleteFunc(l.lingering, func(other *context.CancelFunc) bool { return other == &giveUp })
	}
}

// leave gives up a handler slot. If a delivery is waiting and not overdue, the slot passes to it and
// leave returns it; otherwise leave returns nil.
func (l *runQueue) leave() *delivery {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.waiting) == 0 {
		l.free++
		return nil
	}
	if !time.Now().Before(l.waiting[0].startBy) {
		l.free++
		l.expiry.Reset(0)
		return nil
	}
	next := l.waiting[0]
	l.waiting = l.waiting[1:]
	return next
}

// remove removes e from the queue and returns its delivery, or nil if e is not
// waiting.
func (l *runQueue) remove(e *Execution) *delivery {
	l.mu.Lock()
	defer l.mu.Unlock()
	at := slices.IndexFunc(l.waiting, func(d *delivery) bool { return d.execution == e })
	if at < 0 {
		return nil
	}
	d := l.waiting[at]
	l.waiting = slices.Delete(l.waiting, at, at+1)
	return d
}

// clear removes and returns all waiting deliveries.
func (l *runQueue) clear() []*delivery {
	l.mu.Lock()
	defer l.mu.Unlock()
	waiting := l.waiting
	l.waiting = nil
	return waiting
}
