package node

import (
	"cmp"
	"context"
	"errors"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/rpc"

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

// askedNode has three shards, whose tasks are finished as they start, with 10 done, unless fail says otherwise.
func askedNode(fail func(shard uint32) error) *Node {
	return &Node{slots: &slotMap{shards: []uint32{1, 2, 3}}, tasks: &tasks{
		do: func(ctx context.Context, shard uint32, _ *storagev1.Command) (fsm.Result, error) {
			if err := cmp.Or(ctx.Err(), fail(shard)); err != nil {
				return fsm.Result{}, err
			}
			return fsm.Result{Task: &storagev1.Task{Finished: true, DoneCount: 10}}, nil
		},
	}}
}

func TestATaskThatHasBegunFailsAmbiguously(t *testing.T) {
	for down, want := range map[uint32]bool{1: false, 2: true, 3: true} {
		progress, err := askedNode(func(shard uint32) error {
			if shard == down {
				return &rpc.Unavailable{Reason: "no leader"}
			}
			return nil
		}).RunTask(t.Context(), purgeTask())
		var unavailable *rpc.Unavailable
		if !errors.As(err, &unavailable) || unavailable.Ambiguous != want || progress.Finished || progress.Done != 10*uint64(down-1) {
			t.Errorf("shard %d is down: %+v, %#v", down, progress, err)
		}
	}
}

func TestATaskIsStartedEverywhereThoughItsCallerLeaves(t *testing.T) {
	ctx, leave := context.WithCancel(t.Context())
	defer leave()
	progress, err := askedNode(func(uint32) error {
		leave()
		return nil
	}).RunTask(ctx, purgeTask())
	if err != nil || progress.Done != 30 {
		t.Errorf("%+v, %v", progress, err)
	}
}
