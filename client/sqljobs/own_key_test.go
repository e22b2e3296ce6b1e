package sqljobs_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/client"
)

func TestAHandlerCannotEnqueueAJobWithItsOwnUniqueKey(t *testing.T) {
	for _, key := range []string{"poll", "a key that is hashed: é"} {
		onEachDatabase(t, func(f *fixture) {
			own := client.Job{UniqueKey: key}
			others := []client.Job{{UniqueKey: key + "2"}, {DebounceKey: key}, {UniqueKey: key, Queue: "q"}, {UniqueKey: key, Tenant: "t"}}
			_, err := f.server().Client().Create(f.Context(), own)
			f.must(err)
			refusals := make(chan error, 2)
			config := client.WorkerConfig{Queues: []string{"default"}}
			f.server().Work(config, func(ctx context.Context, _ *client.Execution) ([]byte, error) {
				tx, err := f.db.BeginTx(ctx, nil)
				if err != nil {
					return nil, err
				}
				defer tx.Rollback()
				refusals <- f.jobs.Enqueue(ctx, tx, own)
				refusals <- f.jobs.EnqueueBatch(ctx, tx, []client.Job{{}, own})
				return nil, errors.Join(f.jobs.EnqueueBatch(ctx, tx, others), tx.Commit())
			})
			f.server().Advance(time.Millisecond)
			for range 2 {
				if err := <-refusals; !errors.Is(err, client.ErrFailedPrecondition) || !strings.Contains(err.Error(), "snooze it") {
					f.Errorf("with its own key %q, the handler got %v", key, err)
				}
			}
			if n := f.count("carillon_outbox"); n != len(others) {
				f.Errorf("the outbox has %d rows, want %d", n, len(others))
			}
		})
	}
}

func TestAProgramHoldsItsUniqueKeyOnlyInTheQueueThatItRunsIn(t *testing.T) {
	onEachDatabase(t, func(f *fixture) {
		own := client.Job{UniqueKey: "poll", Queue: "polls"}
		receipt, err := f.server().Client().Create(f.Context(), own)
		f.must(err)
		tx := f.begin()
		defer tx.Rollback()
		f.Setenv("CARILLON_TENANT", receipt.Tenant)
		f.Setenv("CARILLON_JOB_ID", receipt.ID)
		for queue, want := range map[string]error{"polls": client.ErrFailedPrecondition, "requeued": nil} {
			f.Setenv("CARILLON_QUEUE", queue)
			if err := f.jobs.Enqueue(f.Context(), tx, own); !errors.Is(err, want) {
				f.Errorf("in the queue %s: %v, want %v", queue, err, want)
			}
		}
	})
}
