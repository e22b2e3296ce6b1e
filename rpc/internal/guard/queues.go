package guard

import (
	"context"
	"math"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/reads"
	"github.com/carillon-scheduler/carillon/shard/taskfigures"
)

// recentUse is how long a finished run shows that a tenant with very many jobs uses its queue.
const recentUse = 24 * time.Hour

// QueueView decides which queues a caller sees, with their settings and workers. A queue belongs to no tenant, so a grant for all queues
// of some tenants shows only those that these tenants use.
type QueueView struct {
	principal *access.Principal
	// Used has the queues that the caller's tenants use. Grants for all tenants add none.
	Used map[string]bool
}

// Shows reports whether the caller may see a queue.
func (v QueueView) Shows(queue string) bool {
	return v.Used[queue] || v.principal.Allows(access.Read, access.All, queue) || v.principal.NamesQueue(queue)
}

// ViewOfQueues reads the shards only if the caller is limited to some tenants. After an error, the view may show too few queues.
func (c *Caller) ViewOfQueues(ctx context.Context, shards shard.Source, stale bool, nowMS int64) (QueueView, error) {
	view := QueueView{principal: c.Effective}
	var tenants []string
	for _, g := range c.Effective.Grants {
		if !slices.Contains(g.Tenants, access.All) {
			tenants = append(tenants, g.Tenants...)
		}
	}
	if len(tenants) == 0 || c.MayRead(access.All, access.All) {
		return view, nil
	}
	slices.Sort(tenants)
	used, err := reads.FindUsedQueues(ctx, shards, stale, slices.Compact(tenants), c.MayRead)
	view.Used = used.Names
	if err != nil || !used.HasMoreJobs {
		return view, err
	}
	// The figures cannot be read in an outage, and then only add no queues.
	never := func(string, string) bool { return false }
	recent, _ := taskfigures.List(ctx, shards, &taskfigures.Query{
		Window: recentUse, NowMS: nowMS, MayRead: c.MayRead, MayReadNames: never,
	}, math.MaxInt)
	for _, task := range recent.GetTasks() {
		if task.Queue != "" {
			view.Used[task.Queue] = true
		}
	}
	return view, nil
}
