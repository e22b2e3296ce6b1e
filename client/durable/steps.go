package durable

import (
	"cmp"
	"context"
	"fmt"
	"reflect"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/internal/journal"
	"github.com/carillon-scheduler/carillon/client/internal/values"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// The server's limits for a policy. They are checked here because the server sees a policy only after the function has run.
const (
	maxStepAttempts = 1_000_000
	maxBackoff      = 7 * 24 * time.Hour
	maxStepTimeout  = 30 * 24 * time.Hour
)

// Policy says how often the function of [RunWith] is called, and for how long. Fields left at
// zero take their defaults.
type Policy struct {
	// MaxAttempts is the number of calls that may fail, at most 1,000,000. Default: 3.
	MaxAttempts uint32
	// InitialBackoff is the delay after the first failure, and doubles with each further one up to
	// MaxBackoff. Each is at most 7 days, and a negative value means no delay. Defaults: 1 second,
	// and 1 hour or InitialBackoff if that is longer.
	InitialBackoff, MaxBackoff time.Duration
	// Timeout ends the context of a call, after 1 ms to 30 days. The function must then return,
	// and its result still counts if it succeeds. Default: no limit.
	Timeout time.Duration
}

func (p Policy) message() (*carillonv1.StepPolicy, error) {
	switch {
	case p.MaxAttempts > maxStepAttempts:
		return nil, fmt.Errorf("the policy's MaxAttempts is %d; the limit is %d", p.MaxAttempts, maxStepAttempts)
	case p.InitialBackoff > maxBackoff:
		return nil, fmt.Errorf("the policy's InitialBackoff is %s; the limit is 7 days", p.InitialBackoff)
	case p.MaxBackoff > maxBackoff:
		return nil, fmt.Errorf("the policy's MaxBackoff is %s; the limit is 7 days", p.MaxBackoff)
	case p.Timeout != 0 && (p.Timeout < time.Millisecond || p.Timeout > maxStepTimeout):
		return nil, fmt.Errorf("the policy's Timeout is %s; it must be 1 ms to 30 days", p.Timeout)
	}
	return &carillonv1.StepPolicy{
		MaxAttempts:    p.MaxAttempts,
		InitialBackoff: optionalDuration(p.InitialBackoff),
		MaxBackoff:     optionalDuration(p.MaxBackoff),
		Timeout:        optionalDuration(p.Timeout),
	}, nil
}

// optionalDuration returns nil for 0, and a duration of 0 for a negative value.
func optionalDuration(d time.Duration) *durationpb.Duration {
	if d == 0 {
		return nil
	}
	return durationpb.New(max(0, d))
}

// StepError reports that the function of [RunWith] has failed and will not be called again. It is
// built from the journal, so it does not wrap the function's error.
//
// A handler that returns it is not retried. If the handler made no further durable call, a requeue
// of the dead letter calls the function again.
type StepError struct {
	// Name is the step's. Message and Type describe the function's last error. Type is the Go type
	// of the first error in its chain that is more than a wrapper, such as "*net.OpError".
	Name, Message, Type string
	// Attempts is the number of calls that failed.
	Attempts uint32
	// TimedOut is whether the last one exceeded [Policy.Timeout].
	TimedOut bool
}

func (e *StepError) Error() string {
	verb := "failed"
	if e.TimedOut {
		verb = "timed out"
	}
	return fmt.Sprintf("step %q %s in attempt %d: %s", e.Name, verb, e.Attempts, e.Message)
}

// Unwrap marks the error as [client.NonRetryable].
func (e *StepError) Unwrap() error {
	return client.NonRetryable(&journal.RecordedError{Message: e.Message, Step: e.Name})
}

// Run calls f unless the journal has its result, and returns the decoded stored result. If f
// fails, Run returns a copy of its error for [errors.Is] and [errors.As], and the name may be tried
// again. If the handler returns that error, the job is retried, and f is called again. If the handler
// goes on, the failure is recorded, and every replay gets the same copy. A step whose context the
// handler cancels fails in the same way, even if it has a policy.
//
// A crash before the result is stored repeats f; see [Key]. The function must use the context
// that it is given, and cannot make durable calls.
func Run[T any](ctx context.Context, name string, f func(context.Context) (T, error)) (result T, err error) {
	return run(ctx, name, func() (*carillonv1.StepPolicy, error) { return nil, nil }, f)
}

// RunWith is like [Run], but retries f under a policy of its own, without using the job's attempts.
// When the policy's attempts are used up, or f returns a [client.NonRetryable] error, the failure
// is recorded, and RunWith returns the same [*StepError] in every replay. A panic counts as an
// error, and [client.RetryAfter] replaces the backoff.
//
// A long backoff suspends the execution, so test for a StepError before you compensate.
func RunWith[T any](ctx context.Context, name string, policy Policy, f func(context.Context) (T, error)) (result T, err error) {
	return run(ctx, name, policy.message, f)
}

func run[T any](
	ctx context.Context, name string, policy func() (*carillonv1.StepPolicy, error), f func(context.Context) (T, error),
) (result T, err error) {
	call, err := journal.BeginEntry(ctx, name, carillonv1.JournalKind_JOURNAL_KIND_RUN)
	if err != nil {
		return result, err
	}
	defer call.End()
	var value T
	entry, err := call.Run(journal.Step{
		Policy: policy,
		Call: func(ctx context.Context) (err error) {
			value, err = f(ctx)
			return err
		},
		Encode: func() ([]byte, error) { return encode(value) },
	})
	if err != nil {
		return result, err
	}
	if entry.GetState() == carillonv1.JournalState_JOURNAL_STATE_FAILED {
		return result, &StepError{
			Name: name, Message: entry.GetError(), Type: entry.GetErrorType(), Attempts: entry.GetFailures(), TimedOut: entry.GetTimedOut(),
		}
	}
	return decode[T](call, entry, "")
}

// encode returns what to store for a step's result, unless the handler would get back another value.
func encode[T any](value T) ([]byte, error) {
	encoded, err := values.Encode(value, "")
	if err = cmp.Or(err, values.Check(value)); err != nil {
		return nil, fmt.Errorf("encode the result: %w", err)
	}
	if reflect.TypeFor[T]().Kind() == reflect.Interface {
		stored, _, _ := values.Decode[T](encoded, "")
		if reflect.TypeOf(stored) != reflect.TypeOf(value) {
			return nil, fmt.Errorf("the result is a %T, but would be read back as a %T; declare its type instead of any", value, stored)
		}
	}
	if len(encoded) > client.MaxResult {
		return nil, fmt.Errorf("the result has %d bytes; the limit is %d", len(encoded), client.MaxResult)
	}
	return encoded, nil
}

// Key returns an idempotency key for the function of [Run] or [RunWith] that was given ctx, or ""
// outside one. It depends only on the execution and the step's name. Once in package sqljobs uses
// it automatically.
func Key(ctx context.Context) string {
	if call := journal.Running(ctx); call != nil {
		return call.Key()
	}
	return ""
}
