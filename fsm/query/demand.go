package query

import (
	"math"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/permits"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/settings"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// This file counts the executions that could occupy a worker now, for autoscalers. A Demand is for one goroutine.

const (
	// demandWindowMS is how far ahead a rate limit admits starts. Workers keep its token bucket empty, so the bucket's level
	// would hide that more of them are needed.
	demandWindowMS = 1000
	// lookupRows is the cost of a seek or a single read, in scanned rows. For a shard on another node, each is a round trip.
	lookupRows = 8
	// A count reads up to sharedBudgets times one queue's budget in the ready rows of all queues.
	sharedBudgets = 5
	unlimited     = math.MaxInt32
)

// Demand counts a queue's executions that are running or could start, in one shard or several. Pauses and per-key limits are
// applied as each shard is counted. Cluster-wide limits are applied to the sum, so the placement of permits does not matter.
type Demand struct {
	Running int
	// More means that not all of the queue's ready executions were examined.
	More bool

	concurrency, starts int
	tenants             map[string]*allowance
}

// allowance counts due executions, of which at most limit may start.
type allowance struct{ due, limit int }

func (a *allowance) isFull() bool { return a.due >= a.limit }

// Add adds the demand in another shard, which must not be used afterwards.
func (d *Demand) Add(other *Demand) {
	d.Running, d.More = d.Running+other.Running, d.More || other.More
	d.concurrency, d.starts = min(d.concurrency, other.concurrency), min(d.starts, other.starts)
	for name, a := range other.tenants {
		if own := d.tenants[name]; own != nil {
			a.due, a.limit = a.due+own.due, min(a.limit, own.limit)
		}
		d.tenants[name] = a
	}
}

// Startable returns the number of due executions that lack only a worker.
func (d *Demand) Startable() (n int) {
	for _, a := range d.tenants {
		n += min(a.due, a.limit)
	}
	if d.More {
		n = max(n, 1) // the executions of paused jobs may hide others, and only a worker's claim sets them aside
	}
	return min(n, d.capacity())
}

func (d *Demand) capacity() int { return max(0, min(d.starts, d.concurrency-d.Running)) }

// CountDemand returns a shard's demand in one queue or, if the name is empty, in up to
// maxQueues queues. It examines at most maxRows ready executions of a queue. more means
// that it left out due timers or queues.
func CountDemand(r rows.Reader, queue string, nowMS int64, maxRows, maxQueues int) (byQueue map[string]*Demand, more bool) {
	c := &demandCounter{r: r, nowMS: nowMS, maxQueues: maxQueues, only: queue, queues: map[string]*queueDemand{}}
	if queue != "" {
		c.queue(queue)
	}
	meta := rows.ReadMeta(r)
	c.countLeases(meta.GetLeased())
	if meta.GetQuarantine() == nil {
		c.loadPauses(maxRows)
		if meta.GetReady() > 0 {
			names := c.readyQueues()
			for _, name := range names {
				c.countReady(c.queues[name], min(maxRows, sharedBudgets*maxRows/len(names)))
			}
		}
		c.countTimers(meta.GetLowWaterMs(), maxRows)
	}
	byQueue = map[string]*Demand{}
	for name, q := range c.queues {
		byQueue[name] = q.Demand
	}
	return byQueue, c.more
}

// demandCounter counts the demand in one snapshot of a shard.
type demandCounter struct {
	r     rows.Reader
	nowMS int64
	// only is the queue to count, or empty for up to maxQueues.
	only      string
	maxQueues int

	tenants map[string]*storagev1.TenantSettings
	stops   map[keys.JobRef]rows.Stop
	rules   []*storagev1.PauseRule

	queues map[string]*queueDemand
	// budget is the number of rows that the current scan may still read.
	budget int
	more   bool
}

// queueDemand is a Demand while it is being counted.
type queueDemand struct {
	*Demand
	name         string
	limits       *storagev1.Limits
	due          int
	runningByKey map[tenantKey]int
	byKey        map[tenantKey]*allowance
}

type tenantKey struct{ tenant, key string }

func (q *queueDemand) limitsKeys() bool {
	return q.limits.GetKeyConcurrency() > 0 || q.limits.GetKeyRate() != nil
}

// queue returns a queue's count, or nil if the queue is not counted.
func (c *demandCounter) queue(name string) *queueDemand {
	if q := c.queues[name]; q != nil || name == "" || c.only != "" && name != c.only {
		return q
	}
	if len(c.queues) == c.maxQueues {
		c.more = true
		return nil
	}
	s := settings.ReadQueue(c.r, name)
	q := &queueDemand{
		Demand: &Demand{concurrency: unlimited, tenants: map[string]*allowance{}},
		name:   name, limits: settings.QueueLimits(s), runningByKey: map[tenantKey]int{}, byKey: map[tenantKey]*allowance{},
	}
	if n := q.limits.GetConcurrency(); n > 0 {
		q.concurrency = int(n)
	}
	if !settings.QueuePaused(s) {
		q.starts = c.starts(q.limits.GetRate(), func() int64 { return permits.NextStartMS(c.r, storagev1.LimitOf_LIMIT_OF_QUEUE, name, c.nowMS) })
	}
	c.queues[name] = q
	return q
}

// starts returns how many starts a rate, which may be nil, admits within the window.
func (c *demandCounter) starts(rate *storagev1.Rate, readNextMS func() int64) int {
	if rate == nil {
		return unlimited
	}
	scaled := int64(rate.Starts) * demandWindowMS
	if scaled < rate.PerMs {
		if c.budget -= lookupRows; readNextMS() > c.nowMS+demandWindowMS {
			return 0
		}
	}
	return int((scaled + rate.PerMs - 1) / rate.PerMs)
}

func (c *demandCounter) tenant(q *queueDemand, name string) *allowance {
	a := q.tenants[name]
	if a == nil {
		a = &allowance{}
		if s := c.tenants[name]; !settings.TenantPaused(s) && !s.GetDeleting() && !s.GetDeleted() {
			a.limit = c.starts(settings.TenantLimits(s).GetRate(), func() int64 {
				return permits.NextStartMS(c.r, storagev1.LimitOf_LIMIT_OF_TENANT, name, c.nowMS)
			})
		}
		q.tenants[name] = a
	}
	return a
}

func (c *demandCounter) key(q *queueDemand, k tenantKey) *allowance {
	if k.key == "" || !q.limitsKeys() {
		return &allowance{limit: unlimited}
	}
	a := q.byKey[k]
	if a == nil {
		a = &allowance{limit: c.starts(q.limits.KeyRate, func() int64 {
			e := &storagev1.Execution{Tenant: k.tenant, Template: &storagev1.Template{Queue: q.name, FairnessKey: k.key}}
			return permits.NextKeyStartMS(c.r, e, q.limits.KeyRate, c.nowMS)
		})}
		if n := int(q.limits.KeyConcurrency); n > 0 {
			a.limit = min(a.limit, n-q.runningByKey[k])
		}
		q.byKey[k] = a
	}
	return a
}

// loadPauses reads the tenants, the pause rules and up to limit stop markers. Missing a marker can only raise the demand.
func (c *demandCounter) loadPauses(limit int) {
	c.tenants, c.stops = map[string]*storagev1.TenantSettings{}, map[keys.JobRef]rows.Stop{}
	settings.ScanTenants(c.r, func(t *storagev1.TenantSettings) { c.tenants[t.Name] = t })
	settings.ScanPauseRules(c.r, func(rule *storagev1.PauseRule) {
		if settings.RulePauses(rule) {
			c.rules = append(c.rules, rule)
		}
	})
	rows.ScanKind(c.r, keys.KindStop, func(key, value []byte) bool {
		tenant, jobID, _ := keys.ParseJob(key, keys.KindStop)
		c.stops[keys.JobRef{Tenant: tenant, JobID: jobID}], _ = rows.DecodeStop(value)
		return len(c.stops) < limit
	})
}

// isStopped reports whether an execution's job is deleted or paused. The incarnation is 0 for the current one.
func (c *demandCounter) isStopped(id *keys.Identity) bool {
	if s := c.stops[keys.JobRef{Tenant: id.Tenant, JobID: id.JobID}]; s.Paused || id.Incarnation != 0 && id.Incarnation <= s.DeletedTo {
		return true
	}
	var job *storagev1.Job
	for _, rule := range c.rules {
		if job == nil && (rule.Tenant == "" || rule.Tenant == id.Tenant) {
			job, c.budget = rows.ReadJob(c.r, id.Tenant, id.JobID), c.budget-lookupRows
		}
		if job != nil && settings.RuleMatches(rule, id.Tenant, job.Labels) {
			return true
		}
	}
	return false
}

// add counts a due execution if it could start. It reports whether its tenant or key admits no more.
func (c *demandCounter) add(q *queueDemand, id *keys.Identity, fairnessKey string) (isFull bool) {
	tenant := c.tenant(q, id.Tenant)
	if tenant.isFull() {
		return true
	}
	key := c.key(q, tenantKey{id.Tenant, fairnessKey})
	if isFull = key.isFull(); !isFull && !c.isStopped(id) {
		q.due, tenant.due, key.due = q.due+1, tenant.due+1, key.due+1
	}
	return isFull
}

// countLeases reads all of the shard's leases, whose number the workers' slots bound. With a budget, other queues could use it up,
// and a busy queue would appear idle and lose its workers.
func (c *demandCounter) countLeases(left uint64) {
	if left == 0 {
		return
	}
	rows.ScanKind(c.r, keys.KindLeased, func(key, value []byte) bool {
		if q := c.queue(string(rows.QueueIn(key, value))); q != nil {
			if q.Running++; q.limitsKeys() {
				e := rows.DecodeExecution(key, value)
				q.runningByKey[tenantKey{e.Tenant, e.Template.GetFairnessKey()}]++
			}
		}
		left--
		return left > 0
	})
}

// readyQueues returns the counted queues that may have ready executions.
func (c *demandCounter) readyQueues() (names []string) {
	if c.only != "" {
		return []string{c.only}
	}
	for start := []byte{keys.KindReady}; ; {
		key, _ := rows.First(c.r, start, []byte{keys.KindReady + 1})
		if key == nil {
			return names
		}
		k := keys.Read(key, keys.KindReady)
		q := c.queue(k.Name())
		if q == nil {
			return names
		}
		names, start = append(names, q.name), keys.PrefixEnd(keys.ReadyQueuePrefix(q.name))
	}
}

// countReady seeks past the backlog of a tenant or key that admits no more, so that it cannot hide the work behind it.
func (c *demandCounter) countReady(q *queueDemand, budget int) {
	c.budget = budget
	for span := keys.PrefixSpan(keys.ReadyQueuePrefix(q.name)); span.Start != nil && q.due < q.capacity(); {
		var next []byte
		skipped := 0
		c.r.Scan(span.Start, span.End, func(key, _ []byte) bool {
			if c.budget--; c.budget < 0 {
				q.More = true
				return false
			}
			id, _, fairnessKey, priority, ok := keys.ParseReady(key)
			switch {
			case !ok:
				panic(keys.Corrupt(key))
			case !c.add(q, &id, fairnessKey):
				skipped = 0
			case skipped < lookupRows:
				skipped++
			case q.tenants[id.Tenant].isFull():
				next = keys.PrefixEnd(keys.AppendName(keys.ReadyPriorityPrefix(q.name, priority), id.Tenant))
			default:
				next = keys.PrefixEnd(keys.ReadyStreamPrefix(q.name, priority, id.Tenant, fairnessKey))
			}
			return next == nil && q.due < q.capacity()
		})
		span.Start = next
	}
}

// countTimers counts the jobs and retries that are due but have not fired, which is how a saturated shard keeps its backlog.
// Other queues' timers may use up the budget. But only a queue with busy workers stays in the timers, and its leases are counted.
func (c *demandCounter) countTimers(fromMS int64, budget int) {
	c.budget = budget
	c.r.Scan(keys.TimerStart(fromMS), keys.TimerStart(max(fromMS, c.nowMS+1)), func(key, value []byte) bool {
		if c.budget--; c.budget < 0 {
			c.more = true
			return false
		}
		q := c.queue(rows.MustTimerRef(key, value).Queue)
		if q == nil {
			return true
		}
		switch t, _ := keys.ParseTimer(key); {
		case t.Kind != keys.TimerRecurring:
			// Only firing shows whether a job is next in its sequence, or which steps a workflow starts with.
			if e := rows.DecodeExecution(key, value); t.Kind == keys.TimerRetry || e.Template.GetSequence() == nil && !rows.IsRun(e) {
				c.add(q, &t.ID, e.Template.GetFairnessKey())
			}
		case q.limitsKeys():
			c.budget -= lookupRows
			c.add(q, &t.ID, rows.ReadJob(c.r, t.ID.Tenant, t.ID.JobID).GetTemplate().GetFairnessKey())
		default:
			c.add(q, &t.ID, "")
		}
		return true
	})
}
