package fsm

import (
	"fmt"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Machine is the state machine of one shard. It caches a few decoded rows, such as
// settings and stop markers; everything else is in the [State] passed to Apply. It is
// not safe for concurrent use. After a snapshot has replaced the shard's rows, call
// [Open] again.
type Machine struct {
	shard   uint32
	meta    *storagev1.Meta
	stops   map[jobName]stop
	queues  map[string]*storagev1.QueueSettings
	tenants map[string]*storagev1.TenantSettings
	rules   map[string]*storagev1.PauseRule
	// holding are the pause rules that are in effect.
	holding []*storagev1.PauseRule
	// releases are the unfinished release tasks of queue, tenant and rule pauses that
	// have ended, most recently ended first.
	releases []*storagev1.Task
	cancels  cancelTasks
	// deletes are the unfinished tasks that delete jobs, without dry runs. Their progress
	// is not kept up to date.
	deletes []*storagev1.Task

	// monitors includes the jobs that have a monitor row; see MonitorLabel.
	monitors map[jobName]bool

	limited  limited
	metering metering

	// timersFrom and expiryFrom are keys below which the timer and expiry indexes have
	// no rows. Scans start there to avoid the storage engine's tombstones. They never
	// affect a result; only meta.low_water_ms is replicated state.
	timersFrom []byte
	expiryFrom []byte

	events eventBuffer
	// Scratch space for creates. Rows are encoded from these and never refer to them.
	job       storagev1.Job
	execution storagev1.Execution
}

// jobName is a job within its shard.
type jobName struct{ tenant, jobID string }

// Open loads a shard's state machine from its rows. A shard without rows is a new one.
func Open(shard uint32, r Reader) *Machine {
	m := &Machine{
		shard: shard, meta: &storagev1.Meta{Level: 1}, stops: map[jobName]stop{},
		queues: map[string]*storagev1.QueueSettings{}, tenants: map[string]*storagev1.TenantSettings{},
		rules: map[string]*storagev1.PauseRule{}, expiryFrom: []byte{KindExpiry},
	}
	if value, ok := r.Get(MetaKey()); ok {
		mustDecode(MetaKey(), value, m.meta.UnmarshalVT)
	}
	if m.meta.Level > MaxLevel {
		panic(UnsupportedLevel{shard, m.meta.Level})
	}
	m.timersFrom = timerStart(m.meta.LowWaterMs)
	scanKind(r, KindStop, func(key, value []byte) bool {
		tenant, jobID, ok := parseJobKey(key, KindStop)
		s, okValue := decodeStop(value)
		if !ok || !okValue {
			panic(corrupt(key))
		}
		m.stops[jobName{tenant, jobID}] = s
		return true
	})
	m.loadSettings(r)
	m.loadPermits(r)
	m.loadUsage(r)
	m.loadMonitors(r)
	if m.meta.Level >= JobFeaturesLevel {
		m.loadFilterTasks(r)
	}
	return m
}

// Meta returns the shard's meta row. The caller must not modify it, and the next Apply
// changes it in place.
func (m *Machine) Meta() *storagev1.Meta { return m.meta }

// Apply applies a committed entry to s and returns one result per command. Invalid
// commands get refusals. Apply panics, which stops the node, with [CorruptRow] if a
// row cannot be decoded and with [UnsupportedLevel] if the log needs a newer binary. e
// must not be modified while the results are in use.
func (m *Machine) Apply(s State, index uint64, e *storagev1.Entry) ([]Result, Effects) {
	moves := m.newMoveLog(s, e)
	if moves != nil {
		s = moves
	}
	a := &apply{m: m, s: s, meta: m.meta, index: index, stamp: e.StampMs, resumedMS: e.ResumedMs}
	if len(m.metering.tenants) > 0 {
		a.s = meter{s, &m.metering}
	}
	results := make([]Result, len(e.Commands))
	first := a.leaderStart(e, results)
	if e.Term != m.meta.LeaderTerm || e.Term == 0 {
		for i := first; i < len(results); i++ {
			results[i].Refusal = refuse(StaleTerm, "proposed in term %d; the shard's is %d", e.Term, m.meta.LeaderTerm)
		}
		return results, a.effects
	}
	m.meta.ClockMs = max(m.meta.ClockMs, a.stamp)
	m.events.reset()
	for i := first; i < len(results); i++ {
		a.command = e.Commands[i]
		a.leases, a.work, a.taskOrigin = nil, 0, nil
		if m.meta.Quarantine == nil {
			results[i] = a.run(a.command)
		} else {
			results[i] = a.runInQuarantine(a.command)
		}
		if moves != nil {
			a.followMoves(moves)
		}
		results[i].Leases = a.leases
	}
	a.finish()
	return results, a.effects
}

// apply holds the state of one call of Apply.
type apply struct {
	m    *Machine
	s    State
	meta *storagev1.Meta

	index uint64
	// stamp is the entry's time, which decides what is due and is the base for new
	// deadlines. Recorded times use meta.clock_ms, which never goes back.
	stamp   int64
	effects Effects

	// resumedMS is when the leader last resumed after a stall. See leaseEnd.
	resumedMS int64

	command *storagev1.Command
	// taskOrigin is set during a step of a task whose events name the call that started it.
	taskOrigin *storagev1.Origin
	// leftWaiting is set from the removal of a one-shot job's waiting execution until it is
	// written again or an event has reported the job's new state.
	leftWaiting bool
	// open is the job that the current command is modifying, if its executions may end
	// during the command.
	open openJob
	// While advancing, dropped records timers that were removed without firing,
	// because the advance may already have read them. It is nil until there is one.
	advancing bool
	dropped   map[string]bool
	// leases granted by the command; work counts the executions it dealt with.
	leases []*storagev1.Execution
	work   int

	// searched counts the rows that the whole entry has read to find live executions.
	searched int

	// The leases of the whole entry, which share one timer row.
	firstFencing, lastFencing uint64
	leaseEndMS                int64
}

// leaderStart applies the entry's LeaderStart command, if it has one, and returns the
// number of results it filled in.
func (a *apply) leaderStart(e *storagev1.Entry, results []Result) int {
	if len(e.Commands) == 0 || e.Commands[0].LeaderStart == nil {
		return 0
	}
	start := e.Commands[0].LeaderStart
	if start.Term != e.Term || start.Term <= a.meta.LeaderTerm {
		results[0].Refusal = refuse(StaleTerm, "leadership of term %d; the shard's is %d", start.Term, a.meta.LeaderTerm)
		return 1
	}
	a.meta.LeaderTerm = start.Term
	a.meta.LeaderStore = start.Store
	a.meta.LeaderSinceMs = a.stamp
	return 1
}

func (a *apply) run(c *storagev1.Command) Result {
	switch {
	case c.CreateJobs != nil:
		return a.createJobs(c.CreateJobs)
	case c.Advance != nil:
		return a.advance(c.Advance)
	case c.Claim != nil:
		return a.claim(c.Claim)
	case c.Completions != nil:
		return eachItem(c.Completions.Items, a.complete)
	case c.Heartbeats != nil:
		return eachItem(c.Heartbeats.Items, a.heartbeat)
	case c.UpdateJob != nil:
		return a.updateJob(c.UpdateJob)
	case c.PutJob != nil:
		return a.putJob(c.PutJob)
	case c.DeleteJob != nil:
		return a.deleteJob(c.DeleteJob)
	case c.TriggerJob != nil:
		return a.triggerJob(c.TriggerJob)
	case c.CancelExecution != nil:
		return a.cancelExecution(c.CancelExecution)
	case c.RetryExecution != nil && a.hasJobFeatures():
		return a.retryExecution(c.RetryExecution)
	case c.RequeueDead != nil:
		return a.requeueDead(c.RequeueDead)
	case c.PurgeDead != nil:
		return a.purgeDead(c.PurgeDead)
	case c.StartTask != nil:
		return a.startTask(c.StartTask)
	case c.StartBackfill != nil:
		return a.startBackfill(c.StartBackfill)
	case c.CancelBackfill != nil:
		return a.cancelBackfill(c.CancelBackfill)
	case c.StepTask != nil:
		return a.stepTask(c.StepTask)
	case c.PutQueue != nil:
		return a.putQueue(c.PutQueue)
	case c.PutTenant != nil:
		return a.putTenant(c.PutTenant)
	case c.PutPauseRule != nil:
		return a.putPauseRule(c.PutPauseRule)
	case c.Housekeep != nil:
		return a.housekeep(c.Housekeep)
	case c.RaiseLevel != nil:
		return a.raiseLevel(c.RaiseLevel)
	case c.Verify != nil:
		return a.verify(c.Verify)
	case c.Expand != nil:
		return eachItem(c.Expand.Items, a.expand)
	case c.SetZoneVersion != nil:
		return a.setZoneVersion(c.SetZoneVersion)
	case c.SetPermits != nil:
		return eachItem(c.SetPermits.Items, a.takePermits)
	case c.AskPermits != nil:
		return eachItem(c.AskPermits.Items, a.ask)
	case c.CountUsage != nil:
		return eachItem(c.CountUsage.Items, a.countUsage)
	case c.PutAudit != nil:
		return a.putAudit(c.PutAudit)
	case c.ReleaseQuarantine != nil && a.hasJobFeatures():
		return a.releaseQuarantine(c.ReleaseQuarantine)
	case c.Repair != nil && a.hasJobFeatures():
		return a.repair(c.Repair)
	case c.LeaderStart != nil:
		return Result{Refusal: refuse(InvalidArgument, "the start of a leadership must be the first command of its log entry")}
	default:
		return Result{Refusal: refuse(InvalidArgument, "empty command")}
	}
}

func (a *apply) raiseLevel(c *storagev1.RaiseLevel) Result {
	if c.Level > MaxLevel {
		panic(UnsupportedLevel{a.m.shard, c.Level})
	}
	if !a.hasJobFeatures() && c.Level >= JobFeaturesLevel && a.meta.DeadTotal > a.meta.Dead {
		a.meta.PurgedToMs = a.meta.ClockMs // level 1 does not record purges in jobs
	}
	a.meta.Level = max(a.meta.Level, c.Level)
	return Result{}
}

// verify changes no rows. It makes every replica check its rows.
func (a *apply) verify(c *storagev1.Verify) Result {
	if c.Id == "" || !isName(c.Id) {
		return Result{Refusal: refuseField("id", "malformed")}
	}
	a.effects.Verifies = append(a.effects.Verifies, c.Id)
	return Result{}
}

// finish writes the rows that are written once per entry: the timer for its leases,
// its event record and the meta row.
func (a *apply) finish() {
	if a.firstFencing != 0 {
		a.putTimer(a.leaseEndMS, timerLeaseKey(a.leaseEndMS, a.firstFencing), encodeU64(a.lastFencing), TimerLeaseEnd, "")
	}
	a.savePermits()
	if record := a.m.events.record(a.index, a.meta); record != nil {
		a.s.Set(EventKey(a.meta.EventOffset), mustEncode(record.MarshalVT()))
		a.meta.EventOffset++
	}
	a.saveUsage()
	a.s.Set(MetaKey(), mustEncode(a.meta.MarshalVT()))
}

// refuse makes a refusal.
func refuse(code Code, format string, args ...any) *Refusal {
	return &Refusal{Code: code, Message: fmt.Sprintf(format, args...)}
}

// refuseField makes a refusal of a request's field.
func refuseField(field, format string, args ...any) *Refusal {
	return &Refusal{Code: InvalidArgument, Field: field, Message: fmt.Sprintf(format, args...)}
}

// CorruptRow is the panic value for a row that cannot be decoded. The shard's data can
// no longer be trusted.
type CorruptRow struct{ Key []byte }

func (c CorruptRow) Error() string { return fmt.Sprintf("corrupt row %q", c.Key) }

// UnsupportedLevel is the panic value of Apply and Open when the shard needs a newer
// binary.
type UnsupportedLevel struct{ Shard, Level uint32 }

func (u UnsupportedLevel) Error() string {
	return fmt.Sprintf("shard %d needs level %d; this binary knows levels up to %d", u.Shard, u.Level, MaxLevel)
}

func corrupt(key []byte) CorruptRow { return CorruptRow{append([]byte(nil), key...)} }

func mustEncode(b []byte, err error) []byte {
	if err != nil {
		panic(fmt.Errorf("encode row: %w", err))
	}
	return b
}

func mustDecode(key, value []byte, unmarshal func([]byte) error) {
	if unmarshal(value) != nil {
		panic(corrupt(key))
	}
}

// refuseConflict refuses a request that differs in fields from an earlier one with the same identity.
func refuseConflict(fields []string, format string, args ...any) *Refusal {
	return &Refusal{Code: AlreadyExists, Fields: fields, Message: fmt.Sprintf(format, args...)}
}
