package node

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// The node that received the request may die, so a shard's leader must finish a task of which it has seen only the start.
func TestTheLeaderFinishesAStartedTask(t *testing.T) {
	ready := make(chan *Running, 1)
	runNode(t, t.TempDir(), func(c *Config) { c.Ready = func(r *Running) { ready <- r } })
	r := <-ready
	local, tasks := r.work.Local, r.work.Tasks
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if err := loop.Until(ctx, tasks.Idle); err != nil { // otherwise the scan after the takeover would find the task
		t.Fatal(err)
	}
	purge := &storagev1.StartTask{Id: "purge:r", Kind: storagev1.TaskKind_TASK_KIND_PURGE_DEAD}
	if res, err := local.Host.Do(ctx, 1, &storagev1.Command{StartTask: purge}); err != nil || res.Refusal != nil {
		t.Fatal(err, res.Refusal)
	}
	if loop.Until(ctx, func() bool {
		var unfinished []*storagev1.Task
		err := local.Snapshot(1, func(rows fsm.Reader) error {
			unfinished = slices.DeleteFunc(fsm.Tasks(rows), (*storagev1.Task).GetFinished)
			return nil
		})
		return err == nil && len(unfinished) == 0
	}) != nil {
		t.Error("the task was not finished")
	}
}
