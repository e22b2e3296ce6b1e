package reads

import (
	"context"

	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/shard"
)

// maxLeftCounted limits how many rows per shard are scanned to count the remaining work of draining queues; see shard.Budget.
const maxLeftCounted = 10_000

// CountLeft returns the remaining work of each of the draining queues.
func CountLeft(ctx context.Context, s shard.Source, queues []string, mode CountMode, nowMS int64) (map[string]*carillonv1.QueueLeft, error) {
	if len(queues) == 0 {
		return nil, nil
	}
	left, _, err := countLeft(ctx, s, queues, mode, nowMS, func(rows.Reader) []readyCount { return nil })
	return left, err
}

// DrainingBacklog returns the ready executions and the remaining work of a draining queue, from the same snapshots.
func DrainingBacklog(ctx context.Context, s shard.Source, queue string, mode CountMode, nowMS int64) (*carillonv1.QueueBacklog, error) {
	most := readyLimitsFor(len(s.Shards()), false)
	left, ready, err := countLeft(ctx, s, []string{queue}, mode, nowMS, func(r rows.Reader) []readyCount { return countReady(r, queue, most) })
	backlog := ready.backlog(queue)
	backlog.Left = left[queue]
	return backlog, err
}

func countLeft(
	ctx context.Context, s shard.Source, queues []string, mode CountMode, nowMS int64, readReady func(rows.Reader) []readyCount,
) (map[string]*carillonv1.QueueLeft, readySums, error) {
	type part struct {
		left  map[string]*query.QueueLeft
		ready []readyCount
	}
	type total struct {
		left  map[string]*query.QueueLeft
		ready readySums
	}
	maxRows := shard.Budget(maxLeftCounted, len(s.Shards()))
	read := shard.Reading(s, mode.Stale, func(_ uint32, r rows.Reader) (part, error) {
		left := newLeft(queues)
		query.CountLeft(r, left, func(rows int) bool { return ctx.Err() != nil || !mode.Exact && rows >= maxRows })
		deferred, more := countDeferred(r, rows.ReadMeta(r), nowMS, readyLimitsFor(len(s.Shards()), mode.Exact).queue)
		for i, due := range deferred {
			deferred[i].more = more
			if l := left[due.name]; l != nil {
				l.Waiting -= min(l.Waiting, due.oneShots+due.retries)
			}
		}
		return part{left, append(readReady(r), deferred...)}, ctx.Err()
	})
	sum, err := shard.WithMap(s, func(m *shard.Map) (total, error) {
		sum := total{newLeft(queues), readySums{}}
		return sum, shard.Fold(ctx, m.Shards(), mode.concurrency(), read, func(p part) {
			sum.ready.add(p.ready)
			for name, l := range p.left {
				sum.left[name].Add(*l)
			}
		})
	})
	left := map[string]*carillonv1.QueueLeft{}
	for name, l := range sum.left {
		left[name] = &carillonv1.QueueLeft{Waiting: l.Waiting, Running: l.Running, RecurringJobs: l.Recurring, More: l.More}
	}
	return left, sum.ready, err
}

func newLeft(queues []string) map[string]*query.QueueLeft {
	all := make(map[string]*query.QueueLeft, len(queues))
	for _, name := range queues {
		all[name] = &query.QueueLeft{}
	}
	return all
}
