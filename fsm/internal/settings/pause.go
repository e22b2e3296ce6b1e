package settings

import (
	"fmt"
	"math"

	"github.com/carillon-scheduler/carillon/fsm/internal/filters"
	"github.com/carillon-scheduler/carillon/fsm/internal/keys"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// ReleaseTaskPrefix starts the ids of the tasks that release work after such a pause
// ends.
const ReleaseTaskPrefix = "release~"

// Pause is the pause described by one settings row.
type Pause struct {
	Scope   byte
	Name    string
	Version uint64
	// Tenant restricts the pause to one tenant's jobs. Empty means all tenants.
	Tenant string
	Holds  bool
	// Queue and labels restrict it further.
	Queue  string
	Labels []*storagev1.LabelSelector
	// UntilMS is when the pause ends automatically, or 0.
	UntilMS int64
	Resume  storagev1.CatchUp
}

func PauseOfQueue(q *storagev1.QueueSettings) Pause {
	p := PauseOf(q.GetPause(), QueuePaused(q))
	p.Scope, p.Name, p.Version, p.Queue = keys.ScopeQueue, q.GetName(), q.GetVersion(), q.GetName()
	return p
}

func PauseOfTenant(t *storagev1.TenantSettings) Pause {
	p := PauseOf(t.GetPause(), TenantPaused(t))
	p.Scope, p.Name, p.Version, p.Tenant = keys.ScopeTenant, t.GetName(), t.GetVersion(), t.GetName()
	return p
}

func PauseOfRule(r *storagev1.PauseRule) Pause {
	p := PauseOf(r.GetPause(), RulePauses(r))
	p.Scope, p.Name, p.Version, p.Tenant, p.Labels = keys.ScopeRule, r.GetId(), r.GetVersion(), r.GetTenant(), r.GetLabels()
	return p
}

func PauseOf(p *storagev1.Pause, holds bool) Pause {
	return Pause{Holds: holds, UntilMS: p.GetUntilMs(), Resume: p.GetResume()}
}

// QueuePaused reports whether a shard's row of a queue's settings, nil if there is none, pauses the queue.
func QueuePaused(q *storagev1.QueueSettings) bool {
	return q.GetPaused() && !q.GetDeleted() && !q.GetPause().GetOver()
}

// TenantPaused is QueuePaused for a tenant.
func TenantPaused(t *storagev1.TenantSettings) bool {
	return t.GetPaused() && !t.GetDeleted() && !t.GetPause().GetOver()
}

func RulePauses(r *storagev1.PauseRule) bool {
	return r != nil && !r.Deleted && !r.GetPause().GetOver()
}

// String names what is paused, for events and ids of tasks.
func (p *Pause) String() string {
	switch p.Scope {
	case keys.ScopeQueue:
		return "queue:" + p.Name
	case keys.ScopeTenant:
		return "tenant:" + p.Name
	default:
		return "rule:" + p.Name
	}
}

// TimerKey returns the key of the pause's end timer, or nil.
func (p *Pause) TimerKey() []byte {
	if !p.Holds || p.UntilMS == 0 {
		return nil
	}
	return keys.PauseTimer(p.UntilMS, p.Scope, p.Name)
}

func RuleMatches(r *storagev1.PauseRule, tenant string, labels []*storagev1.KeyValue) bool {
	return (r.Tenant == "" || r.Tenant == tenant) && filters.MatchesAll(r.Labels, labels)
}

// ReleaseTask returns a new task that releases what p stopped.
func (p *Pause) ReleaseTask(resume storagev1.CatchUp, nowMS int64) *storagev1.Task {
	return &storagev1.Task{
		Id: fmt.Sprintf("%s%s~%d", ReleaseTaskPrefix, p, p.Version), Kind: storagev1.TaskKind_TASK_KIND_RELEASE,
		Filter: &storagev1.Filter{Tenant: p.Tenant, Queue: p.Queue, Labels: p.Labels}, Resume: resume, CreatedMs: nowMS, UpdatedMs: nowMS,
	}
}

// EndMS returns when a pause ends: 0 if it is not in effect, and math.MaxInt64 if it lasts until it is resumed.
func (p *Pause) EndMS() int64 {
	switch {
	case !p.Holds:
		return 0
	case p.UntilMS == 0:
		return math.MaxInt64
	}
	return p.UntilMS
}
