package gateway

import (
	"context"
	"sync"

	"github.com/carillon-scheduler/carillon/rpc"
)

// waitingPolls indexes the polls waiting at this node by worker, so that a worker can be interrupted when one of its
// executions is cancelled. The zero value is ready to use, and it is safe for concurrent use.
type waitingPolls struct {
	mu      sync.Mutex
	waiting map[string]map[*waitingPoll]struct{}
}

// waitingPoll holds the function that interrupts one poll.
type waitingPoll struct{ end context.CancelCauseFunc }

// enter registers a poll and returns its context, which ends with the cause rpc.ErrHeartbeatNow when one of the worker's
// executions is cancelled. The caller must call leave when the poll ends.
func (c *waitingPolls) enter(ctx context.Context, worker string) (_ context.Context, leave func()) {
	ctx, end := context.WithCancelCause(ctx)
	one := &waitingPoll{end}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.waiting == nil {
		c.waiting = map[string]map[*waitingPoll]struct{}{}
	}
	if c.waiting[worker] == nil {
		c.waiting[worker] = map[*waitingPoll]struct{}{}
	}
	c.waiting[worker][one] = struct{}{}
	return ctx, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		if delete(c.waiting[worker], one); len(c.waiting[worker]) == 0 {
			delete(c.waiting, worker)
		}
		end(nil)
	}
}

// cancelled interrupts all polls of the given workers.
func (c *waitingPolls) cancelled(workers []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, worker := range workers {
		for one := range c.waiting[worker] {
			one.end(rpc.ErrHeartbeatNow)
		}
	}
}
