package durable_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/durable"
	"github.com/carillon-scheduler/carillon/client/internal/journal"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// Fewer handlers are cancelled, because each needs a trial for every pair of points.
const generatedHandlers, cancelledHandlers = 24, 6

// A statement is a generated piece of a handler.
type statement struct {
	kind, name string
	// size is a step's duration in requests to the server, and that of anything else in hours.
	size int
	body []statement
}

var (
	simpleKinds   = []string{"step", "step", "step", "failing step", "sleep", "wait", "child"}
	compoundKinds = []string{"sequence", "all", "all", "race", "race", "try", "finally"}
)

func generate(random *rand.Rand, name string, depth int) statement {
	s := statement{kind: simpleKinds[random.IntN(len(simpleKinds))], name: name, size: random.IntN(4)}
	if depth == 0 || depth == 1 && random.IntN(3) == 0 {
		return s
	}
	s.kind = compoundKinds[random.IntN(len(compoundKinds))]
	for i := range 2 + random.IntN(2) {
		s.body = append(s.body, generate(random, fmt.Sprint(name, ".", i), depth-1))
	}
	return s
}

// A trial is one execution of a generated handler. Its points are the ends of its functions and the releases of its new outcomes.
type trial struct {
	f       *fixture
	id      string
	program statement
	// crashAt and cancelAt are numbers of points, or 0. If crashAt is -1, a replay is forced before every outcome.
	crashAt, cancelAt int32
	points            atomic.Int32
	executionID       atomic.Value
	// hasCrashed is set if the current attempt has lost the outcome of a function.
	hasCrashed atomic.Bool

	mu sync.Mutex
	// seen has the outcomes that the handler has received, over all its attempts. The current attempt has received the first n.
	seen []string
	n    int
	// isSuspended is set once a call of the current attempt has returned ErrSuspended, and hasSeenFailure once a step has failed.
	isSuspended, hasSeenFailure bool
	// calls counts the calls of each step's function, and interrupted has the calls that have returned ErrCancelled.
	calls       map[string]int
	interrupted map[string]bool
}

// reachPoint reports whether the attempt must end.
func (tr *trial) reachPoint() bool {
	point := tr.points.Add(1)
	if point == tr.cancelAt {
		req := &carillonv1.CancelExecutionRequest{Id: tr.executionID.Load().(string)}
		if _, err := tr.f.Client().CancelExecution(tr.f.t.Context(), req); err != nil {
			tr.f.t.Errorf("%s: %v", tr.id, err)
		}
	}
	return point == tr.crashAt
}

func (tr *trial) handle(ctx context.Context, e *client.Execution) error {
	tr.mu.Lock()
	tr.n, tr.isSuspended, tr.hasSeenFailure = 0, false, false
	tr.mu.Unlock()
	tr.executionID.Store(e.ID)
	tr.hasCrashed.Store(false)
	ctx.Value(journal.ScopeKey{}).(journal.Scope).Attempt().ForceReplays(func() bool { return tr.reachPoint() || tr.crashAt < 0 })
	err := tr.run(ctx, tr.program)
	if tr.n < len(tr.seen) && !tr.hasCrashed.Load() {
		tr.f.t.Errorf("%s: a replay ended after %q of %q", tr.id, tr.seen[:tr.n], tr.seen)
	}
	if isStepError(err) {
		return nil
	}
	return err
}

func (tr *trial) step(ctx context.Context, s statement, policy durable.Policy) (int32, error) {
	tr.mu.Lock()
	mayCompensate := tr.hasSeenFailure
	tr.mu.Unlock()
	value, err := durable.RunWith(ctx, s.name, policy, tr.function(s))
	if mayCompensate && errors.Is(err, durable.ErrCancelled) {
		tr.f.t.Errorf("%s: %s was interrupted after a failure", tr.id, s.name)
	}
	return value, err
}

func (tr *trial) run(ctx context.Context, s statement) error {
	var branches []func(context.Context) error
	for _, inner := range s.body {
		branches = append(branches, func(ctx context.Context) error { return tr.run(ctx, inner) })
	}
	var value any
	var err error
	switch hours := time.Duration(s.size) * time.Hour; s.kind {
	case "step", "failing step":
		value, err = tr.step(ctx, s, durable.Policy{MaxAttempts: 2, InitialBackoff: hours - 1})
	case "sleep":
		err = durable.Sleep(ctx, s.name, hours)
	case "wait":
		value, _, err = durable.WaitAny[struct{}](ctx, s.name, hours+time.Hour, "go")
	case "child":
		var child durable.Child[int]
		child, err = durable.Start(ctx, s.name, square, s.size, client.Job{Schedule: client.After(hours)})
		if tr.receive(s.name, child.JobID, err) == nil {
			value, err = child.Result(ctx)
		}
	case "all":
		err = durable.Parallel(ctx, branches...)
	case "race":
		value, err = durable.Race(ctx, s.name, branches...)
	case "try":
		if err = branches[0](ctx); isStepError(err) || errors.Is(err, durable.ErrCancelled) {
			err = branches[1](ctx)
		}
		return err
	case "finally":
		return errors.Join(branches[0](ctx), branches[1](ctx))
	default:
		for i := 0; i < len(branches) && err == nil; i++ {
			err = branches[i](ctx)
		}
		return err
	}
	return tr.receive(s.name, value, err)
}

// function returns a step's function, which has a different result every time.
func (tr *trial) function(s statement) func(context.Context) (int32, error) {
	return func(ctx context.Context) (int32, error) {
		tr.mu.Lock()
		if tr.interrupted[s.name] {
			tr.f.t.Errorf("%s: the interrupted step %s ran", tr.id, s.name)
		}
		tr.mu.Unlock()
		for range 2 * s.size {
			_, _ = tr.f.Client().WhoAmI(context.WithoutCancel(ctx))
		}
		if tr.reachPoint() && ctx.Err() == nil {
			tr.hasCrashed.Store(true)
			return 0, client.SnoozeFor(time.Second) // which ends the attempt, and records nothing
		}
		tr.mu.Lock()
		defer tr.mu.Unlock()
		limit, err := 1, error(nil)
		if s.kind == "failing step" {
			limit, err = 2, io.EOF
		}
		if tr.calls[s.name] == limit {
			tr.f.t.Errorf("%s: the recorded step %s ran again", tr.id, s.name)
		}
		if err == nil || ctx.Err() == nil { // a failure after a lost race is not recorded
			tr.calls[s.name]++
		}
		return rand.Int32(), err
	}
}

// receive checks that an outcome is the one that the earlier attempts received at this point.
func (tr *trial) receive(name string, value any, err error) error {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	outcome := fmt.Sprint(name, "=", value, " ", err)
	tr.hasSeenFailure = tr.hasSeenFailure || isStepError(err)
	tr.interrupted[name] = tr.interrupted[name] || errors.Is(err, durable.ErrCancelled)
	switch {
	case tr.hasCrashed.Load():
	case errors.Is(err, durable.ErrSuspended):
		tr.isSuspended = true
	case errors.Is(err, context.Canceled):
	case tr.isSuspended:
		tr.f.t.Errorf("%s: a branch was suspended although %s could continue", tr.id, name)
	case tr.n == len(tr.seen):
		tr.seen = append(tr.seen, outcome)
		tr.n++
	case tr.seen[tr.n] == outcome:
		tr.n++
	default:
		tr.f.t.Errorf("%s: a replay received %q after %q, instead of %q", tr.id, outcome, tr.seen[:tr.n], tr.seen[tr.n])
	}
	return err
}

// runTrials runs the trials at once. Each gets its signal after 90 minutes.
func (f *fixture) runTrials(trials []*trial) {
	f.config.Concurrency = 8
	handlers := map[string]client.Handler{"": func(ctx context.Context, e *client.Execution) ([]byte, error) {
		return nil, trials[slices.IndexFunc(trials, func(tr *trial) bool { return tr.id == e.JobID })].handle(ctx, e)
	}}
	square.Register(handlers, func(_ context.Context, _ *client.Execution, n int) (int, error) { return n * n, nil })
	for _, tr := range trials {
		tr.f, tr.calls, tr.interrupted = f, map[string]int{}, map[string]bool{}
		job := client.Job{ID: tr.id, Retention: 30 * day, CleanupTimeout: 30 * day, Retry: &client.RetryPolicy{MaxAttempts: 1}}
		f.must(f.Client().Create(f.t.Context(), job))
	}
	defer f.Work(f.config, client.Mux(handlers))()
	f.Advance(90 * time.Minute)
	for _, tr := range trials {
		_, err := f.Client().SignalJob(f.t.Context(), &carillonv1.SignalJobRequest{Id: tr.id, Name: "go"})
		if !errors.Is(err, client.ErrFailedPrecondition) { // it has ended
			f.must(nil, err)
		}
	}
	f.Advance(10 * day)
	for _, tr := range trials {
		if tr.cancelAt > 0 && tr.cancelAt <= tr.points.Load() {
			f.expectState(tr.id, "CANCELLED")
		} else {
			f.expectState(tr.id, "SUCCEEDED")
		}
	}
}

// withCrashes repeats trials with a crash at each point from their cancellation on, and with a replay before every outcome.
func withCrashes(trials []*trial) (crashing []*trial) {
	for _, tr := range trials {
		for at := int32(-1); at <= tr.points.Load(); at = max(at+1, tr.cancelAt, 1) {
			crashing = append(crashing, &trial{id: fmt.Sprint(tr.id, "-crash-", at), program: tr.program, cancelAt: tr.cancelAt, crashAt: at})
		}
	}
	return crashing
}

func TestGeneratedHandlersReplayAsTheyFirstRan(t *testing.T) {
	f := startWith(t, client.Job{Queue: "unused"})
	var undisturbed []*trial
	for seed := range uint64(generatedHandlers) {
		program := generate(rand.New(rand.NewPCG(seed, 0)), "s", 2+int(seed%4/3))
		undisturbed = append(undisturbed, &trial{id: fmt.Sprint("seed-", seed), program: program})
	}
	f.runTrials(undisturbed)
	f.runTrials(withCrashes(undisturbed))
}

func TestGeneratedHandlersAreCancelledAtTheSameCallsAfterACrash(t *testing.T) {
	f := startWith(t, client.Job{Queue: "unused"})
	var undisturbed []*trial
	for seed := range uint64(cancelledHandlers) {
		random := rand.New(rand.NewPCG(seed, 1))
		branch := func(name string, firstSize int) statement {
			first := statement{kind: "step", name: name + " first", size: firstSize}
			body := statement{kind: "sequence", body: []statement{first, generate(random, name, 1)}}
			return statement{kind: "try", body: []statement{body, generate(random, name+" undo", 0)}}
		}
		program := statement{kind: "all", name: "s", body: []statement{branch("slow", 4), branch("fast", 0)}}
		undisturbed = append(undisturbed, &trial{id: fmt.Sprint("seed-", seed), program: program})
	}
	f.runTrials(undisturbed)
	for _, tr := range undisturbed {
		var cancelled []*trial
		for at := int32(1); at <= tr.points.Load(); at++ {
			cancelled = append(cancelled, &trial{id: fmt.Sprint(tr.id, "-cancel-", at), program: tr.program, cancelAt: at})
		}
		f.runTrials(cancelled)
		for batch := range slices.Chunk(withCrashes(cancelled), 100) {
			f.runTrials(batch)
		}
	}
}
