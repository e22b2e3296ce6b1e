package route

import (
	"context"
	"sync"

	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// waitingPolls indexes the polls waiting at this node by worker, so that a worker can be interrupted when one of its
// executions is cancelled. The zero value is ready to use, and it is safe for concurrent use.
type waitingPolls struct {
	mu      sync.Mutex
	waiting map[string]map[*waitingPoll]struct{}
}

// waitingPoll holds the function that interrupts one poll, and the number of leases that it requests.
type waitingPoll struct {
	end context.CancelCauseFunc
	max int
}

// enter registers a poll and returns its context, which ends with the cause backend.ErrHeartbeatNow when one of the worker's
// executions is cancelled. The caller must call leave when the poll ends.
func (c *waitingPolls) enter(ctx context.Context, worker string, maxLeases int) (_ context.Context, leave func()) {
	ctx, end := context.WithCancelCause(ctx)
	one := &waitingPoll{end, maxLeases}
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
			one.end(backend.ErrHeartbeatNow)
		}
	}
}

// spareFactor is how many times more leases a worker must be waiting for than it completes, to count as mostly idle.
const spareFactor = 4

// canDelay reports whether cmds are completions of a mostly idle worker. It has already sent its next claim and has free slots,
// so a later response does not slow it down.
func (c *waitingPolls) canDelay(cmds []shard.Command) bool {
	worker, completions := "", 0
	for _, one := range cmds {
		items := one.Command.GetCompletions().GetItems()
		if len(items) == 0 {
			return false
		}
		worker, completions = items[0].GetWorker(), completions+len(items)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for one := range c.waiting[worker] {
		if one.max >= spareFactor*completions {
			return worker != ""
		}
	}
	return false
}
