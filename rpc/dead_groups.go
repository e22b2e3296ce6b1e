package rpc

import (
	"cmp"
	"context"
	"maps"
	"math"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/internal/access"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// These bound one call of GroupDeadLetters. The first two are divided among the shards.
const (
	maxDeadScanRows     = 20_000
	maxDeadScanBytes    = 32 << 20
	maxTrackedGroups    = 1_000
	maxListedGroups     = 100
	maxDeadTenants      = 20
	maxDeadGroupQueues  = 10
	deadGroupIDLength   = 16
	deadGroupIDAlphabet = "0123456789abcdef"
)

func (v *violations) deadGroup(field, id string) {
	if id != "" && (len(id) != deadGroupIDLength || strings.Trim(id, deadGroupIDAlphabet) != "") {
		v.add(field, "must be the id of a group of dead letters, which is %d lowercase hexadecimal digits", deadGroupIDLength)
	}
}

func (s *backlogService) groupDeadLetters(
	ctx context.Context, req *carillonv1.GroupDeadLettersRequest,
) (*carillonv1.GroupDeadLettersResponse, error) {
	var v violations
	v.optionalName("tenant", req.Tenant)
	v.optionalName("queue", req.Queue)
	v.optionalName("job_id", req.JobId)
	v.text("error_contains", req.ErrorContains, maxReasonBytes)
	v.deadReason("reason", req.Reason)
	v.deadGroup("group", req.Group)
	nowMS := s.clock.NowMS()
	filter := fsm.ExecutionFilter{
		Tenant: cmp.Or(req.Tenant, defaultName), Queue: req.Queue, JobID: req.JobId, Reason: storagev1.DeadReason(req.Reason),
		DeadBeforeMS: v.instant("dead_before", req.DeadBefore, nowMS), ErrorContains: req.ErrorContains, DeadGroup: req.Group,
	}
	if err := v.err(); err != nil {
		return nil, err
	}
	if req.CountAll {
		release, err := acquireScan(ctx, s.countingAll, "too many calls are counting all dead letters at once")
		if err != nil {
			return nil, err
		}
		defer release()
	}
	// The shards are read at different times. With a cutoff chosen afterwards, a purge would also delete the executions that died
	// in a shard that had already been read.
	filter.DeadBeforeMS = min(nowMS+1, cmp.Or(filter.DeadBeforeMS, math.MaxInt64))
	tally, err := s.tallyDead(ctx, filter, req.CountAll)
	if err != nil {
		return nil, err
	}
	// A complete count ends at its last death, which is earlier still, and so safer if a leader's clock is behind this node's.
	beforeMS := filter.DeadBeforeMS
	if !tally.incomplete && tally.count > 0 {
		beforeMS = tally.lastMS + 1
	}
	res := &carillonv1.GroupDeadLettersResponse{Count: tally.count, Incomplete: tally.incomplete, DeadBefore: timeOf(beforeMS)}
	for _, g := range tally.largest() {
		callOf(ctx).noteQueue(g.lastID, g.lastQueue)
		res.Groups = append(res.Groups, g.message())
	}
	res.OtherTenants = keep(tally.tenants, func(t string) bool { return t != filter.Tenant && callOf(ctx).mayRead(t, access.All) })
	return res, nil
}

// tallyDead groups the matching dead letters that the caller may read. Counting all of them is slow, so it reads one shard at a time.
func (s *backlogService) tallyDead(ctx context.Context, filter fsm.ExecutionFilter, countAll bool) (*deadTally, error) {
	shards := s.shards.Shards()
	if filter.JobID != "" {
		shards = []uint32{s.shards.ShardOf(filter.Tenant, filter.JobID)}
	}
	maxRows, maxBytes, window := maxDeadScanRows/len(shards), maxDeadScanBytes/len(shards), maxShardWindow
	if countAll {
		maxRows, maxBytes, window = math.MaxInt, math.MaxInt, 1
	}
	caller, total := callOf(ctx), newDeadTally()
	var mu sync.Mutex
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(window)
	for _, shard := range shards {
		group.Go(func() error {
			var tally *deadTally
			err := s.shards.View(ctx, shard, false, func(r fsm.Reader) error {
				tally = newDeadTally()
				tally.tenants = fsm.TenantsWithDead(r, maxDeadTenants)
				tally.incomplete = fsm.ScanDead(interruptibleReader{r, ctx.Err}, filter, maxRows, maxBytes, func(e *storagev1.Execution) {
					if queue := cmp.Or(e.Template.GetQueue(), access.All); caller.mayRead(e.Tenant, queue) {
						tally.add(e, !caller.effective.Allows(access.ReadPayloads, e.Tenant, queue))
					}
				})
				return ctx.Err()
			})
			if err == nil {
				mu.Lock()
				defer mu.Unlock()
				total.merge(tally)
			}
			return err
		})
	}
	return total, group.Wait()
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
