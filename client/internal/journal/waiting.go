package journal

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	// maxAwaits is the server's limit for Snoozed.awaits.
	maxAwaits = 1000
	// longWait is the wait of a poll. The attempt cancels the poll when it has waited long enough.
	longWait = 30 * time.Second
)

// waitState is what an attempt uses while it has no outcome to release.
type waitState struct {
	// timer calls advance at timerAt, which is zero if it is not running.
	timer   *time.Timer
	timerAt time.Time
	// poll is nil unless AwaitJournal is in flight.
	poll *poll
	// linger is nil unless nothing can continue, which has been so since idleSince.
	linger    context.Context
	endLinger func()
	idleSince time.Time
}

// poll is one call of AwaitJournal.
type poll struct {
	isLong bool
	cancel context.CancelFunc
}

// wait decides what an idle attempt does when no outcome is known: retry a function, poll, interrupt its calls, or suspend.
func (a *Attempt) wait() {
	if a.openGates() {
		return
	}
	var waits, held []*Call
	isBusy := slices.ContainsFunc(a.blocked, (*Call).isBusy)
	for _, c := range a.blocked {
		switch {
		case c.phase == awaitingRoom && !isBusy:
			a.decide(c, nil)
			return
		case c.phase != awaitingOutcome, c.isParked():
		case c.isHeld():
			held = append(held, c)
		case !c.isWithheld:
			waits = append(waits, c)
		}
	}
	if len(held) > 0 && len(waits) == 0 && len(a.suspended) == 0 && !isBusy {
		a.interrupt(held)
		return
	}
	if len(waits) == 0 {
		a.stopWaiting()
		if len(a.suspended) > 0 && !isBusy {
			a.suspend() // the held calls, and the parked ones whose race was to be won by a branch that is now suspended
		}
		return
	}
	if err := a.scope.Interrupted(); err != nil {
		a.fail(err, false)
		return
	}
	switch {
	case a.retryIfDue(waits):
	case isBusy || a.hasRacingGoroutine():
		a.stopLingering()
		a.poll(longWait)
	case !a.view.mustSuspend && a.lingers(waits):
		a.poll(longWait)
	case slices.ContainsFunc(waits, func(c *Call) bool { return c.own != nil && c.own.isOverdue }):
		a.poll(0)
	case a.knowsAllBefore(a.order.received + 1): // the next attempt mutes its log up to there
		a.suspend()
	}
}

// retryIfDue resumes the first call whose function must be called again, and reports whether there was one.
func (a *Attempt) retryIfDue(waits []*Call) bool {
	for _, c := range waits {
		if !c.isRetrying() {
			continue
		}
		left := a.view.untilDeadline(c.own.entry)
		if left <= 0 {
			a.decide(c, nil)
			return true
		}
		a.advanceAfter(left)
	}
	return false
}

// lingers reports whether the attempt should stay in memory for now, although all its calls are waiting.
func (a *Attempt) lingers(waits []*Call) bool {
	w := &a.waiting
	if w.linger == nil {
		ctx, cancel := a.scope.Linger()
		stop := context.AfterFunc(ctx, a.lockAndAdvance)
		w.linger, w.idleSince = ctx, time.Now()
		w.endLinger = func() {
			stop()
			cancel()
		}
	}
	if left := patience - time.Since(w.idleSince); a.mayContinue(waits) && left > 0 {
		a.advanceAfter(left)
		return true
	}
	if w.linger.Err() != nil {
		return false
	}
	end, _ := w.linger.Deadline()
	for _, c := range waits {
		// A suspension starts the attempt timeout again, so lingering must not use up the time that the next steps need.
		if deadline, ok := c.ctx.Deadline(); ok && end.Sub(a.lease.Start) > deadline.Sub(a.lease.Start)/2 {
			return false
		}
	}
	return slices.ContainsFunc(waits, func(c *Call) bool {
		isTimer := c.kind == carillonv1.JournalKind_JOURNAL_KIND_SLEEP || c.isRetrying()
		return !isTimer || a.view.untilDeadline(c.own.entry) < time.Until(end)
	})
}

// mayContinue reports whether there may be a goroutine in ordinary code beside those of the waiting calls.
func (a *Attempt) mayContinue(waits []*Call) bool {
	return len(a.goroutines.stalled) > 0 || slices.ContainsFunc(waits, func(c *Call) bool { return !c.goroutine.isOwn })
}

// suspend makes every waiting call return ErrSuspended, and with it the later calls of its branch.
func (a *Attempt) suspend() {
	for _, c := range slices.Clone(a.blocked) {
		if c.phase != awaitingOutcome {
			continue
		}
		isAwaited := !c.isHeld() && !c.isParked() && !c.isWithheld && c.unrecorded == nil
		if err := c.checkDeadline(); err != nil && !c.isHeld() && !c.isWithheld {
			a.fail(c.named(err), true)
			return
		}
		if isAwaited {
			a.suspended = append(a.suspended, c)
		}
		c.branch.current().isSuspended = true
		a.decide(c, ErrSuspended)
	}
}

// awaitsOf returns what a suspension waits for. Deadlines go first, so that a long list of children cannot displace one.
func awaitsOf(suspended []*Call) (names []string, all bool) {
	var records []*record
	isListed := map[*record]bool{}
	for _, c := range suspended {
		_, isFinished := c.finishOrder() // then the execution resumes at once
		for _, r := range c.needs {
			if !isListed[r] && (isFinished || !r.isFinished()) {
				isListed[r], records = true, append(records, r)
			}
		}
	}
	urgency := func(r *record) int64 {
		switch {
		case r.isFinished():
			return 0
		case r.entry.GetDeadline() != nil:
			return r.entry.GetDeadline().AsTime().UnixMilli()
		case r.entry.GetKind() != carillonv1.JournalKind_JOURNAL_KIND_CHILD:
			return math.MaxInt64 - 1
		}
		return math.MaxInt64
	}
	slices.SortStableFunc(records, func(a, b *record) int { return cmp.Compare(urgency(a), urgency(b)) })
	for _, r := range records[:min(len(records), maxAwaits)] {
		names = append(names, r.name)
	}
	return names, len(suspended) == 1 && len(suspended[0].needs) > 1
}

// poll makes sure that AwaitJournal is in flight for everything that is requested and pending. They go into one request, so that the
// server finishes them in the order of their events.
func (a *Attempt) poll(wait time.Duration) {
	if slices.ContainsFunc(a.blocked, (*Call).isRecordingWait) {
		return // its response will add a name
	}
	current := a.waiting.poll
	isEnough := current != nil && (wait > 0 || !current.isLong)
	var pending []*record
	for _, c := range slices.Concat(a.suspended, a.blocked) {
		if c.isBusy() || c.phase == running || c.phase == awaitingRoom || c.isWithheld || c.isParked() || c.unrecorded != nil {
			continue
		}
		for _, r := range c.needs {
			if !r.isFinished() {
				pending, isEnough = append(pending, r), isEnough && r.poll == current
			}
		}
	}
	if isEnough {
		return
	}
	a.stopPolling()
	ctx, cancel := context.WithCancel(context.Background())
	p := &poll{isLong: wait > 0, cancel: cancel}
	req := &carillonv1.AwaitJournalRequest{Wait: durationpb.New(wait), KnowsCancellation: a.view.cancellation != nil}
	req.WatchesMustSuspend = !a.view.mustSuspend
	for _, r := range pending {
		if r.poll != p {
			r.poll, req.Names = p, append(req.Names, r.name)
		}
	}
	a.waiting.poll = p
	a.beginTask()
	go a.send(ctx, p, req)
}

func (a *Attempt) send(ctx context.Context, p *poll, req *carillonv1.AwaitJournalRequest) {
	res, err := a.scope.Await(ctx, req)
	a.mu.Lock()
	defer a.mu.Unlock()
	defer a.endTask()
	if a.waiting.poll != p {
		return // whatever it has finished leaves a gap in the orders, and the next poll returns it
	}
	a.stopPolling()
	if err != nil {
		a.fail(fmt.Errorf("wait for the journal: %w", err), false)
	}
	for _, entry := range res.GetEntries() {
		a.view.hasChanged = a.view.hasChanged || entry.GetKind() != carillonv1.JournalKind_JOURNAL_KIND_CHILD
		a.view.add(entry)
	}
	a.view.update(res.GetStatus())
	for _, name := range req.Names {
		r := a.view.records[name]
		r.pendingAt, r.isOverdue = max(r.pendingAt, res.GetStatus().GetLastOrder()), false
	}
	a.advance()
}

// advanceAfter makes sure that advance is called again within d.
func (a *Attempt) advanceAfter(d time.Duration) {
	w, at := &a.waiting, time.Now().Add(d)
	if !w.timerAt.IsZero() && !w.timerAt.After(at) {
		return
	}
	w.timerAt = at
	if w.timer != nil {
		w.timer.Reset(d)
		return
	}
	w.timer = time.AfterFunc(d, func() {
		a.mu.Lock()
		defer a.mu.Unlock()
		w.timerAt = time.Time{}
		a.advance()
	})
}

func (a *Attempt) lockAndAdvance() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.advance()
}

func (a *Attempt) stopWaiting() {
	a.stopPolling()
	a.stopLingering()
	if w := &a.waiting; !w.timerAt.IsZero() {
		w.timer.Stop()
		w.timerAt = time.Time{}
	}
}

func (a *Attempt) stopPolling() {
	if w := &a.waiting; w.poll != nil {
		w.poll.cancel()
		w.poll = nil
	}
}

func (a *Attempt) stopLingering() {
	if w := &a.waiting; w.linger != nil {
		w.endLinger()
		w.linger = nil
	}
}
