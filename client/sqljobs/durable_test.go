package sqljobs_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/durable"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestOnceCommitsOnceForEachDurableStep(t *testing.T) {
	onEachDatabase(t, func(f *fixture) {
		effect := f.effect(nil, nil)
		_, err := f.server().Client().Create(f.Context(), client.Job{})
		f.must(err)
		f.server().Work(client.WorkerConfig{Queues: []string{"default"}}, func(ctx context.Context, e *client.Execution) ([]byte, error) {
			for _, name := range []string{"charge", "ship"} {
				for _, afterCommit := range []error{errors.New("interrupted"), nil} {
					_, _ = durable.Run(ctx, name, func(ctx context.Context) ([]byte, error) {
						_, err := f.jobs.Once(ctx, f.db, e, effect)
						_, keyErr := f.jobs.OnceKey(ctx, f.db, e, durable.Key(ctx), effect) // the same record
						return nil, errors.Join(err, keyErr, afterCommit)
					})
				}
			}
			return f.jobs.Once(ctx, f.db, e, effect)
		})
		f.server().Advance(time.Minute)
		f.expectEffects(3)
	})
}

func TestARetryOfAStepInTheSameAttemptIsNotASecondOnce(t *testing.T) {
	onEachDatabase(t, func(f *fixture) {
		_, err := f.server().Client().Create(f.Context(), client.Job{})
		f.must(err)
		f.server().Work(client.WorkerConfig{Queues: []string{"default"}}, func(ctx context.Context, e *client.Execution) ([]byte, error) {
			afterCommit := errors.New("the response was lost")
			return durable.RunWith(ctx, "charge", durable.Policy{InitialBackoff: -1}, func(ctx context.Context) ([]byte, error) {
				defer func() { afterCommit = nil }()
				_, err := f.jobs.Once(ctx, f.db, e, f.effect(nil, nil))
				return nil, errors.Join(err, afterCommit)
			})
		})
		f.server().Advance(time.Minute)
		f.expectEffects(1)
		f.expectOutcome(carillonv1.ExecutionState_EXECUTION_STATE_SUCCEEDED, "")
	})
}

// expectOutcome checks that the only execution has ended in its first attempt, with an error that contains the given words.
func (f *fixture) expectOutcome(state carillonv1.ExecutionState, words string) {
	f.Helper()
	var all []*carillonv1.Execution
	for e, err := range f.server().Client().ListExecutions(f.Context(), &carillonv1.ListExecutionsRequest{}) {
		f.must(err)
		all = append(all, e)
	}
	if len(all) != 1 || all[0].State != state || len(all[0].Attempts) != 1 || !strings.Contains(all[0].Error, words) {
		f.Errorf("the executions are %v, want one that is %s with %q", all, state, words)
	}
}

func TestASecondOnceInALoopOrAStepMakesADeadLetter(t *testing.T) {
	for _, isInStep := range []bool{false, true} {
		onEachDatabase(t, func(f *fixture) {
			effect := f.effect(nil, nil)
			_, err := f.server().Client().Create(f.Context(), client.Job{})
			f.must(err)
			f.server().Work(client.WorkerConfig{Queues: []string{"default"}}, func(ctx context.Context, e *client.Execution) ([]byte, error) {
				transfer := func(ctx context.Context) (result []byte, err error) {
					for i := 0; i < 2 && err == nil; i++ {
						result, err = f.jobs.Once(ctx, f.db, e, effect)
					}
					return result, err
				}
				if isInStep {
					return durable.Run(ctx, "transfer", transfer)
				}
				return transfer(ctx)
			})
			f.server().Advance(time.Minute)
			f.expectEffects(1)
			f.expectOutcome(carillonv1.ExecutionState_EXECUTION_STATE_DEAD, secondOnce)
		})
	}
}

func TestAStepThatEnqueuesMustEndItsTransaction(t *testing.T) {
	for _, commits := range []bool{false, true} {
		onEachDatabase(t, func(f *fixture) {
			_, err := f.server().Client().Create(f.Context(), client.Job{})
			f.must(err)
			f.server().Work(client.WorkerConfig{Queues: []string{"default"}}, func(ctx context.Context, _ *client.Execution) ([]byte, error) {
				tx, err := f.db.BeginTx(ctx, nil)
				if err != nil {
					return nil, err
				}
				defer tx.Rollback()
				return durable.Run(ctx, "notify", func(ctx context.Context) ([]byte, error) {
					if err := f.jobs.Enqueue(ctx, tx, named("mail")); err != nil || !commits {
						return nil, err
					}
					return nil, tx.Commit()
				})
			})
			f.server().Advance(time.Minute)
			if commits {
				f.expectOutcome(carillonv1.ExecutionState_EXECUTION_STATE_SUCCEEDED, "")
			} else {
				f.expectOutcome(carillonv1.ExecutionState_EXECUTION_STATE_DEAD, "an open transaction (*sql.Tx)")
			}
		})
	}
}
