package journal

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// maxNameBytes is the server's limit for the name of an entry.
const maxNameBytes = 128

// phase is what the goroutine of a call is doing. A call is in Attempt.blocked in every phase but the first and the last.
type phase int

const (
	inHandler phase = iota
	// awaitingRoom means that the journal is full if all the calls in progress add their entries.
	awaitingRoom
	running
	writing
	awaitingOutcome
	awaitingTurn
)

// Call is a durable call in progress. Its owner must call End.
type Call struct {
	attempt   *Attempt
	ctx       context.Context
	goroutine *goroutine
	branch    *Branch
	// name is empty, and own is nil, if the call has no entry of its own.
	name string
	// step is the name that the handler gave, which the further tries of a step without a policy share.
	step string
	kind carillonv1.JournalKind
	own  *record
	// needs has the entries whose outcomes it returns.
	needs []*record
	// isWait is set for a sleep, a wait and the results of children.
	isWait bool
	// isWithheld is set while a call without an entry waits for the release of the interruption, or for openGates.
	isWithheld bool
	// follows has the unrecorded errors that it may be a reaction to, and receivedOrder is the attempt's when it began.
	follows       []*stepError
	receivedOrder uint32
	// isDeferred is set while it may be a reaction to a failure, and waits until no step is in progress.
	isDeferred, hasAwaitedReplay bool
	// lacksPolicy is set for a step without one, and unrecorded once its function has failed.
	lacksPolicy bool
	unrecorded  *stepError
	// mayCompensate is set for a step that began after the handler had seen a failure.
	mayCompensate bool
	phase         phase
	// result is sent to resumed when the call's turn comes.
	result  error
	resumed chan error
	// hasNestedCall is set if its function has made a durable call with the handler's context.
	hasNestedCall bool
	deadline      deadlineUse
}

// Begin begins a call. The first one loads the journal.
func Begin(ctx context.Context) (*Call, error) {
	scope, ok := ctx.Value(ScopeKey{}).(Scope)
	if !ok {
		return nil, errors.New("durable calls need the context of a worker's handler; in a test, use package clienttest")
	}
	if outer := Running(ctx); outer != nil {
		return nil, outer.FailPermanently(errors.New("its function cannot make durable calls; move them into the handler"))
	}
	a := scope.Attempt()
	c, err := a.admit(ctx, goroutineID())
	if err != nil {
		return nil, err
	}
	a.load.Do(func() {
		entries, status, err := scope.Load()
		a.mu.Lock()
		defer a.mu.Unlock()
		if err != nil {
			a.fail(fmt.Errorf("load the journal: %w", err), false)
			return
		}
		a.view.load(entries, status)
	})
	a.mu.Lock()
	if err := scope.Interrupted(); err != nil {
		a.fail(err, false)
	}
	err = a.halt() // all the calls that waited for the load share its failure
	a.mu.Unlock()
	if err != nil {
		c.End()
		return nil, err
	}
	return c, nil
}

// admit returns a new call of the goroutine with the given id, or why it must not begin.
func (a *Attempt) admit(ctx context.Context, id uint64) (*Call, error) {
	branch, ok := ctx.Value(branchKey{attempt: a}).(*Branch)
	if !ok {
		branch = &a.handler
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	isNew := a.goroutines.byID[id] == nil
	g := a.goroutines.caller(id, a.scope)
	if g.branch != nil {
		branch = g.branch
	}
	c := &Call{attempt: a, ctx: ctx, goroutine: g, branch: branch, resumed: make(chan error, 1)}
	hasReturned := a.isClosed || a.isDraining || g.isAbandoned
	switch err := c.halted(); {
	case err != nil:
		if isNew && !g.isOwn && a.halt() == nil && errors.Is(err, ErrSuspended) {
			a.scope.Warn(lateGoroutineWarning, "")
		}
		return nil, err
	case hasReturned && len(a.suspended) > 0:
		return nil, ErrSuspended
	case hasReturned:
		return nil, errReturned
	}
	if len(a.suspended) > 0 {
		a.scope.Warn(lateBranchWarning, "")
	}
	if g.call != nil {
		g.call.hasNestedCall = true
	}
	c.deadline = a.mistakes.noteDeadline(ctx, a.lease)
	a.goroutines.activate(g)
	a.beginTask()
	return c, nil
}

// BeginEntry begins the call that owns a name.
func BeginEntry(ctx context.Context, name string, kind carillonv1.JournalKind) (*Call, error) {
	c, err := Begin(ctx)
	if err != nil {
		return nil, err
	}
	c.name, c.step, c.kind = name, name, kind
	if err := c.takeName(); err != nil {
		defer c.End()
		return nil, c.FailPermanently(err)
	}
	return c, nil
}

func (c *Call) takeName() error {
	if !isName(c.name) { // the server would refuse it only after the function has run
		return fmt.Errorf("the name of a durable step must be 1 to %d bytes of text without control characters", maxNameBytes)
	}
	a := c.attempt
	a.mu.Lock()
	defer a.mu.Unlock()
	if tries := a.failures.failedTries[c.step]; tries > 0 {
		c.name = withSuffix(c.step, fmt.Sprintf(" (try %d)", tries+1))
	}
	r := a.view.record(c.name)
	switch {
	case r.isTaken && c.kind == carillonv1.JournalKind_JOURNAL_KIND_WAIT:
		return errors.New(`the name was used twice in one attempt; to wait for the same signal in a loop, give each wait ` +
			`a name of its own, as in durable.WaitAny[T](ctx, fmt.Sprint("reminder-", i), timeout, signal)`)
	case r.isTaken:
		return errors.New("the name was used twice in one attempt; in a loop, add the index to it")
	case r.entry != nil && r.entry.GetKind() != c.kind:
		return fmt.Errorf("it is recorded as a %s, so a %s needs another name", kindName(r.entry.GetKind()), kindName(c.kind))
	}
	r.isRequested, r.isTaken, r.branch = true, true, c.branch
	c.own, c.needs = r, []*record{r}
	c.mayCompensate = a.cancel.hasSeenFailure && c.kind == carillonv1.JournalKind_JOURNAL_KIND_RUN
	a.begun++
	return nil
}

func isName(name string) bool {
	return name != "" && len(name) <= maxNameBytes && utf8.ValidString(name) && !strings.ContainsFunc(name, unicode.IsControl)
}

func kindName(kind carillonv1.JournalKind) string {
	return strings.ToLower(strings.TrimPrefix(kind.String(), "JOURNAL_KIND_"))
}

// End ends the call, and returns when it is the goroutine's turn to continue. If the call has stored nothing or was cancelled, its
// name may be used again.
func (c *Call) End() {
	a := c.attempt
	a.mu.Lock()
	defer a.mu.Unlock()
	if c.phase != inHandler {
		a.decide(c, nil)
		_ = c.block()
	}
	if c.own != nil && (c.own.entry == nil || errors.Is(c.result, ErrCancelled)) {
		c.own.isTaken = false
	}
	a.endTask()
}

// WasRead reports whether an earlier attempt has read an entry's outcome, because it made another durable call afterwards.
func (c *Call) WasRead(entry *carillonv1.JournalEntry) bool {
	c.attempt.mu.Lock()
	defer c.attempt.mu.Unlock()
	for _, r := range c.attempt.view.records {
		if position := r.entry.GetPosition(); position > entry.GetFinishOrder() && position <= c.attempt.view.loadedOrder {
			return true
		}
	}
	return false
}

// Fail makes the attempt fail under its retry policy, and returns the error for the handler.
func (c *Call) Fail(err error) error { return c.lockAndFail(err, false) }

// FailPermanently is like Fail, but makes the execution a dead letter.
func (c *Call) FailPermanently(err error) error { return c.lockAndFail(err, true) }

func (c *Call) lockAndFail(err error, isPermanent bool) error {
	err = c.named(err) // the methods of an error may panic
	a := c.attempt
	a.mu.Lock()
	defer a.mu.Unlock()
	a.fail(err, isPermanent)
	a.advance()
	return err
}

func (c *Call) named(err error) error {
	if c.name == "" {
		return err
	}
	return fmt.Errorf("durable step %.200q: %w", c.name, err)
}

// Start returns the entry of a child, which it records unless the journal has it.
func (c *Call) Start(build func() (*carillonv1.RecordJournalItem, error)) (*carillonv1.JournalEntry, error) {
	isNew, err := c.prepare()
	if err != nil {
		return nil, err
	}
	if isNew {
		item, err := build()
		if err != nil {
			return nil, c.FailPermanently(err)
		}
		if err := c.write(item); err != nil {
			return nil, err
		}
	}
	return c.outcome()
}

// Await returns the finished entry of a sleep or a wait, which it records unless the journal has it.
func (c *Call) Await(item *carillonv1.RecordJournalItem) (*carillonv1.JournalEntry, error) {
	c.isWait = true
	isNew, err := c.prepare()
	if err != nil {
		return nil, err
	}
	if isNew {
		if err := c.write(item); err != nil {
			return nil, err
		}
	}
	return c.outcome()
}

// AwaitChildren returns the entries of children when all have ended.
func (c *Call) AwaitChildren(names []string) ([]*carillonv1.JournalEntry, error) {
	a := c.attempt
	a.mu.Lock()
	defer a.mu.Unlock()
	c.isWait = true
	for _, name := range names {
		r := a.view.records[name]
		if r == nil || r.entry.GetKind() != carillonv1.JournalKind_JOURNAL_KIND_CHILD {
			err := fmt.Errorf("%q is not a child of this execution", name)
			a.fail(err, true)
			a.advance()
			return nil, err
		}
		c.needs, r.isAwaited = append(c.needs, r), true
	}
	if err := c.takeOwedCancellation(); err != nil {
		return nil, err
	}
	if err := c.awaitOutcome(); err != nil {
		return nil, err
	}
	entries := make([]*carillonv1.JournalEntry, len(names))
	for i, r := range c.needs {
		entries[i] = r.entry
	}
	if slices.ContainsFunc(c.needs, (*record).hasFailed) {
		c.noteFailure()
	}
	return entries, nil
}

// prepare reports whether the call must add its entry. Such a call first waits for what must follow a failure or a cancellation.
func (c *Call) prepare() (isNew bool, err error) {
	a := c.attempt
	a.mu.Lock()
	defer a.mu.Unlock()
	if err := c.takeOwedCancellation(); err != nil {
		return false, err
	}
	if c.own.entry != nil || c.isParked() {
		return false, nil
	}
	if slices.ContainsFunc(a.failures.panicked, c.isIn) {
		a.fail(c.named(errors.New("it was not begun, because the function of an earlier step has panicked")), false)
		a.advance()
		return false, a.halt()
	}
	c.receivedOrder, c.isDeferred = a.order.received, !c.isWait && slices.ContainsFunc(a.failures.deferring, c.isIn)
	c.follows = slices.DeleteFunc(slices.Clone(a.failures.unrecorded), func(e *stepError) bool { return !c.isIn(e.audience) })
	for err == nil && (c.mustNotBegin() || c.isGated()) {
		c.isWithheld = true
		err = c.awaitOutcome()
		c.isWithheld = false
		err = cmp.Or(err, c.halted()) // an interrupted branch may have won a race against this one
	}
	return true, err
}

func (c *Call) entry() *carillonv1.JournalEntry {
	c.attempt.mu.Lock()
	defer c.attempt.mu.Unlock()
	return c.own.entry
}

// write stores item under the call's name. The call stays in the phase writing.
func (c *Call) write(item *carillonv1.RecordJournalItem) error {
	a := c.attempt
	a.mu.Lock()
	c.own.pendingAt = a.view.lastOrder
	c.enter(writing)
	a.scope.EndReplay()
	a.advance()
	a.mu.Unlock()

	item.Name, item.RecordsFailures = c.own.name, true
	result, isPermanent, err := a.scope.Record(item)
	if err != nil {
		return c.lockAndFail(err, isPermanent)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.view.hasChanged = a.view.hasChanged || c.own.entry == nil || !c.isWait || !isPending(result.GetEntry())
	a.view.add(result.GetEntry())
	a.view.update(result.GetStatus())
	c.own.pendingAt, c.own.isOverdue = max(c.own.pendingAt, result.GetStatus().GetLastOrder()), false
	return nil
}

// outcome returns the call's own entry when it is released.
func (c *Call) outcome() (*carillonv1.JournalEntry, error) {
	c.attempt.mu.Lock()
	defer c.attempt.mu.Unlock()
	if err := c.awaitOutcome(); err != nil {
		return nil, err
	}
	return c.own.entry, nil
}

// awaitOutcome blocks until the call's outcome is released, its retry is due, or it is interrupted. The caller holds the mutex.
func (c *Call) awaitOutcome() error {
	c.enter(awaitingOutcome)
	c.withdrawIfUnwanted()
	return c.block()
}

// block waits for the call's turn, and returns its result. The caller holds the mutex, which block releases meanwhile.
func (c *Call) block() error {
	a := c.attempt
	var cancelled <-chan struct{}
	if !c.goroutine.isOwn {
		cancelled = c.ctx.Done()
	}
	for {
		a.advance()
		a.mu.Unlock()
		select {
		case err := <-c.resumed:
			a.mu.Lock()
			a.goroutines.noteAwake()
			return err
		case <-cancelled:
			a.mu.Lock()
			cancelled = nil
			c.withdrawIfUnwanted()
		}
	}
}

// withdrawIfUnwanted interrupts a wait whose branch has lost a race, or whose foreign goroutine the handler has cancelled.
func (c *Call) withdrawIfUnwanted() {
	a := c.attempt
	switch {
	case c.phase != awaitingOutcome, !c.isInterruptible() && !c.isParked():
	case c.branch.hasLost():
		a.decide(c, errLostRace)
	case !c.goroutine.isOwn && errors.Is(c.ctx.Err(), context.Canceled) && a.scope.Interrupted() == nil:
		a.decide(c, context.Cause(c.ctx))
	}
}

// enter moves the call to another phase.
func (c *Call) enter(p phase) {
	a := c.attempt
	switch wasBlocked, isBlocked := c.phase.isBlocked(), p.isBlocked(); {
	case isBlocked && !wasBlocked:
		a.blocked = append(a.blocked, c)
	case wasBlocked && !isBlocked:
		i := slices.Index(a.blocked, c)
		a.blocked = slices.Delete(a.blocked, i, i+1)
	}
	c.phase = p
	if p == inHandler {
		a.goroutines.activate(c.goroutine)
	} else {
		a.goroutines.deactivate(c.goroutine)
	}
}

func (p phase) isBlocked() bool { return p != inHandler && p != awaitingTurn }

// order returns the order of the call's outcome, if it is known and the handler may receive it.
func (c *Call) order() (order uint32, ok bool) {
	order, ok = c.finishOrder()
	isLate := c.isWait && c.attempt.isCancelling() && order > c.attempt.view.cancellation.GetPosition()
	return order, ok && !isLate
}

// finishOrder is order without regard to a cancellation.
func (c *Call) finishOrder() (order uint32, ok bool) {
	if c.unrecorded != nil {
		return c.unrecorded.order, true
	}
	if c.kind == carillonv1.JournalKind_JOURNAL_KIND_CHILD {
		return c.own.entry.GetPosition(), c.own.entry != nil
	}
	for _, r := range c.needs {
		if !r.isFinished() {
			return 0, false
		}
		order = max(order, r.entry.GetFinishOrder())
	}
	return order, true
}

// tie is 0 unless the call's outcome is the error of a step without a policy, which comes just after its order.
func (c *Call) tie() uint32 {
	switch {
	case c == nil:
	case c.unrecorded != nil:
		return c.unrecorded.tie
	case c.own != nil && c.own.err != nil:
		return c.own.err.tie
	}
	return 0
}

// isBusy reports whether the call will make progress without waiting for anything durable.
func (c *Call) isBusy() bool { return c.phase == writing || c.phase == running && !c.hasNestedCall }

// isRetrying reports whether the call waits for the time to call its function again.
func (c *Call) isRetrying() bool {
	return c.phase == awaitingOutcome && c.kind == carillonv1.JournalKind_JOURNAL_KIND_RUN && isPending(c.own.entry) && c.unrecorded == nil
}

// isInterruptible reports whether a lost race ends the call. Other calls have had an effect, and return it.
func (c *Call) isInterruptible() bool { return c.isWait || c.isWithheld || c.isRetrying() }
