package client

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/client/internal/values"
	"github.com/carillon-scheduler/carillon/internal/text/statename"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// Kind declares a kind of job whose argument has the type A and whose result has the
// type R. Producers and workers share the declaration:
//
//	var Resize = client.Kind[Photo, Thumbnail]{Name: "resize", Queue: "images"}
//
// Both values are encoded as [Handle] describes, normally as JSON, so the job can also
// be created or run in another language. Use struct{} for no argument or no result.
type Kind[A, R any] struct {
	// Name is the value of the job's [HandlerHeader]. It is required.
	Name string
	// Queue is the queue of jobs that name none. If it is empty too, that is "default".
	Queue string
}

// Job returns a job of this kind, for [Client.Create], [Job.Request] or an outbox.
//
// It takes everything but the payload and the content type from options. A unique or
// debounce key gets the prefix "NAME:", so that kinds which share a queue cannot
// displace each other's jobs. A sequence key gets none, so that one sequence can have
// several kinds. With Steps, the job gets no [HandlerHeader], because they are routed by
// their names. Errors match [ErrInvalid]. An argument that JSON would change is refused,
// such as a struct or an integer above 2^53 in a field of type any.
func (k Kind[A, R]) Job(arg A, options Job) (Job, error) {
	switch {
	case k.Name == "":
		return Job{}, fmt.Errorf("%w: the kind has no name", ErrInvalid)
	case len(options.Payload) > 0 || options.PayloadRef != "" || options.ContentType != "":
		return Job{}, fmt.Errorf("%w: a job of kind %q gets its payload and content type from its argument", ErrInvalid, k.Name)
	}
	job := options
	var err error
	if job.Payload, job.ContentType, err = encodeArgument(arg); err != nil {
		return Job{}, fmt.Errorf("%w: encode the argument of %q: %w", ErrInvalid, k.Name, err)
	}
	job.Queue = cmp.Or(job.Queue, k.Queue)
	job.Headers = map[string]string{}
	maps.Copy(job.Headers, options.Headers)
	if len(job.Steps) == 0 { // steps would inherit the header
		job.Headers[HandlerHeader] = k.Name
	}
	for _, key := range []*string{&job.UniqueKey, &job.DebounceKey} {
		if *key != "" {
			*key = k.Name + ":" + *key
		}
	}
	return job, nil
}

// encodeArgument is the inverse of values.Decode.
func encodeArgument[A any](arg A) (payload []byte, contentType string, err error) {
	if raw, ok := any(&arg).(*[]byte); ok {
		return *raw, "application/octet-stream", nil
	}
	if err := values.Check(arg); err != nil {
		return nil, "", err
	}
	var value any = arg
	if message, ok := value.(proto.Message); ok {
		text, err := protojson.Marshal(message)
		if err != nil {
			return nil, "", err
		}
		// The white space of protojson differs between builds, which would make a repeated
		// create a conflict. json.Marshal removes it.
		value = json.RawMessage(text)
	}
	payload, err = json.Marshal(value)
	return payload, "application/json", err
}

// Create creates the job that [Kind.Job] returns.
func (k Kind[A, R]) Create(ctx context.Context, c *Client, arg A, options Job) (Receipt, error) {
	job, err := k.Job(arg, options)
	if err != nil {
		return Receipt{}, err
	}
	return c.Create(ctx, job)
}

// Register adds f to the handlers that will be passed to [Mux]. It panics if the kind
// has no name or already has a handler there. A result that JSON would change is read as
// [ErrResultUnavailable].
func (k Kind[A, R]) Register(handlers map[string]Handler, f func(ctx context.Context, e *Execution, arg A) (R, error)) {
	if k.Name == "" || handlers[k.Name] != nil {
		panic(fmt.Sprintf("client: the name %q of a kind is empty or already registered", k.Name))
	}
	handlers[k.Name] = handle(f, values.Check[R])
}

// Wait waits until a one-shot job has ended, as [Client.WaitJob] does, and returns its
// result. If a newer job with the same debounce key replaces it, Wait returns the result
// of that one.
//
// The error is a [*JobError] if the job did not succeed, and otherwise one of
// [ResultOf].
func (k Kind[A, R]) Wait(ctx context.Context, c *Client, receipt Receipt) (result R, err error) {
	e, err := c.WaitJob(ctx, &carillonv1.WaitJobRequest{Id: receipt.ID, Tenant: receipt.Tenant, Incarnation: receipt.Incarnation})
	if err != nil {
		return result, err
	}
	return k.Result(e)
}

// CreateAndWait is [Kind.Create] followed by [Kind.Wait], in one request if the job is
// quick; see [Client.CreateAndWait]. If the job was created, the receipt has its id even
// with an error, so that Wait can continue.
func (k Kind[A, R]) CreateAndWait(ctx context.Context, c *Client, arg A, options Job) (result R, receipt Receipt, err error) {
	job, err := k.Job(arg, options)
	if err != nil {
		return result, receipt, err
	}
	created, e, err := c.CreateAndWait(ctx, job.Request())
	if created != nil {
		receipt = newReceipt(created)
	}
	if err == nil {
		result, err = k.Result(e)
	}
	return result, receipt, err
}

// Result decodes the result of an execution that has ended, such as one from
// [Client.WaitExecution]. An empty result is R's zero value. The errors are those of
// [Kind.Wait].
func (k Kind[A, R]) Result(e *carillonv1.Execution) (result R, err error) {
	switch {
	case !hasEnded(e):
		return result, ErrNotFinished
	case e.GetState() != carillonv1.ExecutionState_EXECUTION_STATE_SUCCEEDED:
		return result, &JobError{Execution: e}
	case reflect.TypeFor[R]() == reflect.TypeFor[struct{}]():
		return result, nil
	}
	encoded, err := ResultOf(e)
	if err != nil || len(encoded) == 0 {
		return result, err
	}
	result, _, err = values.Decode[R](encoded, "")
	if err = cmp.Or(err, values.Rounding[R](encoded)); err != nil {
		return result, fmt.Errorf("decode the result of execution %s as %s: %w", e.GetId(), reflect.TypeFor[R](), err)
	}
	return result, nil
}

// JobError reports that a job ended without succeeding.
type JobError struct {
	// Execution has the final state and the last attempt's error.
	Execution *carillonv1.Execution
}

func (e *JobError) Error() string {
	text := fmt.Sprintf("job %q ended as %s", e.Execution.GetJobId(), statename.Of(e.Execution.GetState()))
	if cause := e.Execution.GetError(); cause != "" {
		text += ": " + cause
	}
	return text
}
