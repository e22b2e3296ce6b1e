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
