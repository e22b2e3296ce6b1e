package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/client/internal/journal"
	"github.com/carillon-scheduler/carillon/internal/api/jobheader"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// Reasons for cancelling a handler's context, as returned by [context.Cause].
var (
	// ErrLeaseLost means that the execution has ended or was given to another worker.
	// The handler should stop, because its work no longer counts.
	ErrLeaseLost = errors.New("lease is lost")
	// ErrCancelled means that a user cancelled the execution.
	ErrCancelled = errors.New("execution is cancelled")
	// ErrShutdown means that the worker is shutting down and its grace period is over.
	// If the handler now returns an ordinary error, the execution is released and the
	// attempt is not counted.
	ErrShutdown = errors.New("worker is shutting down")
	// ErrAttemptTimeout means that the attempt has reached the attempt timeout of its
	// job or queue. Whatever error the handler now returns, the attempt is recorded as
	// timed out, and the retry policy applies. A handler that returns nil has succeeded.
	ErrAttemptTimeout = errors.New("attempt timed out")
)

// Execution is one attempt at running a job, as delivered to a [Handler]. Fields
// without a comment are copied from the job; see [Job]. The worker keeps its own
// copies of what it needs, so a handler may modify the exported fields. The methods
// are safe for concurrent use.
type Execution struct {
	// ID identifies the execution and is the same for all its attempts. JobID, Tenant
	// and Queue are those of its job.
	ID, JobID, Tenant, Queue string
	// Attempt is the number of this attempt, starting at 1, and MaxAttempts is the
	// limit set by the retry policy. Released deliveries are not counted. To recognize
	// the last attempt, use [Execution.AttemptsLeft].
	Attempt, MaxAttempts uint32
	// FencingNumber is a fencing token: it increases with each delivery of the
	// execution. Pass it to your own database to reject writes from a worker whose
	// lease has expired.
	FencingNumber uint64
	// NominalTime is the time for which the execution was scheduled. It does not
	// change if the execution runs late or is retried.
	NominalTime time.Time
	// ReceivedTime is when this worker received the execution, by the local clock.
	ReceivedTime time.Time
	Payload      []byte
	ContentType  string
	PayloadRef   string
	Headers      map[string]string
	Priority     uint32
	Kind         carillonv1.ExecutionKind
	JobVersion   uint64
	// Progress is the last value that an earlier attempt saved with SetProgress, or
	// nil.
	Progress []byte
	// Backoff is the delay that the job's retry policy applies if this attempt fails, and that RetryAfter would replace.
	Backoff time.Duration
	// AttemptTimeout is the time limit for this attempt, counted from the call of the handler, or 0
	// if there is none. The handler's context has the corresponding deadline.
	AttemptTimeout time.Duration
	// Step is the name of the workflow step, or empty if the execution is not one.
	Step string
	// Item is the index of the item, from 0, if the step has [Step.ForEach]. Otherwise it
	// is nil.
	Item *uint32
	// FailedStep names the step's first ancestor that failed, if any, and StepError is the
	// start of its error. [Execution.Items] has the whole text.
	FailedStep, StepError string
	// RunStopped is "cancelled" or "timed-out" in a [WhenCleanup] step that runs for that
	// reason, and otherwise empty.
	RunStopped string

	// These are the library's own copies: a handler may change the exported fields.
	id, jobID, queue, handlerName string
	attempt                       uint32
	atMostOnce                    bool

	token          string
	lease, timeout time.Duration
	// attemptDeadline is when the attempt times out, by the local clock. stopTimeout frees the timer that enforces it. Both are set, under
	// mu, when an attempt with a timeout starts.
	attemptDeadline time.Time
	stopTimeout     func()
	// ctx is the handler's context, and cancel cancels it.
	ctx    context.Context
	cancel context.CancelCauseFunc
	// wasGivenUp is set when the timeout of a stuck handler has been reported. The goroutine that finishes the execution owns it.
	wasGivenUp bool
	// hasProgress schedules an early heartbeat. It is nil in an Execution that a test
	// built by hand.
	hasProgress func()
	// client is the worker's. Like hasProgress, it may be nil.
	client *Client
	// log is nil unless the worker captures logs.
	log *capturedLog
	// hasJournal is whether there were entries when the attempt began.
	hasJournal bool
	// keyScope is what the keys of durable steps derive from.
	keyScope string
	// isReplay is whether the lease has a receivedOrder.
	isReplay                         bool
	uncountedAttempts, receivedOrder uint32
	receivedAt                       time.Time

	mu sync.Mutex
	// journal is nil until the first durable call, and hasReturned is set when the handler has.
	journal     *journal.Attempt
	hasReturned bool
	// deadline is the earliest time at which the lease can expire. From confirmAfter on, no work begins without a heartbeat.
	deadline, confirmAfter time.Time
	progress               []byte
	// changes counts calls of SetProgress, and reported is how many of them the server
	// has acknowledged.
	changes, reported uint64
	// progressInFlight is non-nil while a heartbeat with progress is in flight, and is
	// closed when that heartbeat ends.
	progressInFlight chan struct{}
	// progressSentAt is when a heartbeat with progress was last sent.
	progressSentAt time.Time
}

// newExecution converts a lease that has arrived now, and was granted no earlier than granted.
func newExecution(l *carillonv1.Lease, granted, now time.Time) *Execution {
	lease := l.GetLeaseLength().AsDuration()
	e := &Execution{
		ID: l.GetExecutionId(), JobID: l.GetJobId(), Tenant: l.GetTenant(), Queue: l.GetQueue(),
		Attempt: l.GetAttempt(), MaxAttempts: l.GetMaxAttempts(), FencingNumber: l.GetFencingNumber(),
		NominalTime: l.GetNominalTime().AsTime(), ReceivedTime: now,
		Payload: l.GetPayload(), ContentType: l.GetContentType(), PayloadRef: l.GetPayloadRef(),
		Headers: l.GetHeaders(), Priority: l.GetPriority(), Kind: l.GetKind(), JobVersion: l.GetJobVersion(),
		Progress: l.GetProgress(), Backoff: l.GetBackoff().AsDuration(),
		id: l.GetExecutionId(), jobID: l.GetJobId(), queue: l.GetQueue(), attempt: l.GetAttempt(),
		token: l.GetLeaseToken(), lease: lease, deadline: granted.Add(lease), hasJournal: l.GetHasJournal(),
		keyScope:          cmp.Or(l.GetKeyScope(), l.GetExecutionId()),
		uncountedAttempts: l.GetUncountedAttempts(), receivedAt: now,
		isReplay: l.ReceivedOrder != nil, receivedOrder: l.GetReceivedOrder(), atMostOnce: l.GetAtMostOnce(),
	}
	if e.AttemptTimeout = l.GetAttemptTimeout().AsDuration(); e.AttemptTimeout > 0 {
		e.timeout = e.AttemptTimeout
		lease = min(lease, e.AttemptTimeout) // until the first heartbeat, the server ends the lease at the timeout
	}
	e.confirmAfter = granted.Add(lease / 2)
	if e.Kind == carillonv1.ExecutionKind_EXECUTION_KIND_STEP {
		e.Step = e.Headers[jobheader.Step]
		e.FailedStep, e.StepError, e.RunStopped = e.Headers[jobheader.FailedStep], e.Headers[jobheader.Error], e.Headers[jobheader.RunStopped]
		if item, err := strconv.ParseUint(e.Headers[jobheader.Item], 10, 32); err == nil {
			e.Item = new(uint32(item))
		}
	}
	e.handlerName = cmp.Or(e.Headers[HandlerHeader], e.Step)
	return e
}

// KindName returns what created the execution: "schedule", "trigger", "backfill" or "step".
func (e *Execution) KindName() string {
	return strings.ToLower(strings.TrimPrefix(e.Kind.String(), "EXECUTION_KIND_"))
}

// Deadline returns when the lease expires unless a heartbeat renews it, by the local
// clock. It is an estimate: a server outage extends leases, and only the server
// decides that a lease is lost. It is never later than the attempt timeout.
func (e *Execution) Deadline() time.Time {
	e.mu.Lock()
	defer e.mu.Unlock()
	if !e.attemptDeadline.IsZero() && e.attemptDeadline.Before(e.deadline) {
		return e.attemptDeadline
	}
	return e.deadline
}

// SetProgress saves a copy of b as a checkpoint, which the next attempt, if there is
// one, finds in [Execution.Progress]. It returns an error if b is longer than
// [MaxProgress].
//
// SetProgress does not block. The value normally reaches the server within about a
// second, in a heartbeat shared by all of the worker's executions. A heartbeat carries
// at most 1 MiB of progress; beyond that, executions take turns.
func (e *Execution) SetProgress(b []byte) error {
	if len(b) > MaxProgress {
		return fmt.Errorf("set progress: %d bytes exceeds the limit of %d", len(b), MaxProgress)
	}
	e.mu.Lock()
	e.progress = append([]byte{}, b...)
	e.changes++
	notify := e.hasProgress != nil && e.progressInFlight == nil // otherwise it is scheduled when that heartbeat ends
	e.mu.Unlock()
	if notify {
		e.hasProgress()
	}
	return nil
}

// heartbeat is one execution's item in a Heartbeat request.
type heartbeat struct {
	item *carillonv1.HeartbeatItem
	// changes is the value of Execution.changes that item's progress reflects, or 0 if
	// item has no progress.
	changes uint64
	// behind is non-nil if new progress was left out because an earlier heartbeat with
	// progress is still in flight. It is closed when that one ends.
	behind <-chan struct{}
	// full means that new progress was left out because the request had no space for
	// it.
	full bool
}

// beat builds the execution's next heartbeat, with at most capacity bytes of progress.
// Only one heartbeat at a time carries progress, so that an older value never
// overwrites a newer one. The caller must call finishHeartbeat afterwards.
func (e *Execution) beat(capacity int) heartbeat {
	e.mu.Lock()
	defer e.mu.Unlock()
	b := heartbeat{item: &carillonv1.HeartbeatItem{ExecutionId: e.id, LeaseToken: e.token, WorkerEnforcesTimeout: e.timeout > 0}}
	switch {
	case e.changes == e.reported:
	case e.progressInFlight != nil:
		b.behind = e.progressInFlight
	case len(e.progress) > capacity:
		b.full = true
	default:
		e.progressInFlight, e.progressSentAt = make(chan struct{}), time.Now()
		b.item.Progress, b.changes = e.progress, e.changes
	}
	return b
}

func (e *Execution) hasUnsentProgress() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.changes != e.reported
}

func (e *Execution) lastProgressSent() time.Time {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.progressSentAt
}

// applyHeartbeat records that the server accepted a heartbeat sent at the given time.
func (e *Execution) applyHeartbeat(sent time.Time, b heartbeat) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.reported = max(e.reported, b.changes)
	e.deadline, e.confirmAfter = sent.Add(e.lease), sent.Add(e.lease/2)
}

// needsConfirmation reports whether half of the lease may have passed. The monotonic clock stops while the machine is suspended, so
// the wall clock is consulted too.
func (e *Execution) needsConfirmation(now time.Time) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return !now.Before(e.confirmAfter) || !now.Round(0).Before(e.confirmAfter)
}

// finishHeartbeat records that a heartbeat has ended, accepted or not, and reports
// whether progress remains to be sent.
func (e *Execution) finishHeartbeat(b heartbeat) (unsent bool) {
	if b.changes == 0 {
		return b.full
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	close(e.progressInFlight)
	e.progressInFlight = nil
	return e.changes > e.reported
}

// errNoReason replaces a nil error passed to NonRetryable, RetryAfter or Release.
var errNoReason = errors.New("the handler gave no reason")

func orNoReason(err error) error {
	if err == nil {
		return errNoReason
	}
	return err
}

// NonRetryable wraps a handler's error to mark the failure as permanent. The execution
// is not retried and becomes a dead letter immediately. The attempt fails even if err
// is nil.
func NonRetryable(err error) error { return &nonRetryable{orNoReason(err)} }

type nonRetryable struct{ error }

func (e *nonRetryable) Unwrap() error { return e.error }

// RetryAfter wraps a handler's error so that the next attempt, if any are left, starts
// after d instead of the retry policy's backoff. The delay is capped at 7 days. The
// attempt fails even if err is nil.
func RetryAfter(err error, d time.Duration) error { return &retryAfter{orNoReason(err), d} }

type retryAfter struct {
	error
	delay time.Duration
}

func (e *retryAfter) Unwrap() error { return e.error }

// retryDelay returns the delay that RetryAfter has given err, or nil.
func retryDelay(err error) *durationpb.Duration {
	if after, ok := errors.AsType[*retryAfter](err); ok {
		return durationpb.New(max(0, min(after.delay, 7*24*time.Hour)))
	}
	return nil
}

// Release wraps a handler's error to return the execution to its queue as if it had
// never been claimed. It is immediately available to any worker, and the attempt is
// not counted. The execution of a job with only one attempt, or with [Job.AtMostOnce],
// becomes a dead letter instead.
//
// A worker that releases executions because it cannot work at the moment should also
// set [WorkerConfig.Gate]; otherwise it claims them again right away.
func Release(err error) error { return &released{orNoReason(err)} }

type released struct{ error }

func (e *released) Unwrap() error { return e.error }

// SnoozeUntil returns an error with which a handler postpones the execution until t. A
// snooze is not a failure, and produces a dead letter only for a [Job.AtMostOnce]. If t
// is in the past, the next attempt starts immediately.
func SnoozeUntil(t time.Time) error { return &snoozed{until: t} }

// SnoozeFor is like [SnoozeUntil], but postpones the execution by d, counted on the
// server's clock from when it receives the report.
func SnoozeFor(d time.Duration) error { return &snoozed{delay: d} }

type snoozed struct {
	// until is the time of the next attempt. If it is zero, delay applies.
	until time.Time
	delay time.Duration
	// awaits, if not empty, replaces both: it names the journal entries of a suspension.
	awaits        []string
	awaitsAll     bool
	receivedOrder uint32
}

func (s *snoozed) Is(target error) bool { return target == journal.ErrSuspended && len(s.awaits) > 0 }

func (s *snoozed) Error() string {
	if len(s.awaits) > 0 {
		return journal.ErrSuspended.Error()
	}
	if s.until.IsZero() {
		return "snoozed for " + s.delay.String()
	}
	return "snoozed until " + s.until.UTC().Format(time.RFC3339Nano)
}

// isFailure reports whether a handler's error fails the attempt. Nil, a snooze, a
// suspension and a release do not.
func isFailure(err error) bool {
	var (
		snooze *snoozed
		back   *released
	)
	return err != nil && !errors.As(err, &snooze) && !errors.As(err, &back) && !errors.Is(err, journal.ErrSuspended)
}

// message converts the snooze to its protobuf message.
func (s *snoozed) message() *carillonv1.Snoozed {
	if len(s.awaits) > 0 {
		return &carillonv1.Snoozed{Awaits: s.awaits, AwaitsAll: s.awaitsAll, ReceivedOrder: &s.receivedOrder}
	}
	// The server rejects times up to 1970. Send those as a zero delay, which means
	// immediately.
	if !s.until.After(time.Unix(0, 0)) {
		return &carillonv1.Snoozed{Delay: durationpb.New(max(0, s.delay))}
	}
	return &carillonv1.Snoozed{Until: timestamppb.New(s.until)}
}
