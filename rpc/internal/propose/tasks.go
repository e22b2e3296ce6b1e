package propose

import (
	"context"
	"errors"
	"time"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// TaskWait is how long a call waits for its bulk operation to finish before it returns the progress so far.
const TaskWait = 20 * time.Second

var TaskPrefix = map[storagev1.TaskKind]string{
	storagev1.TaskKind_TASK_KIND_REQUEUE_DEAD:      "requeue:",
	storagev1.TaskKind_TASK_KIND_PURGE_DEAD:        "purge:",
	storagev1.TaskKind_TASK_KIND_CANCEL_EXECUTIONS: "cancel:",
	storagev1.TaskKind_TASK_KIND_RETRY_EXECUTIONS:  "retry:",
	storagev1.TaskKind_TASK_KIND_DELETE_JOBS:       "delete:",
}

// AwaitTask runs a bulk operation and waits up to TaskWait for it. An unfinished operation continues in the background.
func AwaitTask(ctx context.Context, run func(context.Context) (backend.TaskProgress, error)) (backend.TaskProgress, error) {
	return AwaitTaskFor(ctx, TaskWait, run)
}

// AwaitTaskFor is AwaitTask with another waiting time.
func AwaitTaskFor(ctx context.Context, wait time.Duration, run func(context.Context) (backend.TaskProgress, error)) (backend.TaskProgress, error) {
	waitCtx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	progress, err := run(waitCtx)
	if err != nil && ctx.Err() == nil && errors.Is(err, context.DeadlineExceeded) {
		// The wait expired, not the caller's deadline. A successful response would claim that the task has started in every
		// shard, which is not known.
		err = &shard.Unavailable{Reason: "timed out waiting for the shards", Ambiguous: true}
	}
	return progress, err
}

func TaskOf(p backend.TaskProgress) *carillonv1.Task {
	return &carillonv1.Task{Id: p.ID, DoneCount: p.Done, SeenCount: p.Seen, Finished: p.Finished}
}
