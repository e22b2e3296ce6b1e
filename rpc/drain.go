package rpc

import (
	"context"
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/carillon-scheduler/carillon/fsm"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// showBacklog adds to a queue that is draining what it has yet to work off.
func (s *server) showBacklog(ctx context.Context, queue *carillonv1.Queue, req *carillonv1.GetQueueRequest) error {
	var mu sync.Mutex
	var ready *queueWaiting
	left, err := s.countLeft(ctx, []string{queue.Name}, req.Stale, req.CountAll, func(r fsm.Reader) {
		found := readyOf(r, queue.Name)
		mu.Lock()
		defer mu.Unlock()
		switch {
		case found == nil:
		case ready == nil:
			ready = found
		default:
			ready.add(found)
		}
	})
	if err != nil {
		return err
	}
	queue.Backlog = backlogOfQueue(ready, s.claims.of(queue.Name))
	queue.Backlog.Left = leftOf(left[queue.Name])
	return nil
}

// countLeft sums over the shards what queues have yet to work off. also is called with the rows of each shard, from several
// goroutines at once, that were counted. To count all takes long, and is done in one shard at a time.
func (s *server) countLeft(
	ctx context.Context, queues []string, stale, all bool, also func(fsm.Reader),
) (map[string]*fsm.QueueLeft, error) {
	sums := newLeft(queues)
	if len(queues) == 0 {
		return sums, nil
	}
	var mu sync.Mutex
	group, groupCtx := errgroup.WithContext(ctx)
	group.SetLimit(maxShardWindow)
	enough := func(rows int) bool { return rows >= maxLeftCounted }
	if all {
		group.SetLimit(1)
		enough = func(int) bool { return groupCtx.Err() != nil }
	}
	for _, shard := range s.backend.Shards() {
		group.Go(func() error {
			return s.backend.View(groupCtx, shard, stale, func(r fsm.Reader) error {
				found := newLeft(queues)
				fsm.CountLeft(r, found, enough)
				also(r)
				mu.Lock()
				defer mu.Unlock()
				for name, l := range found {
					sums[name].Add(*l)
				}
				return nil
			})
		})
	}
	return sums, group.Wait()
}

func newLeft(queues []string) map[string]*fsm.QueueLeft {
	all := make(map[string]*fsm.QueueLeft, len(queues))
	for _, name := range queues {
		all[name] = &fsm.QueueLeft{}
	}
	return all
}

// leftOf is what is left of a queue as the API shows it; nil for one that is not draining.
func leftOf(l *fsm.QueueLeft) *carillonv1.QueueLeft {
	if l == nil {
		return nil
	}
	return &carillonv1.QueueLeft{Waiting: l.Waiting, Running: l.Running, RecurringJobs: l.Recurring, More: l.More}
}
