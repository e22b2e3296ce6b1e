// Package settings decodes and caches the settings of queues and tenants, and the pause rules.
// Package admin writes them. Each machine and each check has its own Cache, which is not safe for
// concurrent use.
//
// A pause of a queue, of a tenant or by a label rule is one settings row, which is
// consulted when a job fires and when an execution is claimed. It is in effect from
// the entry that stores it until the entry that replaces it or fires its end timer.
// Whether it is in effect is thus replicated state, not a comparison with a clock that
// another leader might read differently.
//
// The package is not stable: any release may change it.
package settings

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/filters"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Cache holds a shard's decoded settings of queues and tenants, and its pause rules.
type Cache struct {

	// The maps are by name. Only the methods of Cache change them.
	Queues  map[string]*storagev1.QueueSettings
	Tenants map[string]*storagev1.TenantSettings
	Rules   map[string]*storagev1.PauseRule
	// ExactQueues counts the queues that have or had exact_key_limits.
	ExactQueues int
	// limited counts the queues and tenants that have limits.
	limited int
	// holding are the pause rules that are in effect, in id order.
	holding []*storagev1.PauseRule
}

// Limits returns the limits in effect for a queue or tenant, or nil.
func (c *Cache) Limits(of storagev1.LimitOf, name string) *storagev1.Limits {
	switch of {
	case storagev1.LimitOf_LIMIT_OF_QUEUE:
		return QueueLimits(c.Queues[name])
	case storagev1.LimitOf_LIMIT_OF_TENANT:
		return TenantLimits(c.Tenants[name])
	default:
		return nil
	}
}

// HasLimits reports whether any queue or tenant has limits.
func (c *Cache) HasLimits() bool { return c.limited > 0 }

// Retry returns the retry policy of a template's queue at a level, or nil. t may be nil.
func (c *Cache) Retry(t *storagev1.Template, level uint32) *storagev1.RetryPolicy {
	if level < bound.QueueRetryLevel {
		return nil
	}
	return c.Queues[t.GetQueue()].GetRetry()
}

func NewCache() *Cache {
	return &Cache{
		Queues: map[string]*storagev1.QueueSettings{}, Tenants: map[string]*storagev1.TenantSettings{}, Rules: map[string]*storagev1.PauseRule{},
	}
}

func (c *Cache) Load(r rows.Reader) {
	rows.ScanKind(r, keys.KindSettings, func(key, value []byte) bool {
		k := keys.Read(key, keys.KindSettings)
		_, name := k.Byte(), k.Name()
		s, ok := Decode(key, value)
		if !ok || !k.End() {
			panic(keys.Corrupt(key))
		}
		c.Put(name, s)
		return true
	})
}

// Get returns the cached row of a queue, tenant or rule. It is empty if there is none.
func (c *Cache) Get(of byte, name string) Row {
	switch of {
	case keys.ScopeQueue:
		return Row{Queue: c.Queues[name]}
	case keys.ScopeTenant:
		return Row{Tenant: c.Tenants[name]}
	default:
		return Row{Rule: c.Rules[name]}
	}
}

// Put caches a row.
func (c *Cache) Put(name string, s Row) {
	switch {
	case s.Queue != nil:
		old := c.Queues[name]
		c.Queues[name] = s.Queue
		c.ExactQueues += countIf(s.Queue.ExactKeyChanges > 0) - countIf(old.GetExactKeyChanges() > 0)
		c.limited += countIf(QueueLimits(s.Queue) != nil) - countIf(QueueLimits(old) != nil)
	case s.Tenant != nil:
		c.limited += countIf(TenantLimits(s.Tenant) != nil) - countIf(TenantLimits(c.Tenants[name]) != nil)
		c.Tenants[name] = s.Tenant
	default:
		c.Rules[name] = s.Rule
		c.indexRule(s.Rule)
	}
}

func countIf(is bool) int {
	if is {
		return 1
	}
	return 0
}

// Forget removes a tombstone. A queue must never have had exact_key_limits.
func (c *Cache) Forget(of byte, name string) {
	switch of {
	case keys.ScopeQueue:
		delete(c.Queues, name)
	case keys.ScopeTenant:
		delete(c.Tenants, name)
	default:
		delete(c.Rules, name)
	}
}

// PutCopy caches a copy of a row that shares no memory with the log entry, and returns
// the row's key and value.
func (c *Cache) PutCopy(s Row) (key, value []byte) {
	p := s.Pause()
	key, value = keys.Settings(p.Scope, p.Name), s.Encode()
	kept, ok := Decode(key, value)
	if !ok {
		panic(keys.Corrupt(key))
	}
	c.Put(kept.Pause().Name, kept)
	return key, value
}

// indexRule records whether a rule is in effect.
func (c *Cache) indexRule(r *storagev1.PauseRule) {
	i, found := slices.BinarySearchFunc(c.holding, r.Id, func(h *storagev1.PauseRule, id string) int { return strings.Compare(h.Id, id) })
	if found {
		c.holding = slices.Delete(c.holding, i, i+1)
	}
	if RulePauses(r) {
		c.holding = slices.Insert(c.holding, i, r)
	}
}

// Paused reports whether e's queue or tenant is paused.
func (c *Cache) Paused(e *storagev1.Execution) bool {
	return QueuePaused(c.Queues[e.Template.GetQueue()]) || TenantPaused(c.Tenants[e.Tenant])
}

// Stopped reports whether any pause, its own or an indirect one, stops a recurring
// job. None of its occurrences are decided meanwhile.
func (c *Cache) Stopped(tenant string, j *storagev1.Job) bool {
	return j.State == storagev1.JobState_JOB_STATE_PAUSED || c.PausedIndirectly(tenant, j)
}

// PausedIndirectly reports whether the pause of its queue, its tenant or a rule stops
// a recurring job.
func (c *Cache) PausedIndirectly(tenant string, j *storagev1.Job) bool {
	return QueuePaused(c.Queues[j.Template.GetQueue()]) || TenantPaused(c.Tenants[tenant]) || c.PausedByRule(tenant, j.Labels)
}

// PausedByRule reports whether a rule stops the jobs of a tenant that have these labels.
func (c *Cache) PausedByRule(tenant string, labels []*storagev1.KeyValue) bool {
	return slices.ContainsFunc(c.holding, func(r *storagev1.PauseRule) bool { return RuleMatches(r, tenant, labels) })
}

// HasRules reports whether any pause rule is in effect for a tenant.
func (c *Cache) HasRules(tenant string) bool {
	return slices.ContainsFunc(c.holding, func(r *storagev1.PauseRule) bool { return r.Tenant == "" || r.Tenant == tenant })
}

// TenantGone reports whether a tenant was deleted, or is being deleted.
func (c *Cache) TenantGone(tenant string) bool {
	t := c.Tenants[tenant]
	return t.GetDeleting() || t.GetDeleted()
}

// Retention is how long an ended execution with a template is kept.
func (c *Cache) Retention(tenant string, t *storagev1.Template) int64 {
	return RetentionMS(t, c.Queues[t.GetQueue()], c.Tenants[tenant])
}

func (c *Cache) DeadRetention(e *storagev1.Execution) int64 {
	if ms := c.Queues[e.Template.GetQueue()].GetDeadRetentionMs(); ms > 0 {
		return min(ms, bound.MaxDurationMS)
	}
	return bound.DefaultDeadRetentionMS
}

// DrainRefusal returns a refusal if the queue is draining, or nil. Callers handle
// retries of accepted requests first, because those are not new work.
func (c *Cache) DrainRefusal(queue string) *result.Refusal { return DrainRefusal(c.Queues[queue]) }

// StepDrainRefusal is DrainRefusal for the queues of a workflow's steps.
func (c *Cache) StepDrainRefusal(t *storagev1.Template) *result.Refusal {
	for _, step := range t.GetSteps() {
		if r := c.DrainRefusal(step.Queue); r != nil {
			return result.Refuse(r.Code, "step %q: %s", step.Name, r.Message)
		}
	}
	return nil
}

// NewWorkRefusal returns a refusal if the tenant is over its quota or the queue is draining,
// or nil if new work is accepted.
func (c *Cache) NewWorkRefusal(overQuota, queue string) *result.Refusal {
	if overQuota != "" {
		return QuotaRefusal(overQuota)
	}
	return c.DrainRefusal(queue)
}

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
