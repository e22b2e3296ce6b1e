package rpc

import (
	"context"
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/carillon-scheduler/carillon/fsm"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// showBacklog fills in the remaining work of a draining queue.
func (s *queueService) showBacklog(ctx context.Context, queue *carillonv1.Queue, req *carillonv1.GetQueueRequest) error {
	var mu sync.Mutex
	var ready *readyCount
	left, err := s.countLeft(ctx, []string{queue.Name}, req.Stale, req.CountAll, func(r fsm.Reader) {
		found := countReady(r, queue.Name, false)
		mu.Lock()
		defer mu.Unlock()
		ready = sumReady(ready, found)
	})
	if err != nil {
		return err
	}
	queue.Backlog = backlogOfQueue(ready, s.claims.of(queue.Name))
	queue.Backlog.Left = leftOf(left[queue.Name])
	return nil
}

// countLeft sums the remaining work of queues over all shards. It also calls the function also with each shard's reader,
// possibly from several goroutines at once. A full count (all) is slow, so it reads one shard at a time.
func (s *queueService) countLeft(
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
	for _, shard := range s.shards.Shards() {
		group.Go(func() error {
			return s.shards.View(groupCtx, shard, stale, func(r fsm.Reader) error {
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

// leftOf converts a draining queue's remaining work to its API form. It returns nil for nil.
func leftOf(l *fsm.QueueLeft) *carillonv1.QueueLeft {
	if l == nil {
		return nil
	}
	return &carillonv1.QueueLeft{Waiting: l.Waiting, Running: l.Running, RecurringJobs: l.Recurring, More: l.More}
}
