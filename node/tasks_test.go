package node

import (
	"slices"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/internal/testutil/testwait"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// The node that received the request may die, so a shard's leader must finish a task of which it has seen only the start.
func TestTheLeaderFinishesAStartedTask(t *testing.T) {
	r := runNode(t, t.TempDir(), nil).reported
	local, tasks := r.work.Local, r.work.Tasks
	testwait.Within(time.Minute).Until(t, "the takeover's scan has ended", tasks.Idle) // otherwise it would find the task
	purge := &storagev1.StartTask{Id: "purge:r", Kind: storagev1.TaskKind_TASK_KIND_PURGE_DEAD}
	if res, err := local.Host.Do(t.Context(), 1, &storagev1.Command{StartTask: purge}); err != nil || res.Refusal != nil {
		t.Fatal(err, res.Refusal)
	}
	testwait.Within(time.Minute).Until(t, "the task is finished", func() bool {
		var unfinished []*storagev1.Task
		err := local.Snapshot(1, func(reader rows.Reader) error {
			unfinished = slices.DeleteFunc(rows.Tasks(reader), (*storagev1.Task).GetFinished)
			return nil
		})
		return err == nil && len(unfinished) == 0
	})
}
