package reads

import (
	"cmp"
	"context"
	"math"

	"github.com/carillon-scheduler/carillon/fsm/filters"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/shard"
)

// These bound one call of GroupDeadLetters. The first two are divided among the shards.
const (
	maxDeadScanRows   = 20_000
	maxDeadScanBytes  = 32 << 20
	maxTrackedGroups  = 1_000
	maxListedGroups   = 100
	maxDeadTenants    = 20
	maxDeadGroupNames = 10
)

// DeadLetters summarizes dead letters.
type DeadLetters struct {
	// Groups are the largest groups, largest first. Count also includes the others.
	Groups     []*carillonv1.DeadLetterGroup
	Count      uint64
	Incomplete bool
	// LastQueues maps the id of each group's last execution to its queue.
	LastQueues map[string]string
	// BeforeMS is a cutoff that excludes the executions that died during the count.
	BeforeMS int64
	// Tenants are the first that have any dead letters.
	Tenants []string
	// Blocked are the jobs that wait for them.
	Blocked Blocked
}

// Grouping says how GroupDeadLetters counts.
type Grouping struct {
	CountMode
	// ByLocation groups by task, error type and location where those are known.
	ByLocation bool
	// Access reports whether the executions of a queue are counted, and whether their errors may be shown.
	Access func(queue string) (counted, shown bool)
}

// GroupDeadLetters groups the dead letters that match f at nowMS by cause. If f.Failing is set, it includes the executions that are being
// retried.
func GroupDeadLetters(ctx context.Context, s shard.Source, f *storagev1.Selection, g Grouping, nowMS int64) (DeadLetters, error) {
	// The shards are read at different times. With a cutoff chosen afterwards, a purge would also delete the executions that died
	// in a shard that had already been read. Retries get no cutoff, because they would be missed whenever they have just failed again.
	dying := f.CloneVT()
	dying.BeforeMs = min(nowMS+1, cmp.Or(f.BeforeMs, math.MaxInt64))
	total, err := shard.WithMap(s, func(m *shard.Map) (*deadTally, error) {
		ids, total := shardsFor(m, f.Tenant, routingID(f)), newDeadTally(g.ByLocation)
		maxRows, maxBytes := maxDeadScanRows/len(ids), maxDeadScanBytes/len(ids)
		if g.Exact {
			maxRows, maxBytes = math.MaxInt, math.MaxInt
		}
		return total, shard.Fold(ctx, ids, g.concurrency(), shard.Reading(s, g.Stale, func(_ uint32, r rows.Reader) (*deadTally, error) {
			tally := newDeadTally(g.ByLocation)
			tally.tenants = query.TenantsWithDead(r, maxDeadTenants)
			r = interruptibleReader{r, ctx.Err}
			count := func(e *storagev1.Execution) {
				failure, isFailing := filters.FailureOf(r, e)
				if counted, shown := g.Access(e.Template.GetQueue()); counted && isFailing {
					tally.add(e, g.visiblePart(e, failure), !shown)
				}
			}
			if filters.MayHaveState(f, storagev1.ExecutionState_EXECUTION_STATE_DEAD) {
				tally.incomplete = query.ScanDead(r, dying, maxRows, maxBytes, count)
			}
			if f.Failing && query.ScanRetried(r, f, maxRows, maxBytes, count) {
				tally.incomplete = true
			}
			query.ScanDeadMembers(r, dying, maxRows, func(e *storagev1.Execution) {
				if counted, _ := g.Access(e.Template.GetQueue()); counted {
					tally.blocked.addBehind(r, e)
				}
			})
			return tally, ctx.Err()
		}), total.merge)
	})
	dead := DeadLetters{
		Count: total.count, Incomplete: total.incomplete, LastQueues: map[string]string{}, BeforeMS: dying.BeforeMs,
		Tenants: total.tenants, Blocked: total.blocked,
	}
	// A complete count ends at its last death, which is earlier still, and so safer if a leader's clock is behind this node's.
	if !total.incomplete && total.count > 0 {
		dead.BeforeMS = min(dead.BeforeMS, total.lastMS+1)
	}
	for _, group := range total.largest() {
		dead.Groups, dead.LastQueues[group.last.id] = append(dead.Groups, group.message()), group.last.queue
	}
	return dead, err
}

// visiblePart leaves out what a workflow run's failure has from a step in a queue whose errors may not be shown.
func (g Grouping) visiblePart(e *storagev1.Execution, f filters.Failure) filters.Failure {
	if counted, shown := g.Access(f.Source.Template.GetQueue()); !counted || !shown {
		f.Source, f.Type, f.Location = e, "", ""
	}
	return f
}
