package client

import (
	"context"
	"slices"
	"sync"
	"time"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// activeLeases schedules heartbeats for the executions that a worker has claimed. It
// is safe for concurrent use. The heartbeat loop, run.beats, is the only caller of due
// and the only receiver on changed.
type activeLeases struct {
	mu   sync.Mutex
	next map[*Execution]time.Time
	// nextCheck is when the heartbeat loop wakes up next, unless it is woken earlier.
	nextCheck time.Time
	// progress is the time of the next, or most recent, heartbeat sent for new
	// progress. All executions with new progress share that request.
	progress time.Time
	// unreachable holds the executions whose last heartbeat got no response because a
	// node or their shard is down.
	unreachable map[*Execution]bool
	// changed is signalled when a heartbeat may be due before nextCheck.
	changed chan struct{}
}

func newActiveLeases() *activeLeases {
	return &activeLeases{next: make(map[*Execution]time.Time), unreachable: make(map[*Execution]bool), changed: make(chan struct{}, 1)}
}

// interval returns the heartbeat interval. It is a third of the lease duration, so
// that lost heartbeats do not immediately cost the lease.
func interval(e *Execution) time.Duration { return max(e.lease, time.Second) / 3 }

// retryInterval returns the longest wait after a heartbeat that got no response.
// Waiting a full interval could let the lease expire.
func retryInterval(e *Execution) time.Duration { return max(interval(e)/10, time.Second) }

// early returns how much sooner than due a heartbeat may be sent in order to share a
// request with others.
func early(e *Execution) time.Duration { return interval(e) / 8 }

// add schedules the first heartbeat of a lease. That must reach the server before the attempt timeout, so that the lease can outlast
// it. Short attempts need none. It reports whether the caller must wake the heartbeat loop.
func (h *activeLeases) add(e *Execution, granted time.Time) (mustWake bool) {
	at := granted.Add(interval(e))
	if e.timeout > 0 {
		at = granted.Add(min(interval(e), e.timeout/4))
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.next[e] = at
	return at.Before(h.nextCheck)
}

func (h *activeLeases) wake() {
	select {
	case h.changed <- struct{}{}:
	default:
	}
}

// expediteAll makes all heartbeats due now.
func (h *activeLeases) expediteAll(now time.Time) {
	h.mu.Lock()
	for e := range h.next {
		h.next[e] = now
	}
	h.mu.Unlock()
	h.wake()
}

// expedite makes e's heartbeat due now, if its lease is still active.
func (h *activeLeases) expedite(e *Execution, now time.Time) {
	h.mu.Lock()
	if _, ok := h.next[e]; ok {
		h.next[e] = now
	}
	h.mu.Unlock()
	h.wake()
}

// scheduleProgress brings e's heartbeat forward because it has new progress. Such
// heartbeats are sent at most once per progressDelay for the whole worker.
func (h *activeLeases) scheduleProgress(e *Execution, now time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	at, ok := h.next[e]
	if !ok {
		return
	}
	if !h.progress.After(now) {
		h.progress = now.Add(progressDelay)
		h.wake()
	}
	if h.progress.Before(at) {
		h.next[e] = h.progress
	}
}

func (h *activeLeases) remove(e *Execution) {
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.next, e)
	delete(h.unreachable, e)
}

// recordResponses records which executions of a request got no response and brings
// their next heartbeat forward. It reports whether an outage began or ended with this
// request.
func (h *activeLeases) recordResponses(executions, unreachable []*Execution, now time.Time) (began, ended bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	before := len(h.unreachable)
	for _, e := range executions {
		delete(h.unreachable, e)
	}
	for _, e := range unreachable {
		at, ok := h.next[e]
		if !ok {
			continue
		}
		h.unreachable[e] = true
		if again := now.Add(retryInterval(e)); again.Before(at) {
			h.next[e] = again
			h.wake()
		}
	}
	return before == 0 && len(h.unreachable) > 0, before > 0 && len(h.unreachable) == 0
}

// due returns the executions whose heartbeat is due, along with those nearly due, and
// schedules their next one. If none is due, it returns how long to sleep before
// calling it again.
func (h *activeLeases) due(now time.Time) (due []*Execution, wait time.Duration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.nextCheck = now.Add(time.Hour)
	for _, at := range h.next {
		if at.Before(h.nextCheck) {
			h.nextCheck = at
		}
	}
	if h.progress.After(now) && h.progress.Before(h.nextCheck) {
		h.nextCheck = h.progress // scheduleProgress may move heartbeats to this time without waking the loop
	}
	if h.nextCheck.After(now) {
		return nil, h.nextCheck.Sub(now)
	}
	for e, at := range h.next {
		if at.Sub(now) <= early(e) && len(due) < maxBeats {
			due = append(due, e)
			h.next[e] = now.Add(interval(e))
		}
	}
	return due, 0
}

// beats is the heartbeat loop. It renews all active leases until r.work is cancelled.
func (r *run) beats() {
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	for {
		due, wait := r.activeLeases.due(time.Now())
		if len(due) > 0 {
			// Send in the background. A request for long leases may hang for longer
			// than a short lease lasts, and must not delay its heartbeats.
			r.background.Go(func() { r.beat(due) })
			continue
		}
		timer.Reset(wait)
		select {
		case <-timer.C:
		case <-r.activeLeases.changed:
		case <-r.work.Done():
			return
		}
		if r.work.Err() != nil {
			return
		}
	}
}

// beat sends one Heartbeat request for several executions. Space for progress goes
// first to those that have waited longest to send theirs. All leases are renewed
// either way.
func (r *run) beat(executions []*Execution) {
	slices.SortFunc(executions, func(a, b *Execution) int { return a.lastProgressSent().Compare(b.lastProgressSent()) })
	beats, capacity := make([]heartbeat, len(executions)), maxBeatProgress
	for i, e := range executions {
		beats[i] = e.beat(capacity)
		capacity -= len(beats[i].item.GetProgress())
	}
	_ = r.sendBeats(executions, beats) // the next heartbeat is the retry
}

// sendBeats sends a Heartbeat request, which times out before the next regular
// heartbeat of any of the executions is due. A failure leaves the leases unchanged,
// and the next heartbeat is due before they expire. sendBeats logs outages, and
// returns the error if any execution got no response.
func (r *run) sendBeats(executions []*Execution, beats []heartbeat) error {
	items := make([]*carillonv1.HeartbeatItem, len(executions))
	limit := interval(executions[0])
	for i, e := range executions {
		items[i] = beats[i].item
		limit = min(limit, interval(e)-early(e))
	}
	defer func() {
		for i, e := range executions {
			if e.finishHeartbeat(beats[i]) {
				r.activeLeases.scheduleProgress(e, time.Now())
			}
		}
	}()
	ctx, cancel := context.WithTimeout(r.work, limit)
	defer cancel()
	sent := time.Now()
	results, err := heartbeatItems(ctx, r.worker.client, r.worker.config.Name, items)
	var unreachable []*Execution
	if err != nil {
		unreachable = executions
	}
	for i, result := range results {
		// An unavailable shard is reported as an error on each of its executions.
		if item := result.GetError(); item != nil && newItemError(item).retryable(true) {
			unreachable, err = append(unreachable, executions[i]), newItemError(item)
			continue
		}
		r.applyHeartbeat(executions[i], result, sent, beats[i])
	}
	if r.work.Err() != nil {
		return err
	}
	switch began, ended := r.activeLeases.recordResponses(executions, unreachable, time.Now()); {
	case began:
		r.log.Warn("heartbeat failed, retrying until the server responds", "executions", len(unreachable), "error", err)
	case ended:
		r.log.Info("heartbeats are succeeding again")
	}
	return err
}

// applyHeartbeat acts on the server's result for one execution's heartbeat.
func (r *run) applyHeartbeat(e *Execution, result *carillonv1.HeartbeatResult, sent time.Time, b heartbeat) {
	if failed := result.GetError(); failed != nil {
		r.log.Warn("heartbeat rejected", "execution", e.id, "error", newItemError(failed))
		return
	}
	switch result.GetStatus() {
	case carillonv1.HeartbeatStatus_HEARTBEAT_STATUS_OK:
		e.applyHeartbeat(sent, b)
	case carillonv1.HeartbeatStatus_HEARTBEAT_STATUS_CANCEL_REQUESTED:
		e.applyHeartbeat(sent, b)
		r.interrupt(e, ErrCancelled)
	case carillonv1.HeartbeatStatus_HEARTBEAT_STATUS_LOST:
		// If the execution's completion has just been accepted, this has no effect.
		_ = r.loseLease(e)
	case carillonv1.HeartbeatStatus_HEARTBEAT_STATUS_UNSPECIFIED:
	}
}

// confirmLease returns nil when e's lease is certain to last for some more time, or an error when e is interrupted or stop is closed.
// It does not give up a lease that looks expired, because the server extends leases after an outage. It waits for a heartbeat.
func (r *run) confirmLease(e *Execution, stop <-chan struct{}) error {
	for tries := 1; e.ctx.Err() == nil; tries++ {
		now := time.Now()
		if !e.needsConfirmation(now) {
			return nil
		}
		if tries > 1 { // at first, its regular heartbeat is usually due or on its way
			r.activeLeases.expedite(e, now)
		}
		select {
		case <-time.After(backoff(tries, 0)):
		case <-e.ctx.Done():
		case <-stop:
			return ErrShutdown
		}
	}
	return context.Cause(e.ctx)
}

// loseLease stops an attempt whose lease the server has ended, and returns the cause.
func (r *run) loseLease(e *Execution) error {
	cause := e.whyLeaseEnded()
	r.activeLeases.remove(e)
	r.interrupt(e, cause)
	return cause
}

// interrupt cancels the handler's context. If the handler has not started, it also
// removes the execution from the run queue.
func (r *run) interrupt(e *Execution, cause error) {
	e.cancel(cause)
	if d := r.runQueue.remove(e); d != nil {
		r.giveBack(d)
	}
}
