// Package journal tracks the durable calls of one attempt. Package durable makes the calls, and the worker of package client
// provides the Scope and reports the Ending. An Attempt is safe for concurrent use, and a Call belongs to one goroutine.
package journal

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"unicode"
	"unicode/utf8"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// The server's limits for Snoozed.awaits and for the name of an entry.
const (
	maxAwaits    = 1000
	maxNameBytes = 128
)

// ErrSuspended is durable.ErrSuspended.
var ErrSuspended = errors.New("the execution is suspended")

// ScopeKey is the key of the Scope in a handler's context.
type ScopeKey struct{}

// Scope connects an attempt to its worker. Load and Record retry transient failures.
type Scope interface {
	Attempt() *Attempt
	ExecutionID() string
	// Interrupted returns why the handler's context has ended, or nil.
	Interrupted() error
	Load() (map[string]*carillonv1.JournalEntry, error)
	// Record adds the lease to item, and returns the stored entry with its value.
	Record(item *carillonv1.RecordJournalItem) (entry *carillonv1.JournalEntry, isPermanent bool, err error)
}

// Ending overrides what a handler returns, unless it is zero. A failure takes precedence over a suspension.
type Ending struct {
	Failure     error
	IsPermanent bool
	Awaits      []string
	AwaitsAll   bool
}

// Attempt is the state of an attempt's durable calls. The zero value is ready for use.
type Attempt struct {
	load sync.Once

	mu      sync.Mutex
	entries map[string]*carillonv1.JournalEntry
	used    map[string]bool
	ending  Ending
	handler Branch
	// calls counts the calls in progress, and idle is closed when the last of them ends.
	calls    int
	idle     chan struct{}
	isClosed bool
}

// Close refuses further calls.
func (a *Attempt) Close() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.isClosed = true
}

// Wait waits for the calls in progress, and returns how the attempt must end, given the handler's error.
func (a *Attempt) Wait(returned error) Ending {
	a.mu.Lock()
	if idle := a.idle; a.calls > 0 {
		a.mu.Unlock()
		<-idle
		a.mu.Lock()
	}
	end := a.ending
	a.mu.Unlock()
	if end.Failure == nil && len(end.Awaits) > 0 {
		end.Failure = a.overriding(&a.handler, returned)
	}
	return end
}

// admit counts a new call, or returns why it must not begin.
func (a *Attempt) admit(b *Branch) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	switch {
	case a.ending.Failure != nil:
		return a.ending.Failure
	case b.current().isSuspended, a.isClosed && len(a.ending.Awaits) > 0:
		return ErrSuspended
	case a.isClosed:
		return errors.New("durable call after the handler has returned")
	}
	if a.calls++; a.calls == 1 {
		a.idle = make(chan struct{})
	}
	return nil
}

// Call is a durable call in progress. Its owner must call End.
type Call struct {
	scope   Scope
	attempt *Attempt
	branch  *Branch
	// name is empty if the call has no entry of its own.
	name string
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
	branch, ok := ctx.Value(branchKey{attempt: a}).(*Branch)
	if !ok {
		branch = &a.handler
	}
	if err := a.admit(branch); err != nil {
		return nil, err
	}
	c := &Call{scope: scope, attempt: a, branch: branch}
	a.load.Do(func() {
		entries, err := scope.Load()
		if err != nil {
			_ = c.Fail(fmt.Errorf("load the journal: %w", err))
		}
		a.mu.Lock()
		defer a.mu.Unlock()
		a.entries, a.used = entries, map[string]bool{}
	})
	if err := scope.Interrupted(); err != nil {
		_ = c.Fail(err)
	}
	a.mu.Lock()
	err := a.ending.Failure // all the calls that waited for the load share its failure
	a.mu.Unlock()
	if err != nil {
		c.End()
		return nil, err
	}
	return c, nil
}

// BeginEntry begins the call that owns a name, and returns the name's entry if it has one.
func BeginEntry(ctx context.Context, name string, kind carillonv1.JournalKind) (*Call, *carillonv1.JournalEntry, error) {
	c, err := Begin(ctx)
	if err != nil {
		return nil, nil, err
	}
	c.name = name
	a := c.attempt
	a.mu.Lock()
	entry, isUsed := a.entries[name], a.used[name]
	a.used[name] = true
	a.mu.Unlock()
	switch {
	case !isName(name): // the server would refuse it only after the function has run
		err = fmt.Errorf("the name of a durable step must be 1 to %d bytes of text without control characters", maxNameBytes)
	case isUsed:
		err = errors.New("the name was used twice in one attempt; in a loop, add the index to it")
	case entry != nil && entry.GetKind() != kind:
		err = fmt.Errorf("it is recorded as a %s, so a %s needs another name", kindName(entry.GetKind()), kindName(kind))
	default:
		return c, entry, nil
	}
	defer c.End()
	return nil, nil, c.FailPermanently(err)
}

func isName(name string) bool {
	return name != "" && len(name) <= maxNameBytes && utf8.ValidString(name) && !strings.ContainsFunc(name, unicode.IsControl)
}

func kindName(kind carillonv1.JournalKind) string {
	return strings.ToLower(strings.TrimPrefix(kind.String(), "JOURNAL_KIND_"))
}

// End ends the call. If it has stored nothing, its name may be used again.
func (c *Call) End() {
	a := c.attempt
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.entries[c.name] == nil {
		delete(a.used, c.name)
	}
	if a.calls--; a.calls == 0 {
		close(a.idle)
	}
}

// Fail makes the attempt fail under its retry policy, and returns the error for the handler.
func (c *Call) Fail(err error) error { return c.fail(err, false) }

// FailPermanently is like Fail, but makes the execution a dead letter.
func (c *Call) FailPermanently(err error) error { return c.fail(err, true) }

func (c *Call) fail(err error, isPermanent bool) error {
	if c.name != "" {
		err = fmt.Errorf("durable step %.200q: %w", c.name, err)
	}
	c.attempt.mu.Lock()
	defer c.attempt.mu.Unlock()
	if e := &c.attempt.ending; e.Failure == nil || isPermanent && !e.IsPermanent {
		e.Failure, e.IsPermanent = err, isPermanent
	}
	return err
}

// Record stores item under the call's name.
func (c *Call) Record(item *carillonv1.RecordJournalItem) (*carillonv1.JournalEntry, error) {
	item.Name = c.name
	entry, isPermanent, err := c.scope.Record(item)
	if err != nil {
		return nil, c.fail(err, isPermanent)
	}
	c.attempt.mu.Lock()
	defer c.attempt.mu.Unlock()
	c.attempt.entries[c.name] = entry
	return entry, nil
}

// Await returns the finished entry of a sleep or a wait, or suspends the attempt. The server finishes a pending entry only when
// it is recorded again.
func (c *Call) Await(loaded *carillonv1.JournalEntry, item *carillonv1.RecordJournalItem) (*carillonv1.JournalEntry, error) {
	if loaded != nil && !isPending(loaded) {
		return loaded, nil
	}
	entry, err := c.Record(item)
	if err != nil || !isPending(entry) {
		return entry, err
	}
	c.attempt.mu.Lock()
	defer c.attempt.mu.Unlock()
	// The name goes first, so that a long list of children cannot displace a deadline.
	e := &c.attempt.ending
	e.Awaits, e.AwaitsAll = append([]string{c.name}, e.Awaits[:min(len(e.Awaits), maxAwaits-1)]...), false
	c.branch.current().isSuspended = true
	return nil, ErrSuspended
}

// AwaitChildren returns the entries of children if all have ended, or suspends the attempt.
func (c *Call) AwaitChildren(names []string) ([]*carillonv1.JournalEntry, error) {
	a := c.attempt
	entries := make([]*carillonv1.JournalEntry, len(names))
	for i, name := range names {
		a.mu.Lock()
		entries[i] = a.entries[name]
		a.mu.Unlock()
		if entries[i].GetKind() != carillonv1.JournalKind_JOURNAL_KIND_CHILD {
			return nil, c.FailPermanently(fmt.Errorf("%q is not a child of this execution", name))
		}
	}
	if !slices.ContainsFunc(entries, isPending) {
		return entries, nil
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	e := &a.ending
	e.AwaitsAll = len(e.Awaits) == 0 && len(names) > 1
	for i, name := range names {
		if isPending(entries[i]) && len(e.Awaits) < maxAwaits && !slices.Contains(e.Awaits, name) {
			e.Awaits = append(e.Awaits, name)
		}
	}
	c.branch.current().isSuspended = true
	return nil, ErrSuspended
}

func isPending(entry *carillonv1.JournalEntry) bool {
	return entry.GetState() == carillonv1.JournalState_JOURNAL_STATE_PENDING
}

type runningKey struct{}

// Enter returns the context for the call's function.
func (c *Call) Enter(ctx context.Context) context.Context {
	return context.WithValue(ctx, runningKey{}, c)
}

// Running returns the call whose function ctx belongs to, or nil.
func Running(ctx context.Context) *Call {
	c, _ := ctx.Value(runningKey{}).(*Call)
	return c
}

// Key returns the idempotency key of the call's function. Users store it and all SDKs derive it alike, so it must not change.
func (c *Call) Key() string {
	sum := sha256.Sum256([]byte(c.scope.ExecutionID() + "\x00" + c.name))
	return fmt.Sprintf("step:%x", sum[:16])
}
