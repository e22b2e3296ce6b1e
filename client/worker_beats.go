package client

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// held are the executions whose leases must be kept alive.
type held struct {
	mu   sync.Mutex
	next map[*Execution]time.Time
	// looked is when they are looked at again if nothing wakes that up.
	looked time.Time
	// progress is when the next call goes that is made for new progress, or went: one for all executions that have some.
	progress time.Time
	// silent are those whose last beat had no answer, because a node or their shard is away.
	silent map[*Execution]bool
	// changed has a token when a beat may be due sooner than was thought.
	changed chan struct{}
}

func newHeld() *held {
	return &held{next: make(map[*Execution]time.Time), silent: make(map[*Execution]bool), changed: make(chan struct{}, 1)}
}

// interval is a third of the lease: two beats may be lost.
func interval(e *Execution) time.Duration { return max(e.lease, time.Second) / 3 }

// afterSilence is when a beat without an answer is followed by the next at the latest: the lease may end before that is due by its interval.
func afterSilence(e *Execution) time.Duration { return max(interval(e)/10, time.Second) }

// early is how much before its time a beat may go along with others, to save calls.
func early(e *Execution) time.Duration { return interval(e) / 8 }

func (h *held) add(e *Execution, now time.Time) {
	at := now.Add(interval(e))
	h.mu.Lock()
	h.next[e] = at
	sooner := at.Before(h.looked)
	h.mu.Unlock()
	if sooner {
		h.wake()
	}
}

func (h *held) wake() {
	select {
	case h.changed <- struct{}{}:
	default:
	}
}

// hurry makes the beats of all due now.
func (h *held) hurry(now time.Time) {
	h.mu.Lock()
	for e := range h.next {
		h.next[e] = now
	}
	h.mu.Unlock()
	h.wake()
}

// hurryThese makes the beats of some due now, if they are still held.
func (h *held) hurryThese(executions []*Execution, now time.Time) {
	h.mu.Lock()
	for _, e := range executions {
		if _, ok := h.next[e]; ok {
			h.next[e] = now
		}
	}
	h.mu.Unlock()
	h.wake()
}

// soon brings the beat of e forward, which has new progress. However often that is, and of however many, such calls are
// progressDelay apart.
func (h *held) soon(e *Execution, now time.Time) {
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

func (h *held) remove(e *Execution) {
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.next, e)
	delete(h.silent, e)
}

// heard notes which executions of a call had no answer, brings their next beat forward, and reports whether an outage has begun or ended
// with it.
func (h *held) heard(executions, silent []*Execution, now time.Time) (began, ended bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	before := len(h.silent)
	for _, e := range executions {
		delete(h.silent, e)
	}
	for _, e := range silent {
		at, ok := h.next[e]
		if !ok {
			continue
		}
		h.silent[e] = true
		if again := now.Add(afterSilence(e)); again.Before(at) {
			h.next[e] = again
			h.wake()
		}
	}
	return before == 0 && len(h.silent) > 0, before > 0 && len(h.silent) == 0
}

// due is those whose beat is due at now, and with them those whose is nearly. Their next one is set. If there are none, wait
// is how long until it is to be called again, unless it is woken.
func (h *held) due(now time.Time) (due []*Execution, wait time.Duration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.looked = now.Add(time.Hour)
	for _, at := range h.next {
		if at.Before(h.looked) {
			h.looked = at
		}
	}
	if h.progress.After(now) && h.progress.Before(h.looked) {
		h.looked = h.progress // some may be brought forward to it by then, without a wake
	}
	if h.looked.After(now) {
		return nil, h.looked.Sub(now)
	}
	for e, at := range h.next {
		if at.Sub(now) <= early(e) && len(due) < maxBeats {
			due = append(due, e)
			h.next[e] = now.Add(interval(e))
		}
	}
	return due, 0
}

// beats keeps the leases of all executions alive until the work ends.
func (r *run) beats() {
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	for {
		due, wait := r.held.due(time.Now())
		if len(due) > 0 {
			// A call that hangs must not keep the others' beats: an hour's lease bears what a second's does not.
			r.background.Go(func() { r.beat(due) })
			continue
		}
		timer.Reset(wait)
		select {
		case <-timer.C:
		case <-r.held.changed:
		case <-r.work.Done():
			return
		}
		if r.work.Err() != nil {
			return
		}
	}
}

// beat sends one heartbeat for several executions. Its room for progress goes to those that had none for longest; the others'
// leases are extended all the same.
func (r *run) beat(executions []*Execution) {
	slices.SortFunc(executions, func(a, b *Execution) int { return a.lastCarried().Compare(b.lastCarried()) })
	beats, room := make([]heartbeat, len(executions)), maxBeatProgress
	for i, e := range executions {
		beats[i] = e.beat(room)
		room -= len(beats[i].item.GetProgress())
	}
	_ = r.sendBeats(executions, beats) // the next beat is its retry
}

// tellProgress sees to it that the server has what e has saved before it hears of the attempt's end: the next attempt is to
// begin where this one stopped. It tries until the server has answered, be it with a refusal or a lost lease, or the work ends.
func (r *run) tellProgress(e *Execution) {
	for tries := 1; ; tries++ {
		b := r.lastBeat(e)
		if b.changes == 0 {
			return
		}
		var failed *Error
		err := r.sendBeats([]*Execution{e}, []heartbeat{b})
		if !errors.As(err, &failed) || !failed.mayRepeat(true) || !sleep(r.work, backoff(tries, failed.RetryAfter)) {
			return
		}
	}
}

// lastBeat waits until no heartbeat of e is under way with progress. The one it returns has none if nothing is left to tell, or
// if the work has ended meanwhile.
func (r *run) lastBeat(e *Execution) heartbeat {
	b := e.beat(MaxProgress)
	for ; b.behind != nil; b = e.beat(MaxProgress) {
		select {
		case <-b.behind:
		case <-r.work.Done():
			return b
		}
	}
	return b
}

// sendBeats makes the call. It ends before the next beat of any of them is due, unless that is brought forward. If it fails the
// leases are as they were, and the next beat is due while they last. It returns why some had no answer, and sees to the log.
func (r *run) sendBeats(executions []*Execution, beats []heartbeat) error {
	req := &carillonv1.HeartbeatRequest{Worker: r.worker.config.Name}
	limit := interval(executions[0])
	for i, e := range executions {
		req.Items = append(req.Items, beats[i].item)
		limit = min(limit, interval(e)-early(e))
	}
	defer func() {
		for i, e := range executions {
			if e.landed(beats[i]) {
				r.held.soon(e, time.Now())
			}
		}
	}()
	ctx, cancel := context.WithTimeout(r.work, limit)
	defer cancel()
	sent := time.Now()
	c := r.worker.client
	res, err := unary(ctx, c, identified, c.workers.Heartbeat, req)
	var silent []*Execution
	if err != nil {
		silent = executions
	}
	for i, result := range res.GetResults() {
		if i >= len(executions) {
			break
		}
		// A shard that is away has a word for each of its executions.
		if item := result.GetError(); item != nil && newItemError(item).mayRepeat(true) {
			silent, err = append(silent, executions[i]), newItemError(item)
			continue
		}
		r.beaten(executions[i], result, sent, beats[i])
	}
	if r.work.Err() != nil {
		return err
	}
	switch began, ended := r.held.heard(executions, silent, time.Now()); {
	case began:
		r.log.Warn("heartbeat failed, trying until one is answered", "executions", len(silent), "error", err)
	case ended:
		r.log.Info("heartbeats are answered again")
	}
	return err
}

// beaten does what the server's answer to a heartbeat asks for.
func (r *run) beaten(e *Execution, result *carillonv1.HeartbeatResult, sent time.Time, b heartbeat) {
	if failed := result.GetError(); failed != nil {
		r.log.Warn("heartbeat refused", "execution", e.id, "error", newItemError(failed))
		return
	}
	switch result.GetStatus() {
	case carillonv1.HeartbeatStatus_HEARTBEAT_STATUS_OK:
		e.beaten(sent, b)
	case carillonv1.HeartbeatStatus_HEARTBEAT_STATUS_CANCEL_REQUESTED:
		e.beaten(sent, b)
		r.interrupt(e, ErrCancelled)
	case carillonv1.HeartbeatStatus_HEARTBEAT_STATUS_LOST:
		// Its completion may just have been accepted: then this changes nothing.
		r.held.remove(e)
		r.interrupt(e, ErrLeaseLost)
	case carillonv1.HeartbeatStatus_HEARTBEAT_STATUS_UNSPECIFIED:
	}
}

// interrupt ends the handler's context, and the wait of an execution whose handler has not begun.
func (r *run) interrupt(e *Execution, cause error) {
	e.cancel(cause)
	if d := r.line.remove(e); d != nil {
		r.giveBack(d)
	}
}
