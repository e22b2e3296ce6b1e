// Package durable lets a handler keep the results of its steps, sleep, wait for signals
// and run child jobs, across retries, crashes and deployments.
//
//	payment, err := durable.Run(ctx, "charge", charge)
//	if err != nil {
//		return nil, err
//	}
//	if err := durable.Sleep(ctx, "settle", 7*24*time.Hour); err != nil {
//		return nil, err
//	}
//
// Every attempt runs the handler from the top. A call whose name is in the execution's
// journal ignores its other arguments and returns the stored outcome, and code outside such calls
// runs again. A deployment may add, move or remove steps. An attempt may use each name once.
// Values are encoded as [client.Handle] describes, normally as JSON, and have at most 256 KiB.
//
// A call that must wait first blocks for up to [client.WorkerConfig.Linger], and then returns
// [ErrSuspended].
//
// # Errors
//
// A [StepError], a [ChildError] and [ErrCancelled] are recorded, so every replay returns them
// too, and the handler may compensate for them. So is the error of a function of [Run], as soon as
// the handler goes on after it. A step that follows a failure waits for the steps that are in progress.
//
// Any other error, such as [ErrSuspended], decides how the attempt ends even if the handler
// ignores it, and all later calls return it too. Misuse or an exceeded limit makes the execution
// a dead letter.
//
// # Concurrency
//
// All functions need a context that derives from a handler's, and are safe for concurrent
// use. The branches of [Parallel] and [Race] receive outcomes one at a time, and in the same
// order in every replay. The execution is suspended only when no branch can continue.
//
// Plain goroutines, such as those of an errgroup, are ordered too, but only as far as they can be
// observed: the next outcome is held back until the process is idle, for at most 100 ms, and for
// one second in total per attempt. Use Race instead of a select statement if the winner matters.
// Once one plain goroutine is suspended, the others cannot begin a call until the execution
// resumes. Cancelling the context of a plain goroutine ends its wait.
//
// If the handler returns while calls are pending, their waits are abandoned, and the attempt ends
// when the running functions have been recorded. A function's unrecorded error takes precedence over
// a suspension if the handler returns it.
package durable

import (
	"context"
	"encoding/json"
	"fmt"
	"reflect"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/client/internal/journal"
	"github.com/carillon-scheduler/carillon/client/internal/values"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// ErrSuspended means that the execution must wait, which it does without a worker, lease or
// permit. The handler should return, and is called again when the wait is over. This is not a
// failure; middleware can recognize it with [errors.Is].
var ErrSuspended = journal.ErrSuspended

// ErrCancelled means that the execution was cancelled, and that its job has a
// [client.Job.CleanupTimeout]. The functions that are running finish first. Then every call that
// is waiting, or that would begin new work, returns an error that matches it. This happens once,
// and at the same calls in every replay. Later calls work as usual, also under the same names, so
// the handler can undo its work. The execution ends as cancelled whatever the handler returns.
//
// Once the handler has received the failure of a step or a child, its further steps may be
// compensations, so they never return it.
var ErrCancelled = journal.ErrCancelled

// Sleep returns [ErrSuspended] until d has passed on the server's clock, counted from the first
// call with this name.
func Sleep(ctx context.Context, name string, d time.Duration) error {
	return sleep(ctx, name, &carillonv1.JournalSleep{Duration: durationpb.New(max(0, d))})
}

// SleepUntil is like [Sleep], but ends at the time given to the first call with this name.
func SleepUntil(ctx context.Context, name string, t time.Time) error {
	if t.Unix() <= 0 { // the server rejects such times
		return Sleep(ctx, name, 0)
	}
	return sleep(ctx, name, &carillonv1.JournalSleep{Until: timestamppb.New(t)})
}

func sleep(ctx context.Context, name string, s *carillonv1.JournalSleep) error {
	call, err := journal.BeginEntry(ctx, name, carillonv1.JournalKind_JOURNAL_KIND_SLEEP)
	if err != nil {
		return err
	}
	defer call.End()
	_, err = call.Await(&carillonv1.RecordJournalItem{Entry: &carillonv1.RecordJournalItem_Sleep{Sleep: s}})
	return err
}

// Wait returns the payload of a signal from [client.Client.SignalJob], or [ErrSuspended] until
// it arrives. A signal without a payload is true if T can hold a bool, and otherwise T's zero
// value. The type struct{} ignores the payload. The signal's name is also the step's, so use
// [WaitAny] to wait for the same signal more than once.
//
// If the timeout passes first, ok is false. A timeout of 0 means no limit, and a negative one
// accepts only a signal that has already arrived.
func Wait[T any](ctx context.Context, signal string, timeout time.Duration) (payload T, ok bool, err error) {
	received, payload, err := WaitAny[T](ctx, signal, timeout, signal)
	return payload, received != "" && err == nil, err
}

// WaitAny is like [Wait] for the first of 1 to 100 signals. It returns that signal's name, or ""
// at the timeout. If the payloads have different types, use json.RawMessage as T.
func WaitAny[T any](ctx context.Context, name string, timeout time.Duration, signals ...string) (signal string, payload T, err error) {
	call, err := journal.BeginEntry(ctx, name, carillonv1.JournalKind_JOURNAL_KIND_WAIT)
	if err != nil {
		return "", payload, err
	}
	defer call.End()
	entry, err := call.Await(waitItem(&carillonv1.JournalWait{Signals: signals}, timeout))
	if err != nil {
		return "", payload, err
	}
	if signal = entry.GetReceivedSignal(); signal != "" && len(entry.GetResult()) == 0 {
		return signal, absentPayload[T](), nil
	}
	payload, err = decode[T](call, entry, "")
	return signal, payload, err
}

// absentPayload returns true, as all SDKs do, or the zero value if T cannot represent it.
func absentPayload[T any]() T {
	var payload, zero T
	if json.Unmarshal([]byte("true"), &payload) != nil {
		return zero
	}
	return payload
}

func waitItem(wait *carillonv1.JournalWait, timeout time.Duration) *carillonv1.RecordJournalItem {
	wait.Timeout = optionalDuration(timeout)
	return &carillonv1.RecordJournalItem{Entry: &carillonv1.RecordJournalItem_Wait{Wait: wait}}
}

// decode returns an entry's value. A failure is retryable, because another version of the handler may have the right type.
func decode[T any](call *journal.Call, entry *carillonv1.JournalEntry, contentType string) (value T, err error) {
	if len(entry.GetResult()) == 0 || ignoresValue[T]() {
		return value, nil
	}
	value, _, err = values.Decode[T](entry.GetResult(), contentType)
	// A signal or a child's result may come from another language. A replay gets what it got before, even if that was rounded.
	isForeign := entry.GetKind() != carillonv1.JournalKind_JOURNAL_KIND_RUN
	if rounding := values.Rounding[T](entry.GetResult()); rounding != nil && isForeign && !call.WasRead(entry) {
		err = rounding
	}
	if err != nil {
		return value, call.Fail(fmt.Errorf("decode the stored value of %q as %s: %w", entry.GetName(), reflect.TypeFor[T](), err))
	}
	return value, nil
}

func ignoresValue[T any]() bool { return reflect.TypeFor[T]() == reflect.TypeFor[struct{}]() }
