package maintenance

import (
	"cmp"
	"context"
	"errors"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/result"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
)

func purgeTask() *storagev1.StartTask {
	return &storagev1.StartTask{Id: "purge:r", Kind: storagev1.TaskKind_TASK_KIND_PURGE_DEAD}
}

// instantTasks has three shards, whose tasks are finished as they start, with 10 done, unless fail says otherwise.
func instantTasks(fail func(shard uint32) error) *Tasks {
	return &Tasks{
		shards: shard.NewLiveMap(shard.EvenMap(1, 1, 2, 3)),
		do: func(ctx context.Context, shard uint32, _ *storagev1.Command) (result.Result, error) {
			if err := cmp.Or(ctx.Err(), fail(shard)); err != nil {
				return result.Result{}, err
			}
			return result.Result{Task: &storagev1.Task{Finished: true, DoneCount: 10}}, nil
		},
	}
}

func TestATaskThatHasBegunFailsAmbiguously(t *testing.T) {
	for down, want := range map[uint32]bool{1: false, 2: true, 3: true} {
		progress, err := instantTasks(func(shardID uint32) error {
			if shardID == down {
				return &shard.Unavailable{Reason: "no leader"}
			}
			return nil
		}).RunTask(t.Context(), purgeTask())
		var unavailable *shard.Unavailable
		if !errors.As(err, &unavailable) || unavailable.Ambiguous != want || progress.Finished || progress.Done != 10*uint64(down-1) {
			t.Errorf("shard %d is down: %+v, %#v", down, progress, err)
		}
	}
}

func TestATaskIsStartedEverywhereThoughItsCallerLeaves(t *testing.T) {
	ctx, leave := context.WithCancel(t.Context())
	defer leave()
	progress, err := instantTasks(func(uint32) error {
		leave()
		return nil
	}).RunTask(ctx, purgeTask())
	if err != nil || progress.Done != 30 {
		t.Errorf("%+v, %v", progress, err)
	}
}
