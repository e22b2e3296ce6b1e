package route

import (
	"context"
	"errors"
	"testing"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// A cancellation ends all polls of the worker that runs the execution, and no others. Finished polls are forgotten.
func TestACancelEndsTheWorkersPolls(t *testing.T) {
	var c waitingPolls
	first, leaveFirst := c.enter(t.Context(), "affected", 1)
	second, leaveSecond := c.enter(t.Context(), "affected", 1)
	other, leaveOther := c.enter(t.Context(), "other", 1)
	c.cancelled([]string{"nobody", "affected"})
	for _, ctx := range []context.Context{first, second} {
		if cause := context.Cause(ctx); !errors.Is(cause, backend.ErrHeartbeatNow) {
			t.Errorf("the worker's poll ended with %v", cause)
		}
	}
	if err := other.Err(); err != nil {
		t.Errorf("the other worker's poll ended with %v", err)
	}
	leaveFirst()
	leaveSecond()
	leaveOther()
	if n := len(c.waiting); n != 0 {
		t.Errorf("%d workers are remembered", n)
	}
}

func TestOnlyTheCompletionsOfAMostlyIdleWorkerMayWait(t *testing.T) {
	completions := func(worker string, n int) shard.Command {
		cmd := &storagev1.Command{Completions: &storagev1.Completions{}}
		for range n {
			cmd.Completions.Items = append(cmd.Completions.Items, &storagev1.Completion{Worker: worker})
		}
		return shard.Command{Command: cmd}
	}
	var c waitingPolls
	for _, worker := range []string{"idle", ""} {
		_, leave := c.enter(t.Context(), worker, 12)
		defer leave()
	}
	for name, test := range map[string]struct {
		cmds []shard.Command
		want bool
	}{
		"a quarter of its claim":   {[]shard.Command{completions("idle", 2), completions("idle", 1)}, true},
		"more than a quarter":      {[]shard.Command{completions("idle", 2), completions("idle", 2)}, false},
		"a worker without a claim": {[]shard.Command{completions("busy", 1)}, false},
		"a worker without a name":  {[]shard.Command{completions("", 1)}, false},
		"another command":          {[]shard.Command{completions("idle", 1), {Command: &storagev1.Command{}}}, false},
	} {
		if got := c.canDelay(test.cmds); got != test.want {
			t.Errorf("%s: canDelay is %t, want %t", name, got, test.want)
		}
	}
}
