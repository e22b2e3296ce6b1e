package sqljobs_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/durable"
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
		if n := f.log.count("WARN"); n > 0 {
			f.Errorf("%d warnings were logged", n)
		}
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
		if f.log.count("a second Once") > 0 {
			f.Error("the retry was reported as a second call")
		}
	})
}
