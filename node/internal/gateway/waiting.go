package gateway

import (
	"context"
	"sync"

	"github.com/carillon-scheduler/carillon/rpc"
)

// waitingPolls are the polls that wait at this node, by their worker, so that one whose execution is cancelled hears of it.
type waitingPolls struct {
	mu      sync.Mutex
	waiting map[string]map[*waitingPoll]struct{}
}

// waitingPoll is a waiting poll.
type waitingPoll struct{ end context.CancelCauseFunc }

// enter makes the context of a worker's poll, which ends with rpc.ErrHeartbeatNow when one of its executions is cancelled.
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

// cancelled ends the polls of workers.
func (c *waitingPolls) cancelled(workers []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, worker := range workers {
		for one := range c.waiting[worker] {
			one.end(rpc.ErrHeartbeatNow)
		}
	}
}
