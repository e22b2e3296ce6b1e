package reads

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/filters"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// deadTally counts failing executions by group.
type deadTally struct {
	isByLocation bool
	groups       map[deadGroupKey]*deadGroup
	// count and lastMS include the executions whose group is not tracked.
	count      uint64
	lastMS     int64
	incomplete bool
	// tenants are the first that have any dead letters.
	tenants []string
	blocked Blocked
}

// deadGroupKey has no id if the group is redacted.
type deadGroupKey struct {
	reason storagev1.DeadReason
	id     string
}

type deadGroup struct {
	deadGroupKey
	count, retryingCount uint64
	firstMS              int64
	last                 groupSample
	queues, tasks        []string
}

// groupSample is the execution of a group that failed last.
type groupSample struct {
	atMS                                       int64
	id, queue, error, errorType, errorLocation string
}

func newDeadTally(isByLocation bool) *deadTally {
	return &deadTally{isByLocation: isByLocation, groups: map[deadGroupKey]*deadGroup{}}
}

// add counts one failing execution. It copies the strings that it keeps, because they share memory with the execution's row.
func (t *deadTally) add(e *storagev1.Execution, f filters.Failure, redacted bool) {
	t.count, t.lastMS = t.count+1, max(t.lastMS, f.AtMS)
	firstMS, groupID := f.AtMS, f.PatternGroupID
	if t.isByLocation {
		firstMS, groupID = f.FirstMS(), f.GroupID
	} else {
		f.Type, f.Location = "", ""
	}
	key := deadGroupKey{reason: f.Reason}
	if !redacted {
		key.id = groupID()
	}
	g := t.group(key)
	if g == nil {
		return
	}
	g.count, g.firstMS = g.count+1, min(g.firstMS, firstMS)
	if e.State != storagev1.ExecutionState_EXECUTION_STATE_DEAD {
		g.retryingCount++
	}
	g.queues = addName(g.queues, e.Template.GetQueue())
	if redacted {
		f.Error, f.Type, f.Location = "", "", ""
	} else {
		g.tasks = addName(g.tasks, rows.TaskNameOf(f.Source).Name)
	}
	if f.AtMS > g.last.atMS {
		g.last = groupSample{
			f.AtMS, keys.ExecutionID(e), strings.Clone(e.Template.GetQueue()),
			strings.Clone(f.Error), strings.Clone(f.Type), strings.Clone(f.Location),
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
		g.count, g.retryingCount, g.firstMS = g.count+part.count, g.retryingCount+part.retryingCount, min(g.firstMS, part.firstMS)
		for _, queue := range part.queues {
			g.queues = addName(g.queues, queue)
		}
		for _, task := range part.tasks {
			g.tasks = addName(g.tasks, task)
		}
		if part.last.atMS > g.last.atMS {
			g.last = part.last
		}
	}
}

// sorted returns the groups, largest first.
func (t *deadTally) sorted() []*deadGroup {
	return slices.SortedFunc(maps.Values(t.groups), func(a, b *deadGroup) int {
		if order := cmp.Or(cmp.Compare(b.count, a.count), cmp.Compare(b.last.atMS, a.last.atMS)); order != 0 {
			return order
		}
		return cmp.Or(cmp.Compare(a.last.error, b.last.error), cmp.Compare(a.reason, b.reason), cmp.Compare(a.id, b.id))
	})
}

func (t *deadTally) largest() []*deadGroup { return t.sorted()[:min(len(t.groups), maxListedGroups)] }

// addName adds a queue or a task to a sorted list, unless that is full.
func addName(names []string, name string) []string {
	if i, found := slices.BinarySearch(names, name); !found && len(names) < maxDeadGroupNames {
		return slices.Insert(names, i, strings.Clone(name))
	}
	return names
}

func (g *deadGroup) message() *carillonv1.DeadLetterGroup {
	return &carillonv1.DeadLetterGroup{
		Id: g.id, Reason: carillonv1.DeadReason(g.reason), Pattern: filters.ErrorPattern(g.last.error), Count: g.count,
		RetryingCount: g.retryingCount, FirstTime: timeOf(g.firstMS), LastTime: timeOf(g.last.atMS), LastExecutionId: g.last.id,
		LastError: g.last.error, ErrorType: g.last.errorType, ErrorLocation: g.last.errorLocation, Queues: g.queues, Tasks: g.tasks,
		Redacted: g.id == "",
	}
}
