package gateway

import (
	"context"
	"errors"
	"testing"

	"github.com/carillon-scheduler/carillon/rpc"
)

// A cancellation ends all polls of the worker that runs the execution, and no others. Finished polls are forgotten.
func TestACancelEndsTheWorkersPolls(t *testing.T) {
	var c waitingPolls
	first, leaveFirst := c.enter(t.Context(), "affected")
	second, leaveSecond := c.enter(t.Context(), "affected")
	other, leaveOther := c.enter(t.Context(), "other")
	c.cancelled([]string{"nobody", "affected"})
	for _, ctx := range []context.Context{first, second} {
		if cause := context.Cause(ctx); !errors.Is(cause, rpc.ErrHeartbeatNow) {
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
