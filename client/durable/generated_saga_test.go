package durable_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/clienttest"
	"github.com/carillon-scheduler/carillon/client/durable"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const generatedSagas, loopTries = 32, 3

// A sagaPart is a generated piece of a handler whose steps fail, with and without a policy.
type sagaPart struct {
	kind, name string
	// failures is the number of a step's calls that fail, and requests is its duration.
	failures, requests int
	body               []sagaPart
}

func generateSaga(random *rand.Rand, name string, depth int) sagaPart {
	kinds := []string{"plain", "plain", "plain", "policy", "loop", "sleep"}
	if depth > 0 {
		kinds = []string{"sequence", "all", "all", "try", "try"}
	}
	p := sagaPart{kind: kinds[random.IntN(len(kinds))], name: name}
	p.failures, p.requests = []int{0, 0, 1, 99}[random.IntN(4)], 20*random.IntN(2)
	for i := 0; depth > 0 && i < 2; i++ {
		p.body = append(p.body, generateSaga(random, fmt.Sprint(name, ".", i), max(0, depth-1-random.IntN(2))))
	}
	return p
}

// A saga is one job, over all of its attempts.
type saga struct {
	f  *fixture
	id string

	mu    sync.Mutex
	calls map[string]int
	// running has the functions in progress, and beside those that were when each step last failed.
	running map[*int]bool
	beside  map[string][]*int
	// compensated has the step whose failure each try has compensated for.
	compensated map[string]string
}

func (s *saga) run(ctx context.Context, p sagaPart) error {
	first := func(ctx context.Context) error { return s.run(ctx, p.body[0]) }
	second := func(ctx context.Context) error { return s.run(ctx, p.body[1]) }
	switch p.kind {
	case "sequence":
		if err := first(ctx); err != nil {
			return err
		}
		return second(ctx)
	case "all":
		slow := func(ctx context.Context) error {
			return s.run(ctx, sagaPart{kind: "plain", name: p.name + " slow", requests: 30})
		}
		return durable.Parallel(ctx, slow, first, second)
	case "try":
		return s.compensate(ctx, p.name, first(ctx))
	case "sleep":
		return durable.Sleep(ctx, p.name, 20*time.Millisecond)
	case "policy":
		return errorOf(durable.RunWith(ctx, p.name, once, s.function(p)))
	case "loop":
		for turn := range loopTries {
			if _, err := durable.Run(ctx, p.name, s.function(p)); !errors.As(err, new(*outOfStock)) {
				return err
			}
			if err := durable.Sleep(ctx, fmt.Sprint(p.name, " pause ", turn), 20*time.Millisecond); err != nil {
				return err
			}
		}
		return nil
	}
	return errorOf(durable.Run(ctx, p.name, s.function(p)))
}

func (s *saga) compensate(ctx context.Context, name string, err error) error {
	var failed string
	if e, ok := errors.AsType[*outOfStock](err); ok {
		failed = e.sku
	} else if e, ok := errors.AsType[*durable.StepError](err); ok {
		failed = e.Name
	} else if err != nil {
		return err
	}
	s.mu.Lock()
	if earlier, ok := s.compensated[name]; ok && earlier != failed {
		s.f.t.Errorf("%s: %s compensated for %s, but its replay saw %q", s.id, name, earlier, failed)
	}
	s.mu.Unlock()
	if failed == "" {
		return nil
	}
	_, undoErr := durable.Run(ctx, "undo "+name, func(context.Context) (int, error) {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.compensated[name] = failed
		if slices.ContainsFunc(s.beside[failed], func(call *int) bool { return s.running[call] }) {
			s.f.t.Errorf("%s: the compensation for %s overtook a running function", s.id, failed)
		}
		return 0, nil
	})
	if undoErr != nil {
		return errors.Join(undoErr, err)
	}
	return nil
}

func (s *saga) function(p sagaPart) func(context.Context) (int, error) {
	return func(context.Context) (int, error) {
		call := new(int)
		s.mu.Lock()
		s.running[call] = true
		s.mu.Unlock()
		for range p.requests {
			s.f.must(s.f.Client().GetJob(s.f.t.Context(), &carillonv1.GetJobRequest{Id: s.id}))
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.running, call)
		s.calls[p.name]++
		if slices.Contains(slices.Collect(maps.Values(s.compensated)), p.name) || p.kind == "loop" && s.calls[p.name] > loopTries {
			s.f.t.Errorf("%s: %s ran again after the handler had acted on its failure", s.id, p.name)
		}
		if s.calls[p.name] > p.failures {
			return 0, nil
		}
		s.beside[p.name] = slices.Collect(maps.Keys(s.running))
		return 0, &outOfStock{sku: p.name}
	}
}

func TestGeneratedCompensationsFollowTheRunningFunctionsAndTheirStepsNeverRunAgain(t *testing.T) {
	for name, linger := range map[string]time.Duration{"suspended": -1, "lingering": time.Minute} {
		t.Run(name, func(t *testing.T) {
			f := startWith(t, client.Job{Queue: "unused"}, clienttest.RealClock())
			f.config.Concurrency, f.config.Linger = 2*generatedSagas, linger
			sagas := make([]*saga, generatedSagas)
			for seed := range sagas {
				sagas[seed] = &saga{
					f: f, id: strconv.Itoa(seed),
					calls: map[string]int{}, running: map[*int]bool{}, beside: map[string][]*int{}, compensated: map[string]string{},
				}
				f.must(f.Client().Create(t.Context(), client.Job{ID: sagas[seed].id}))
			}
			f.Work(f.config, func(ctx context.Context, e *client.Execution) ([]byte, error) {
				seed, _ := strconv.Atoi(e.JobID)
				s, program := sagas[seed], generateSaga(rand.New(rand.NewPCG(uint64(seed), 2)), "s", 3)
				if err := s.compensate(ctx, "top", s.run(ctx, program)); err != nil {
					return nil, client.RetryAfter(err, 20*time.Millisecond)
				}
				if err := durable.Sleep(ctx, "end", 20*time.Millisecond); err != nil || e.Attempt > 1 {
					return nil, err
				}
				return nil, client.SnoozeFor(0) // even a handler that has lingered throughout is replayed
			})
			for _, s := range sagas {
				f.must(f.Client().WaitJob(t.Context(), &carillonv1.WaitJobRequest{Id: s.id}))
				f.expectState(s.id, "SUCCEEDED")
			}
		})
	}
}
