package durable_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"path"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/clienttest"
	"github.com/carillon-scheduler/carillon/client/durable"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const day = 24 * time.Hour

var (
	// square fails permanently for a negative number.
	square = client.Kind[int, int]{Name: "square"}
	filler = client.Kind[int, []byte]{Name: "filler"}
	opaque = client.Kind[int, any]{Name: "opaque"}
)

// fixture is a server with one job, "parent", and a list of what its handlers did.
type fixture struct {
	*clienttest.Server
	t      *testing.T
	config client.WorkerConfig

	mu     sync.Mutex
	events []string
}

func start(t *testing.T, options ...clienttest.Option) *fixture {
	return startWith(t, client.Job{}, options...)
}

func startWith(t *testing.T, parent client.Job, options ...clienttest.Option) *fixture {
	t.Parallel()
	return startAlone(t, parent, options...)
}

// startAlone is for tests that need the SDK to see when the process is idle, which it never is beside other tests.
func startAlone(t *testing.T, parent client.Job, options ...clienttest.Option) *fixture {
	f := &fixture{Server: clienttest.Start(t, options...), t: t}
	f.config = client.WorkerConfig{Queues: []string{"default"}, Concurrency: 1, Logger: slog.New(slog.DiscardHandler)}
	parent.ID = "parent"
	if parent.Retry == nil {
		parent.Retry = &client.RetryPolicy{MaxAttempts: 5} // which are spent within a minute
	}
	f.must(f.Client().Create(t.Context(), parent))
	return f
}

func (f *fixture) must(_ any, err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

// work runs the parent and its children.
func (f *fixture) work(parent func(context.Context) error) (stop func()) {
	handlers := map[string]client.Handler{"": func(ctx context.Context, _ *client.Execution) ([]byte, error) { return nil, parent(ctx) }}
	square.Register(handlers, func(_ context.Context, _ *client.Execution, n int) (int, error) {
		if n < 0 {
			return 0, client.NonRetryable(errors.New("negative"))
		}
		return n * n, nil
	})
	filler.Register(handlers, func(_ context.Context, _ *client.Execution, n int) ([]byte, error) { return make([]byte, n), nil })
	opaque.Register(handlers, func(context.Context, *client.Execution, int) (any, error) { return func() {}, nil })
	return f.Work(f.config, client.Mux(handlers))
}

// tick moves the clock without waiting for handlers.
func (f *fixture) tick(d time.Duration) {
	f.t.Helper()
	to := &carillonv1.AdvanceClockRequest_To{To: timestamppb.New(f.Now().Add(d))}
	f.must(f.Client().AdvanceClock(f.t.Context(), &carillonv1.AdvanceClockRequest{Goal: to}))
}

func (f *fixture) note(values ...any) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.events = append(f.events, strings.TrimSpace(fmt.Sprintln(values...)))
}

// step runs a durable step that notes its name.
func (f *fixture) step(ctx context.Context, name string) error {
	return errorOf(durable.Run(ctx, name, func(context.Context) (struct{}, error) {
		f.note(name)
		return struct{}{}, nil
	}))
}

func errorOf(_ any, err error) error { return err }

func returning[T any](value T) func(context.Context) (T, error) {
	return func(context.Context) (T, error) { return value, nil }
}

// expectEvents checks the events since its last call.
func (f *fixture) expectEvents(want ...string) {
	f.t.Helper()
	f.mu.Lock()
	defer f.mu.Unlock()
	if !slices.Equal(f.events, want) {
		f.t.Errorf("events are %q, want %q", f.events, want)
	}
	f.events = nil
}

func (f *fixture) signal(name, payload string) {
	f.t.Helper()
	f.must(f.Client().SignalJob(f.t.Context(), &carillonv1.SignalJobRequest{Id: "parent", Name: name, Payload: []byte(payload)}))
}

// expectState returns the execution of a job, whose state must be SUSPENDED or the end of an ExecutionState's name.
func (f *fixture) expectState(job, want string) (found *carillonv1.Execution) {
	f.t.Helper()
	for e, err := range f.Client().ListExecutions(f.t.Context(), &carillonv1.ListExecutionsRequest{JobId: job}) {
		f.must(e, err)
		found = e
	}
	state := strings.TrimPrefix(found.GetState().String(), "EXECUTION_STATE_")
	if found.GetSuspension() != nil {
		state = "SUSPENDED"
	}
	if state != want {
		f.t.Fatalf("%s is %s, want %s: %v", job, state, want, found)
	}
	return found
}

// awaitEnd waits for the parent on the real clock, and returns its execution.
func (f *fixture) awaitEnd(want string) *carillonv1.Execution {
	f.t.Helper()
	f.must(f.Client().WaitJob(f.t.Context(), &carillonv1.WaitJobRequest{Id: "parent"}))
	return f.expectState("parent", want)
}

// requeue requeues the parent, which must be a dead letter, and lets it run.
func (f *fixture) requeue() {
	f.t.Helper()
	ids := []string{f.expectState("parent", "DEAD").GetId()}
	f.must(f.Client().RequeueDeadLetters(f.t.Context(), &carillonv1.RequeueDeadLettersRequest{ExecutionIds: ids}))
	f.Advance(time.Hour)
}

// noteWarnings makes an event of each warning that names a step.
func (f *fixture) noteWarnings() {
	f.config.Logger = slog.New(slog.NewTextHandler(io.Discard, &slog.HandlerOptions{ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
		if a.Key == "step" {
			f.note("warning about", a.Value)
		}
		return a
	}}))
}

// workThrough is like work without children, but calls before with the method of each request. The request fails if that returns an error.
func (f *fixture) workThrough(before func(method string) error, parent func(context.Context) error) (stop func()) {
	direct := &http.Transport{DisableKeepAlives: true}
	c := f.NewClient(client.WithTransport(transportFunc(func(req *http.Request) (*http.Response, error) {
		if err := before(path.Base(req.URL.Path)); err != nil {
			return nil, err
		}
		return direct.RoundTrip(req)
	})))
	worker := client.NewWorker(c, f.config, func(ctx context.Context, _ *client.Execution) ([]byte, error) { return nil, parent(ctx) })
	ctx, cancel := context.WithCancel(f.t.Context())
	var running errgroup.Group
	running.Go(func() error { return worker.Run(ctx) })
	stop = func() {
		cancel()
		f.must(nil, running.Wait())
	}
	f.t.Cleanup(stop)
	f.AwaitWorker(f.config.Queues...)
	return stop
}
