package node

import (
	"context"
	"testing"
	"time"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

func purgeTask() *storagev1.StartTask {
	return &storagev1.StartTask{Id: "purge:r", Kind: storagev1.TaskKind_TASK_KIND_PURGE_DEAD}
}

// The node that was asked may die: the start is all that a shard's leader needs.
func TestTheLeaderSeesATaskThrough(t *testing.T) {
	ready := make(chan *Node, 1)
	runNode(t, t.TempDir(), func(c *Config) { c.Ready = func(r *Running) { ready <- r.n } })
	n := <-ready
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	if err := awaitReady(ctx, n.tasks.idle); err != nil { // a takeover's look would find the task
		t.Fatal(err)
	}
	if res, err := n.Do(ctx, 1, &storagev1.Command{StartTask: purgeTask()}); err != nil || res.Refusal != nil {
		t.Fatal(err, res.Refusal)
	}
	if awaitReady(ctx, func() bool {
		open, err := n.openTasks(1)
		return err == nil && len(open) == 0
	}) != nil {
		t.Error("nobody steps the task")
	}
}
