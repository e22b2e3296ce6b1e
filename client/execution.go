package client

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// Why a handler's context ended, as context.Cause tells.
var (
	// ErrLeaseLost: the server has given the execution to another, or it has ended. What the handler does now is no use.
	ErrLeaseLost = errors.New("lease is lost")
	// ErrCancelled: somebody cancelled the execution.
	ErrCancelled = errors.New("execution is cancelled")
	// ErrShutdown: the worker stops and its grace is over. An error returned now gives the execution back uncounted.
	ErrShutdown = errors.New("worker stops")
)

// Execution is one delivery to a handler. Its exported fields are not used by the library after that.
type Execution struct {
	// ID is the execution's: the same for all its attempts.
	ID, JobID, Tenant, Queue string
	// Attempt counts from 1; released deliveries do not count.
	Attempt, MaxAttempts uint32
	// FencingNumber only grows from delivery to delivery of an execution: hand it to your own store to refuse what a stale
	// holder writes.
	FencingNumber uint64
	// NominalTime is the instant the execution stands for.
	NominalTime time.Time
	// ReceivedTime is when this worker received it, by its own clock.
	ReceivedTime time.Time
	Payload      []byte
	ContentType  string
	PayloadRef   string
	Headers      map[string]string
	Priority     uint32
	Kind         carillonv1.ExecutionKind
	JobVersion   uint64
	// Progress is what the previous attempt reported last; nil: nothing.
	Progress []byte
	// Backoff is the delay that the job's retry policy applies if this attempt fails, and that RetryAfter would replace. It is 0
	// if the server is too old to report it.
	Backoff time.Duration

	// id, queue and attempt are the library's own copies: a handler may change the exported ones.
	id, queue string
	attempt   uint32

	token string
	lease time.Duration
	// cancel ends the handler's context.
	cancel context.CancelCauseFunc
	// hasProgress brings the next heartbeat forward; nil in a test of a handler.
	hasProgress func()

	mu       sync.Mutex
	deadline time.Time
	progress []byte
	// changes counts SetProgress, reported those that the server has.
	changes, reported uint64
	// carrying is closed when the heartbeat that is under way with progress has ended; nil: there is none.
	carrying chan struct{}
	// carried is when a heartbeat last set out with progress.
	carried time.Time
}

func newExecution(l *carillonv1.Lease, now time.Time) *Execution {
	lease := l.GetLeaseLength().AsDuration()
	return &Execution{
		ID: l.GetExecutionId(), JobID: l.GetJobId(), Tenant: l.GetTenant(), Queue: l.GetQueue(),
		Attempt: l.GetAttempt(), MaxAttempts: l.GetMaxAttempts(), FencingNumber: l.GetFencingNumber(),
		NominalTime: l.GetNominalTime().AsTime(), ReceivedTime: now,
		Payload: l.GetPayload(), ContentType: l.GetContentType(), PayloadRef: l.GetPayloadRef(),
		Headers: l.GetHeaders(), Priority: l.GetPriority(), Kind: l.GetKind(), JobVersion: l.GetJobVersion(),
		Progress: l.GetProgress(), Backoff: l.GetBackoff().AsDuration(),
		id: l.GetExecutionId(), queue: l.GetQueue(), attempt: l.GetAttempt(),
		token: l.GetLeaseToken(), lease: lease, deadline: now.Add(lease),
	}
}

// KindName is where the execution comes from, in a word: schedule, trigger or backfill.
func (e *Execution) KindName() string {
	return strings.ToLower(strings.TrimPrefix(e.Kind.String(), "EXECUTION_KIND_"))
}

// Deadline is when the lease ends unless a heartbeat extends it, by this worker's clock. An outage of the servers extends
// it beyond that: only they say that a lease is lost.
func (e *Execution) Deadline() time.Time {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.deadline
}

// SetProgress keeps b, of which it makes a copy, for the next attempt, should there be one. The server has it within about a
// second, together with what others of this worker have saved meanwhile; if that is more than 1 MiB they take turns. It
// fails if b is longer than MaxProgress.
func (e *Execution) SetProgress(b []byte) error {
	if len(b) > MaxProgress {
		return fmt.Errorf("set progress: %d bytes are more than %d", len(b), MaxProgress)
	}
	e.mu.Lock()
	e.progress = append([]byte{}, b...)
	e.changes++
	tell := e.hasProgress != nil && e.carrying == nil // else the end of that heartbeat does
	e.mu.Unlock()
	if tell {
		e.hasProgress()
	}
	return nil
}

// heartbeat is one execution's part of a call.
type heartbeat struct {
	item *carillonv1.HeartbeatItem
	// changes is how many of them item's progress has; 0: it has none.
	changes uint64
	// behind is closed when the heartbeat has ended that keeps this one from carrying what is new; nil: there is none.
	behind <-chan struct{}
	// full: the call had no room for what is new.
	full bool
}

// beat is the execution's next heartbeat, with at most room bytes of progress. One at a time carries progress, so that none is
// overtaken by an older one; landed must be called when it has ended.
func (e *Execution) beat(room int) heartbeat {
	e.mu.Lock()
	defer e.mu.Unlock()
	b := heartbeat{item: &carillonv1.HeartbeatItem{ExecutionId: e.id, LeaseToken: e.token}}
	switch {
	case e.changes == e.reported:
	case e.carrying != nil:
		b.behind = e.carrying
	case len(e.progress) > room:
		b.full = true
	default:
		e.carrying, e.carried = make(chan struct{}), time.Now()
		b.item.Progress, b.changes = e.progress, e.changes
	}
	return b
}

func (e *Execution) lastCarried() time.Time {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.carried
}

// beaten notes an accepted heartbeat that was sent at a time.
func (e *Execution) beaten(sent time.Time, b heartbeat) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.deadline, e.reported = sent.Add(e.lease), max(e.reported, b.changes)
}

// landed notes that a heartbeat has ended, accepted or not, and reports whether it has left progress that the server does not have.
func (e *Execution) landed(b heartbeat) (news bool) {
	if b.changes == 0 {
		return b.full
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	close(e.carrying)
	e.carrying = nil
	return e.changes > e.reported
}

// errUnsaid stands where a handler gives no error to say why.
var errUnsaid = errors.New("the handler gave no reason")

func orUnsaid(err error) error {
	if err == nil {
		return errUnsaid
	}
	return err
}

// NonRetryable makes err one that no further attempt can help: the execution becomes a dead letter at once. It is a failure
// also if err is nil, as are those of RetryAfter.
func NonRetryable(err error) error { return &nonRetryable{orUnsaid(err)} }

type nonRetryable struct{ error }

func (e *nonRetryable) Unwrap() error { return e.error }

// RetryAfter makes the next attempt after err come after d, at most 7 days, instead of the retry policy's delay.
func RetryAfter(err error, d time.Duration) error { return &retryAfter{orUnsaid(err), d} }

type retryAfter struct {
	error
	delay time.Duration
}

func (e *retryAfter) Unwrap() error { return e.error }

// Release as a handler's error gives the execution back as if it had not been claimed: it is ready again at once, for any
// worker, and the attempt is not counted. A worker that gives back because it cannot work now needs a Gate: else it claims the execution again at once.
func Release(err error) error { return &released{orUnsaid(err)} }

type released struct{ error }

func (e *released) Unwrap() error { return e.error }

// SnoozeUntil as a handler's error says that nothing failed but it is not the time yet: the next attempt comes at t. It
// never makes a dead letter. A t in the past is at once.
func SnoozeUntil(t time.Time) error { return &snoozed{until: t} }

// SnoozeFor is SnoozeUntil, d after the server has heard of the handler's end, by its clock.
func SnoozeFor(d time.Duration) error { return &snoozed{delay: d} }

type snoozed struct {
	// until is the instant, or zero.
	until time.Time
	delay time.Duration
}

func (s *snoozed) Error() string {
	if s.until.IsZero() {
		return "snoozed for " + s.delay.String()
	}
	return "snoozed until " + s.until.UTC().Format(time.RFC3339Nano)
}

// isFailure reports whether a handler's error is a failure of its attempt: nil, a snooze and a release are none.
func isFailure(err error) bool {
	var (
		snooze *snoozed
		back   *released
	)
	return err != nil && !errors.As(err, &snooze) && !errors.As(err, &back)
}

// message is the snooze as the server takes it.
func (s *snoozed) message() *carillonv1.Snoozed {
	// It takes no instant up to 1970: those have no delay, and are at once.
	if !s.until.After(time.Unix(0, 0)) {
		return &carillonv1.Snoozed{Delay: durationpb.New(max(0, s.delay))}
	}
	return &carillonv1.Snoozed{Until: timestamppb.New(s.until)}
}
