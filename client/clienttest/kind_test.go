package clienttest_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/clienttest"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

type operands struct {
	A int `json:"a"`
	B int `json:"b"`
}

var (
	add    = client.Kind[operands, int]{Name: "add", Queue: "sums"}
	divide = client.Kind[operands, int]{Name: "divide", Queue: "sums"}
)

func startCalculator(srv *clienttest.Server) {
	handlers := map[string]client.Handler{}
	add.Register(handlers, func(_ context.Context, _ *client.Execution, o operands) (int, error) { return o.A + o.B, nil })
	divide.Register(handlers, func(_ context.Context, _ *client.Execution, o operands) (int, error) {
		if o.B == 0 {
			return 0, client.NonRetryable(errors.New("division by zero"))
		}
		return o.A / o.B, nil
	})
	srv.Work(client.WorkerConfig{Queues: []string{"sums"}}, client.Mux(handlers))
}

func createKind[A, R any](t *testing.T, srv *clienttest.Server, k client.Kind[A, R], arg A, options client.Job) client.Receipt {
	t.Helper()
	receipt, err := k.Create(t.Context(), srv.Client(), arg, options)
	if err != nil {
		t.Fatal(err)
	}
	return receipt
}

func TestKindsShareAQueueButNotTheirKeys(t *testing.T) {
	srv := clienttest.Start(t)
	options := client.Job{Tenant: "acme", UniqueKey: "42", Headers: map[string]string{"user": "ada"}}
	sum, quotient := createKind(t, srv, add, operands{6, 3}, options), createKind(t, srv, divide, operands{6, 3}, options)
	if again := createKind(t, srv, add, operands{1, 1}, options); again.ID != sum.ID || quotient.ID == sum.ID || len(options.Headers) != 1 {
		t.Errorf("the jobs are %s, %s and %s, and the caller's headers %v", sum.ID, quotient.ID, again.ID, options.Headers)
	}
	job, err := srv.Client().GetJob(t.Context(), &carillonv1.GetJobRequest{Id: sum.ID, Tenant: "acme"})
	if err != nil || string(job.Payload) != `{"a":6,"b":3}` || job.ContentType != "application/json" || job.UniqueKey != "add:42" ||
		job.Headers["handler"] != "add" || job.Headers["user"] != "ada" {
		t.Errorf("the stored job is %v, %v", job, err)
	}
	startCalculator(srv)
	srv.Advance(time.Second)
	if got, err := add.Wait(t.Context(), srv.Client(), sum); got != 9 || err != nil {
		t.Errorf("the sum is %d, %v", got, err)
	}
	if got, err := divide.Wait(t.Context(), srv.Client(), quotient); got != 2 || err != nil {
		t.Errorf("the quotient is %d, %v", got, err)
	}
}

func TestWaitReportsAJobOfABatchThatFailed(t *testing.T) {
	srv := clienttest.Start(t)
	job, err := divide.Job(operands{1, 0}, client.Job{ID: "bad"})
	if err != nil {
		t.Fatal(err)
	}
	results, err := srv.Client().BatchCreateJobs(t.Context(), &carillonv1.BatchCreateJobsRequest{Items: []*carillonv1.CreateJobRequest{job.Request()}})
	if err != nil {
		t.Fatal(err)
	}
	startCalculator(srv)
	srv.Advance(time.Second)
	_, err = divide.Wait(t.Context(), srv.Client(), results[0].Receipt)
	failed, ok := errors.AsType[*client.JobError](err)
	if !ok || failed.Execution.State != carillonv1.ExecutionState_EXECUTION_STATE_DEAD || !strings.Contains(err.Error(), "division by zero") {
		t.Errorf("the wait returned %v", err)
	}
}

func TestWaitFollowsADebounceButNotAReusedID(t *testing.T) {
	srv := clienttest.Start(t)
	debounced := createKind(t, srv, add, operands{1, 1}, client.Job{DebounceKey: "k"})
	removed := createKind(t, srv, add, operands{1, 1}, client.Job{ID: "reused"})
	srv.Advance(time.Second) // a job that is due is replaced by one with another id
	if newer := createKind(t, srv, add, operands{2, 2}, client.Job{DebounceKey: "k"}); newer.ID == debounced.ID {
		t.Fatal("the job was replaced in place")
	}
	if _, err := srv.Client().DeleteJob(t.Context(), &carillonv1.DeleteJobRequest{Id: "reused"}); err != nil {
		t.Fatal(err)
	}
	createKind(t, srv, add, operands{3, 3}, client.Job{ID: "reused"})
	startCalculator(srv)
	srv.Advance(time.Second)
	if got, err := add.Wait(t.Context(), srv.Client(), debounced); got != 4 || err != nil {
		t.Errorf("the debounced job's result is %d, %v", got, err)
	}
	if got, err := add.Wait(t.Context(), srv.Client(), removed); !errors.Is(err, client.ErrNotFound) {
		t.Errorf("the removed job's result is %d, %v", got, err)
	}
}

// echo runs a job whose handler returns its argument, after passing it to change if that is not nil.
func echo[T any](t *testing.T, srv *clienttest.Server, arg T, change func(T) T) (T, error) {
	t.Helper()
	kind, handlers := client.Kind[T, T]{Name: "echo"}, map[string]client.Handler{}
	kind.Register(handlers, func(_ context.Context, _ *client.Execution, arg T) (T, error) {
		if change != nil {
			arg = change(arg)
		}
		return arg, nil
	})
	defer srv.Work(client.WorkerConfig{Queues: []string{"default"}}, client.Mux(handlers))()
	receipt := createKind(t, srv, kind, arg, client.Job{})
	srv.Advance(time.Second)
	return kind.Wait(t.Context(), srv.Client(), receipt)
}

func TestAKindCarriesEveryTypeThatHandleDoes(t *testing.T) {
	srv := clienttest.Start(t)
	if got, err := echo(t, srv, []byte{0, 255}, nil); string(got) != "\x00\xff" || err != nil {
		t.Errorf("bytes became %q, %v", got, err)
	}
	message := &carillonv1.RetryPolicy{MaxAttempts: 3, MaxLost: 2}
	if got, err := echo(t, srv, message, nil); !proto.Equal(got, message) || err != nil {
		t.Errorf("a message became %v, %v", got, err)
	}
	if _, err := echo(t, srv, struct{}{}, nil); err != nil {
		t.Errorf("no argument and no result: %v", err)
	}
	if _, err := echo(t, srv, "x", func(s string) string { return strings.Repeat(s, client.MaxResult) }); !errors.Is(err, client.ErrResultTruncated) {
		t.Errorf("an oversized result: %v", err)
	}
}

func TestAValueThatJSONWouldChangeIsRefusedWithItsFix(t *testing.T) {
	const fix = "declare its type instead of any"
	srv := clienttest.Start(t)
	kind := client.Kind[map[string]any, map[string]any]{Name: "echo"}
	if _, err := kind.Job(map[string]any{"id": int64(1<<53 + 1)}, client.Job{}); !errors.Is(err, client.ErrInvalid) {
		t.Errorf("an argument: %v", err)
	}
	_, err := echo(t, srv, map[string]any{}, func(map[string]any) map[string]any { return map[string]any{"at": time.Now()} })
	if !errors.Is(err, client.ErrResultUnavailable) || !strings.Contains(err.Error(), fix) {
		t.Errorf("a result: %v", err)
	}
	foreign := []byte(`{"id": 9007199254740993}`)
	handler := client.Handle(func(context.Context, *client.Execution, map[string]any) (int, error) { return 0, nil })
	_, payloadErr := handler(t.Context(), &client.Execution{Payload: foreign})
	_, resultErr := kind.Result(&carillonv1.Execution{State: carillonv1.ExecutionState_EXECUTION_STATE_SUCCEEDED, Result: foreign})
	for _, err := range []error{payloadErr, resultErr} {
		if err == nil || !strings.Contains(err.Error(), fix) {
			t.Errorf("an integer from another language: %v", err)
		}
	}
}

func TestAHandlerCannotCreateAJobWithItsOwnUniqueKey(t *testing.T) {
	srv := clienttest.Start(t)
	poll, handlers := client.Kind[struct{}, []string]{Name: "poll"}, map[string]client.Handler{}
	own, other := client.Job{UniqueKey: "own"}, client.Job{UniqueKey: "other", Queue: "idle"}
	poll.Register(handlers, func(ctx context.Context, _ *client.Execution, _ struct{}) ([]string, error) {
		_, createErr := poll.Create(ctx, srv.Client(), struct{}{}, own)
		_, _, waitErr := poll.CreateAndWait(ctx, srv.Client(), struct{}{}, own)
		job, _ := poll.Job(struct{}{}, own)
		batch, err := srv.Client().BatchCreateJobs(ctx, &carillonv1.BatchCreateJobsRequest{Items: []*carillonv1.CreateJobRequest{job.Request()}})
		if err != nil {
			return nil, err
		}
		_, err = poll.Create(ctx, srv.Client(), struct{}{}, other)
		return []string{fmt.Sprint(createErr), fmt.Sprint(waitErr), fmt.Sprint(batch[0].Err)}, err
	})
	createKind(t, srv, poll, struct{}{}, other)
	receipt := createKind(t, srv, poll, struct{}{}, own)
	srv.Work(client.WorkerConfig{Queues: []string{"default"}}, client.Mux(handlers))
	srv.Advance(time.Second)
	messages, err := poll.Wait(t.Context(), srv.Client(), receipt)
	if err != nil || strings.Count(strings.Join(messages, "\n"), "snooze it") != 3 {
		t.Errorf("the errors are %q, %v", messages, err)
	}
}

func TestAKindRefusesWhatItCannotSend(t *testing.T) {
	for cause, c := range map[string]struct {
		name    string
		arg     float64
		options client.Job
	}{
		"no name":      {},
		"NaN":          {name: "a", arg: math.NaN()},
		"its argument": {name: "a", options: client.Job{Payload: []byte("1")}},
	} {
		_, err := client.Kind[float64, struct{}]{Name: c.name}.Job(c.arg, c.options)
		if !errors.Is(err, client.ErrInvalid) || !strings.Contains(err.Error(), cause) {
			t.Errorf("got %v, want an error about %q", err, cause)
		}
	}
}
