package client

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"reflect"

	"github.com/carillon-scheduler/carillon/client/internal/values"
	"github.com/carillon-scheduler/carillon/internal/api/jobheader"
	"github.com/carillon-scheduler/carillon/internal/base/truncate"
)

// Handle adapts a function with a typed payload and result to a [Handler]. Both types
// are inferred from the function:
//
//	client.Handle(func(ctx context.Context, e *client.Execution, m Mail) (Receipt, error) {
//		return send(ctx, m)
//	})
//
// The encoding depends on the type:
//
//   - []byte is passed through unchanged.
//   - A pointer to a generated protobuf message uses protobuf JSON, or the binary
//     format if the job's content type is application/protobuf or
//     application/x-protobuf. The result uses the same format as the payload.
//   - struct{} as the result type means no result. As the payload type, it allows an
//     empty payload.
//   - Any other type uses encoding/json.
//
// A payload that cannot be decoded is a [NonRetryable] error, because another attempt
// would fail in the same way. So is one with an integer that a field of type any would round.
// If the result cannot be encoded, the job still succeeds, and reading it gives
// [ErrResultUnavailable]. If f is nil, Handle returns a nil Handler, which [Worker.Validate] rejects.
//
// A job with a field that the payload's type lacks waits for [WorkerConfig.WaitForUpgrade], and
// then becomes a dead letter. Workflow steps are exempt. To read only a part of a payload, such as
// an event of another system, take it as []byte and decode it in f.
func Handle[T, R any](f func(ctx context.Context, e *Execution, payload T) (R, error)) Handler {
	return handle(f, func(R) error { return nil }) // the result's reader may decode it as any type
}

// handle is Handle with a check of the result.
func handle[T, R any](f func(ctx context.Context, e *Execution, payload T) (R, error), check func(R) error) Handler {
	if f == nil {
		return nil
	}
	return func(ctx context.Context, e *Execution) ([]byte, error) {
		payload, unknown, err := values.Decode[T](e.Payload, e.ContentType)
		if unknown != nil && e.Step == "" { // a step often needs only a part of its workflow's payload
			err = notHandled(unknown)
		}
		if err = cmp.Or(err, values.Rounding[T](e.Payload)); err != nil {
			return nil, NonRetryable(fmt.Errorf("decode payload as %s: %w", reflect.TypeFor[T](), err))
		}
		result, err := f(ctx, e, payload)
		if err != nil {
			return nil, err
		}
		encoded, err := values.Encode(result, e.ContentType)
		if err = cmp.Or(err, check(result)); err != nil {
			Logger(ctx).Warn("the job succeeded, but its result is unavailable", "error", err)
			return truncate.Unavailable(fmt.Sprintf("encode result of %s: %v", reflect.TypeFor[R](), err)), nil
		}
		return encoded, nil
	}
}

// HandlerHeader is "handler", the name of the job header that [Mux] uses to choose a handler.
const HandlerHeader = jobheader.Handler

// Mux returns a handler for a queue that carries several kinds of job. It calls the
// handler named by the job's [HandlerHeader] header, or the one registered under "" if
// the job has no such header.
//
// A workflow step without that header goes to the handler registered under the step's
// name or, if there is none, under "". Steps inherit their job's headers.
//
// A job with an unknown name waits for [WorkerConfig.WaitForUpgrade], so that it survives
// a rolling deployment, and then fails under its retry policy. The map must not be
// modified after the call.
func Mux(handlers map[string]Handler) Handler {
	return func(ctx context.Context, e *Execution) ([]byte, error) {
		name := e.Headers[HandlerHeader]
		h := handlers[name]
		if name == "" && e.Step != "" {
			if ofStep := handlers[e.Step]; ofStep != nil {
				h = ofStep
			} else if h == nil {
				return nil, notHandled(fmt.Errorf("no handler is named %q (the name of the workflow step)", e.Step))
			}
		}
		if h == nil {
			err := fmt.Errorf("no handler is named %q (the job's header %q)", name, HandlerHeader)
			if name != "" {
				err = notHandled(err)
			}
			return nil, err
		}
		return h(ctx, e)
	}
}

// Checkpoint is a typed wrapper around [Execution.SetProgress] that stores values as
// JSON. It returns the last value saved by an earlier attempt, or the zero value if
// there is none, and a function that saves a new one. If the saved progress cannot be
// decoded as a T, the error is [NonRetryable].
func Checkpoint[T any](e *Execution) (last T, save func(T) error, err error) {
	save = func(next T) error {
		encoded, err := json.Marshal(next)
		if err = cmp.Or(err, values.Check(next)); err != nil {
			return fmt.Errorf("encode progress of %s: %w", reflect.TypeFor[T](), err)
		}
		return e.SetProgress(encoded)
	}
	if len(e.Progress) == 0 {
		return last, save, nil
	}
	if err := json.Unmarshal(e.Progress, &last); err != nil {
		return last, save, NonRetryable(fmt.Errorf("decode progress as %s: %w", reflect.TypeFor[T](), err))
	}
	return last, save, nil
}
