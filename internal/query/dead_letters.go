package query

import (
	"cmp"
	"context"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/internal/shard"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// These bound one call of GroupDeadLetters. The first two are divided among the shards.
const (
	maxDeadScanRows    = 20_000
	maxDeadScanBytes   = 32 << 20
	maxTrackedGroups   = 1_000
	maxListedGroups    = 100
	maxDeadTenants     = 20
	maxDeadGroupQueues = 10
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

// GroupDeadLetters groups the dead letters that match f at nowMS by reason and error. visible says whether one is counted, and
// whether its error may be shown.
func GroupDeadLetters(
	ctx context.Context, s shard.Source, f fsm.ExecutionFilter, mode CountMode, nowMS int64, visible func(*storagev1.Execution) (counted, shown bool),
) (DeadLetters, error) {
	// The shards are read at different times. With a cutoff chosen afterwards, a purge would also delete the executions that died
	// in a shard that had already been read.
	f.DeadBeforeMS = min(nowMS+1, cmp.Or(f.DeadBeforeMS, math.MaxInt64))
	total, err := shard.WithMap(s, func(m *shard.Map) (*deadTally, error) {
		ids, total := shardsFor(m, f.Tenant, routingID(f)), newDeadTally()
		maxRows, maxBytes := maxDeadScanRows/len(ids), maxDeadScanBytes/len(ids)
		if mode.Exact {
			maxRows, maxBytes = math.MaxInt, math.MaxInt
		}
		return total, shard.Fold(ctx, ids, mode.concurrency(), shard.Reading(s, mode.Stale, func(_ uint32, r fsm.Reader) (*deadTally, error) {
			tally := newDeadTally()
			tally.tenants = fsm.TenantsWithDead(r, maxDeadTenants)
			tally.incomplete = fsm.ScanDead(interruptibleReader{r, ctx.Err}, f, maxRows, maxBytes, func(e *storagev1.Execution) {
				if counted, shown := visible(e); counted {
					tally.add(e, !shown)
				}
			})
			fsm.ScanDeadMembers(interruptibleReader{r, ctx.Err}, f, maxRows, func(e *storagev1.Execution) {
				if counted, _ := visible(e); counted {
					tally.blocked.addBehind(r, e)
				}
			})
			return tally, ctx.Err()
		}), total.merge)
	})
	dead := DeadLetters{
		Count: total.count, Incomplete: total.incomplete, LastQueues: map[string]string{}, BeforeMS: f.DeadBeforeMS, Tenants: total.tenants,
		Blocked: total.blocked,
	}
	// A complete count ends at its last death, which is earlier still, and so safer if a leader's clock is behind this node's.
	if !total.incomplete && total.count > 0 {
		dead.BeforeMS = total.lastMS + 1
	}
	for _, g := range total.largest() {
		dead.Groups, dead.LastQueues[g.lastID] = append(dead.Groups, g.message()), g.lastQueue
	}
	return dead, err
}

// deadTally counts dead letters by group.
type deadTally struct {
	groups map[deadGroupKey]*deadGroup
	// count and lastMS include the dead letters whose group is not tracked.
	count      uint64
	lastMS     int64
	incomplete bool
	// tenants are the first that have any dead letters.
	tenants []string
	blocked Blocked
}

type deadGroupKey struct {
	reason   storagev1.DeadReason
	pattern  string
	redacted bool
}

type deadGroup struct {
	deadGroupKey
	count                        uint64
	firstMS, lastMS              int64
	lastID, lastQueue, lastError string
	queues                       []string
}

func newDeadTally() *deadTally { return &deadTally{groups: map[deadGroupKey]*deadGroup{}} }

// add counts one dead letter. It copies the strings that it keeps, because they share memory with the execution's row.
func (t *deadTally) add(e *storagev1.Execution, redacted bool) {
	t.count, t.lastMS = t.count+1, max(t.lastMS, e.FinishedMs)
	key := deadGroupKey{reason: fsm.DeadReason(e), redacted: redacted}
	if !redacted {
		key.pattern = fsm.ErrorPattern(e.Error)
	}
	g := t.group(key)
	if g == nil {
		return
	}
	g.count, g.firstMS = g.count+1, min(g.firstMS, e.FinishedMs)
	g.addQueue(e.Template.GetQueue())
	if e.FinishedMs > g.lastMS {
		g.lastMS, g.lastID, g.lastQueue = e.FinishedMs, fsm.ExecutionID(e), strings.Clone(e.Template.GetQueue())
		if !redacted {
			g.lastError = strings.Clone(e.Error)
		}
	}
}

// group finds or adds a group. It returns nil if there are too many.
func (t *deadTally) group(key deadGroupKey) *deadGroup {
	g := t.groups[key]
	if g == nil && len(t.groups) < maxTrackedGroups {
		g = &deadGroup{deadGroupKey: key, firstMS: math.MaxInt64}
		t.groups[key] = g
	}
	return g
}

func (t *deadTally) merge(other *deadTally) {
	t.blocked.Add(other.blocked)
	t.count, t.lastMS, t.incomplete = t.count+other.count, max(t.lastMS, other.lastMS), t.incomplete || other.incomplete
	t.tenants = slices.Compact(slices.Sorted(slices.Values(slices.Concat(t.tenants, other.tenants))))
	t.tenants = t.tenants[:min(len(t.tenants), maxDeadTenants)]
	for _, part := range other.sorted() {
		g := t.group(part.deadGroupKey)
		if g == nil {
			continue
		}
		g.count, g.firstMS = g.count+part.count, min(g.firstMS, part.firstMS)
		for _, queue := range part.queues {
			g.addQueue(queue)
		}
		if part.lastMS > g.lastMS {
			g.lastMS, g.lastID, g.lastQueue, g.lastError = part.lastMS, part.lastID, part.lastQueue, part.lastError
		}
	}
}

// sorted returns the groups, largest first.
func (t *deadTally) sorted() []*deadGroup {
	return slices.SortedFunc(maps.Values(t.groups), func(a, b *deadGroup) int {
		return cmp.Or(cmp.Compare(b.count, a.count), cmp.Compare(b.lastMS, a.lastMS), cmp.Compare(a.pattern, b.pattern), cmp.Compare(a.reason, b.reason))
	})
}

func (t *deadTally) largest() []*deadGroup { return t.sorted()[:min(len(t.groups), maxListedGroups)] }

func (g *deadGroup) addQueue(queue string) {
	if i, found := slices.BinarySearch(g.queues, queue); !found && len(g.queues) < maxDeadGroupQueues {
		g.queues = slices.Insert(g.queues, i, strings.Clone(queue))
	}
}

func (g *deadGroup) message() *carillonv1.DeadLetterGroup {
	m := &carillonv1.DeadLetterGroup{
		Reason: carillonv1.DeadReason(g.reason), Pattern: g.pattern, Count: g.count, FirstTime: timeOf(g.firstMS), LastTime: timeOf(g.lastMS),
		LastExecutionId: g.lastID, LastError: g.lastError, Queues: g.queues, Redacted: g.redacted,
	}
	if !g.redacted {
		m.Id = fsm.DeadGroupID(g.reason, g.pattern)
	}
	return m
}
