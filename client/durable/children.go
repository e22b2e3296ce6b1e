package durable

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/internal/jobtrace"
	"github.com/carillon-scheduler/carillon/client/internal/journal"
	"github.com/carillon-scheduler/carillon/internal/base/truncate"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// Child is a job that a handler has started, whose result has the type R.
type Child[R any] struct {
	// Name is the child's name in the journal, and JobID the id of its job.
	Name, JobID string

	contentType string
}

// Outcome is how a child ended.
type Outcome[R any] struct {
	Result R
	// Err is a [*ChildError], or nil if the child succeeded.
	Err error
}

// ChildError reports that a child ended without succeeding. A handler that returns it is not
// retried, because every attempt would get the same outcome.
type ChildError struct {
	// Name and JobID are those of the [Child], and Message is its last error.
	Name, JobID, Message string
	// Cancelled is false if the child became a dead letter, expired or was skipped.
	Cancelled bool
}

func (e *ChildError) Error() string {
	text := fmt.Sprintf("child %q failed", e.Name)
	if e.Cancelled {
		text = fmt.Sprintf("child %q was cancelled", e.Name)
	}
	if e.Message != "" {
		text += ": " + e.Message
	}
	return text
}

// Unwrap marks the error as [client.NonRetryable].
func (e *ChildError) Unwrap() error {
	return client.NonRetryable(&journal.RecordedError{Message: e.Message})
}

// Start is [StartJob] for the job that [client.Kind.Job] returns.
func Start[A, R any](ctx context.Context, name string, kind client.Kind[A, R], arg A, options client.Job) (Child[R], error) {
	return start[R](ctx, name, "", func() (client.Job, error) { return kind.Job(arg, options) })
}

// StartJob creates a child job unless the journal has it, and does not wait for it. The child
// keeps running if its parent succeeds, unless it has lost a race. It is cancelled with its parent.
//
// The job may be a workflow. It must be a one-shot job in the parent's tenant, without an id,
// CreateBefore, or an idempotency, unique, debounce or sequence key. The worker needs a producer's
// grant for it. Use []byte as R for the unchanged result, or struct{} to ignore it.
func StartJob[R any](ctx context.Context, name string, job client.Job) (Child[R], error) {
	return start[R](ctx, name, job.ContentType, func() (client.Job, error) { return job, nil })
}

func start[R any](ctx context.Context, name, contentType string, build func() (client.Job, error)) (child Child[R], err error) {
	call, err := journal.BeginEntry(ctx, name, carillonv1.JournalKind_JOURNAL_KIND_CHILD)
	if err != nil {
		return child, err
	}
	defer call.End()
	entry, err := call.Start(func() (*carillonv1.RecordJournalItem, error) {
		job, err := build()
		if err != nil {
			return nil, err
		}
		if job.IdempotencyKey != "" || !job.CreateBefore.IsZero() {
			return nil, errors.New("a child is identified by its name, so it cannot have IdempotencyKey or CreateBefore")
		}
		child := &carillonv1.RecordJournalItem_Child{Child: jobtrace.With(ctx, job.Spec())}
		return &carillonv1.RecordJournalItem{Entry: child, WithKeyScope: true}, nil
	})
	if err != nil {
		return child, err
	}
	return Child[R]{Name: entry.GetName(), JobID: entry.GetChildJobId(), contentType: contentType}, nil
}

// Result returns the child's result or a [*ChildError], or [ErrSuspended] until it has ended.
func (c Child[R]) Result(ctx context.Context) (result R, err error) {
	outcomes, err := Gather(ctx, c)
	if err != nil {
		return result, err
	}
	return outcomes[0].Result, outcomes[0].Err
}

// Gather returns the outcome of each child in order, or [ErrSuspended] until all have ended. A
// child's failure is in its outcome, and is not an error of Gather.
func Gather[R any](ctx context.Context, children ...Child[R]) ([]Outcome[R], error) {
	call, err := journal.Begin(ctx)
	if err != nil {
		return nil, err
	}
	defer call.End()
	entries, err := call.AwaitChildren(namesOf(children))
	if err != nil {
		return nil, err
	}
	outcomes := make([]Outcome[R], len(children))
	for i, child := range children {
		if outcomes[i], err = child.outcome(call, entries[i]); err != nil {
			return nil, err
		}
	}
	return outcomes, nil
}

func (c Child[R]) outcome(call *journal.Call, entry *carillonv1.JournalEntry) (o Outcome[R], err error) {
	reason, isUnavailable := truncate.WhyUnavailable(entry.GetResult())
	switch state := entry.GetState(); {
	case state != carillonv1.JournalState_JOURNAL_STATE_DONE && state != carillonv1.JournalState_JOURNAL_STATE_TOO_LARGE:
		o.Err = &ChildError{Name: c.Name, JobID: c.JobID, Message: entry.GetError(), Cancelled: state == carillonv1.JournalState_JOURNAL_STATE_CANCELLED}
	case ignoresValue[R]():
	case state == carillonv1.JournalState_JOURNAL_STATE_TOO_LARGE:
		err = call.FailPermanently(fmt.Errorf("child %q: %s", c.Name, entry.GetError()))
	case truncate.IsMarked(entry.GetResult()):
		err = call.FailPermanently(fmt.Errorf("child %q: %w, because it exceeded %d bytes or a proxy's limit", c.Name, client.ErrResultTruncated, client.MaxResult))
	case isUnavailable:
		err = call.FailPermanently(fmt.Errorf("child %q: %w: %s", c.Name, client.ErrResultUnavailable, reason))
	default:
		o.Result, err = decode[R](call, entry, c.contentType)
	}
	return o, err
}

// First returns the first of 1 to 100 children to end, with or without success, or [ErrSuspended]
// until one does. The others run until the parent ends. The timeout and ok are as for [Wait].
func First[R any](ctx context.Context, name string, timeout time.Duration, children ...Child[R]) (first Child[R], ok bool, err error) {
	call, err := journal.BeginEntry(ctx, name, carillonv1.JournalKind_JOURNAL_KIND_WAIT)
	if err != nil {
		return first, false, err
	}
	defer call.End()
	names := namesOf(children)
	entry, err := call.Await(waitItem(&carillonv1.JournalWait{Children: names}, timeout))
	if err != nil || entry.GetState() == carillonv1.JournalState_JOURNAL_STATE_TIMED_OUT {
		return first, false, err
	}
	i := slices.Index(names, entry.GetFinishedChild())
	if i < 0 {
		return first, false, call.Fail(fmt.Errorf("the recorded child %q is not among the given ones", entry.GetFinishedChild()))
	}
	return children[i], true, nil
}

func namesOf[R any](children []Child[R]) []string {
	names := make([]string, len(children))
	for i, child := range children {
		names[i] = child.Name
	}
	return names
}
