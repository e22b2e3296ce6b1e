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

const generatedHandlers = 24

// A statement is a generated piece of a handler.
type statement struct {
	kind, name string
	// size is a step's duration in 100 µs, and that of anything else in hours.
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

// A trial is one execution of a generated handler.
type trial struct {
	t       *testing.T
	id      string
	program statement
	// replayAt is the number of the new outcome before which a replay is forced: 0 for none, and -1 for all.
	replayAt int32
	outcomes atomic.Int32

	mu sync.Mutex
	// seen has the outcomes that the handler has received, over all its attempts. The current attempt has received the first n.
	seen []string
	n    int
	// isSuspended is set once a call of the current attempt has returned ErrSuspended.
	isSuspended bool
	// calls counts the calls of each step's function.
	calls map[string]int
}

func (tr *trial) handle(ctx context.Context) error {
	tr.mu.Lock()
	tr.n, tr.isSuspended = 0, false
	tr.mu.Unlock()
	ctx.Value(journal.ScopeKey{}).(journal.Scope).Attempt().ForceReplays(func() bool {
		return tr.outcomes.Add(1) == tr.replayAt || tr.replayAt < 0
	})
	err := tr.run(ctx, tr.program)
	if tr.n < len(tr.seen) {
		tr.t.Errorf("%s: a replay ended after %q of %q", tr.id, tr.seen[:tr.n], tr.seen)
	}
	if isStepError(err) {
		return nil
	}
	return err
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
		value, err = durable.RunWith(ctx, s.name, durable.Policy{MaxAttempts: 2, InitialBackoff: hours - 1}, tr.function(s))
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
		if err = branches[0](ctx); isStepError(err) {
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
		time.Sleep(time.Duration(s.size) * 100 * time.Microsecond)
		tr.mu.Lock()
		defer tr.mu.Unlock()
		limit, err := 1, error(nil)
		if s.kind == "failing step" {
			limit, err = 2, io.EOF
		}
		if tr.calls[s.name] == limit {
			tr.t.Errorf("%s: the recorded step %s ran again", tr.id, s.name)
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
	switch {
	case errors.Is(err, durable.ErrSuspended):
		tr.isSuspended = true
	case errors.Is(err, context.Canceled):
	case tr.isSuspended:
		tr.t.Errorf("%s: a branch was suspended although %s could continue", tr.id, name)
	case tr.n == len(tr.seen):
		tr.seen = append(tr.seen, outcome)
		tr.n++
	case tr.seen[tr.n] == outcome:
		tr.n++
	default:
		tr.t.Errorf("%s: a replay received %q after %q, instead of %q", tr.id, outcome, tr.seen[:tr.n], tr.seen[tr.n])
	}
	return err
}

// runTrials runs the trials at once. Each gets its signal after 90 minutes.
func (f *fixture) runTrials(trials []*trial) {
	f.config.Concurrency = 4
	handlers := map[string]client.Handler{"": func(ctx context.Context, e *client.Execution) ([]byte, error) {
		return nil, trials[slices.IndexFunc(trials, func(tr *trial) bool { return tr.id == e.JobID })].handle(ctx)
	}}
	square.Register(handlers, func(_ context.Context, _ *client.Execution, n int) (int, error) { return n * n, nil })
	for _, tr := range trials {
		tr.t, tr.calls = f.t, map[string]int{}
		f.must(f.Client().Create(f.t.Context(), client.Job{ID: tr.id, Retention: 30 * day, Retry: &client.RetryPolicy{MaxAttempts: 1}}))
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
		f.expectState(tr.id, "SUCCEEDED")
	}
}

// Each handler runs undisturbed, then with a replay before each of its outcomes in turn, and with a replay before all of them.
func TestGeneratedHandlersReplayAsTheyFirstRan(t *testing.T) {
	f := startWith(t, client.Job{Queue: "unused"})
	var undisturbed, disturbed []*trial
	for seed := range uint64(generatedHandlers) {
		program := generate(rand.New(rand.NewPCG(seed, 0)), "s", 2+int(seed%4/3))
		undisturbed = append(undisturbed, &trial{id: fmt.Sprint("seed-", seed), program: program})
	}
	f.runTrials(undisturbed)
	for _, tr := range undisturbed {
		for at := int32(-1); at <= tr.outcomes.Load(); at++ {
			if at != 0 {
				disturbed = append(disturbed, &trial{id: fmt.Sprint(tr.id, "-replay-", at), program: tr.program, replayAt: at})
			}
		}
	}
	f.runTrials(disturbed)
	t.Logf("%d executions", len(undisturbed)+len(disturbed))
}
