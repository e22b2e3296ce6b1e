package maintenance

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
)

func TestProgressIncludesUnfinishedShards(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		// Shard 1 has finished. Shard 2 takes one step and then stalls, and shard 3 stalls at once.
		stepped := false
		tasks := &Tasks{
			shards: shard.NewLiveMap(shard.EvenMap(1, 1, 2, 3)), ended: func() {}, wake: loop.NewSignal(), queued: map[taskRef]*taskRun{},
			do: func(ctx context.Context, shard uint32, cmd *storagev1.Command) (result.Result, error) {
				switch {
				case cmd.StartTask != nil:
					return result.Result{Task: &storagev1.Task{Finished: shard == 1, DoneCount: 1}}, nil
				case shard == 2 && !stepped:
					stepped = true
					return result.Result{Task: &storagev1.Task{DoneCount: 10}, More: true}, nil
				}
				<-ctx.Done()
				return result.Result{}, ctx.Err()
			},
		}
		var running sync.WaitGroup
		t.Cleanup(running.Wait)
		running.Go(func() { _ = tasks.Run(t.Context()) })
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if progress, err := tasks.RunTask(ctx, purgeTask()); err != nil || progress.Finished || progress.Done != 12 {
			t.Errorf("%+v, %v", progress, err)
		}
	})
}
