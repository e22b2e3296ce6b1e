package reads

import (
	"context"

	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/shard"
)

// maxDemandQueues limits the queues whose demand one shard counts.
const maxDemandQueues = 500

// Demands holds the cluster-wide demand for workers.
type Demands struct {
	ByQueue map[string]*query.Demand
	// More means that any queue, even one that is missing, may have more.
	More bool
}

// CountDemand returns the demand of a queue or, if the name is empty, of all queues with running or due executions. It reads
// stored rows, because a dispatcher neither loads a queue nor obtains its permits until the queue has workers.
func CountDemand(ctx context.Context, s shard.Source, queue string, nowMS int64) (*Demands, error) {
	maxRows := shard.Budget(maxReadyCounted, len(s.Shards()))
	read := shard.Reading(s, false, func(_ uint32, r rows.Reader) (part Demands, _ error) {
		part.ByQueue, part.More = query.CountDemand(interruptibleReader{r, ctx.Err}, queue, nowMS, maxRows, maxDemandQueues)
		return part, ctx.Err()
	})
	return shard.WithMap(s, func(m *shard.Map) (*Demands, error) {
		sum := &Demands{ByQueue: map[string]*query.Demand{}}
		return sum, shard.Fold(ctx, m.Shards(), shard.Concurrency, read, func(part Demands) {
			sum.More = sum.More || part.More
			for name, d := range part.ByQueue {
				if known := sum.ByQueue[name]; known != nil {
					known.Add(d)
				} else {
					sum.ByQueue[name] = d
				}
			}
		})
	})
}
