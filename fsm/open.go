package fsm

import (
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/admin"
	"github.com/carillon-scheduler/carillon/fsm/internal/bulk"
	"github.com/carillon-scheduler/carillon/fsm/internal/deadletters"
	"github.com/carillon-scheduler/carillon/fsm/internal/durable"
	"github.com/carillon-scheduler/carillon/fsm/internal/events"
	"github.com/carillon-scheduler/carillon/fsm/internal/executions"
	"github.com/carillon-scheduler/carillon/fsm/internal/jobs"
	"github.com/carillon-scheduler/carillon/fsm/internal/jobstore"
	"github.com/carillon-scheduler/carillon/fsm/internal/recurring"
	"github.com/carillon-scheduler/carillon/fsm/internal/tasks"
	"github.com/carillon-scheduler/carillon/fsm/internal/txn"
	"github.com/carillon-scheduler/carillon/fsm/internal/workflows"
	"github.com/carillon-scheduler/carillon/fsm/journals"
	"github.com/carillon-scheduler/carillon/fsm/permits"
	"github.com/carillon-scheduler/carillon/fsm/quarantine"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/runs"
	"github.com/carillon-scheduler/carillon/fsm/settings"
	"github.com/carillon-scheduler/carillon/fsm/undelete"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Machine is the state machine of one shard. It caches a few decoded rows, such as
// settings and stop markers; everything else is in the [rows.State] passed to Apply. It is
// not safe for concurrent use. After a snapshot has replaced the shard's rows, call
// [Open] again.
type Machine struct {
	tx             *txn.Tx
	timers         *txn.Timers
	expiry         *txn.Expiry
	settings       *settings.Cache
	meter          *permits.UsageMeter
	permits        *permits.Limiter
	grants         *permits.Coordinator
	monitors       *jobstore.Monitors
	status         *jobstore.Status
	events         *events.Log
	tasks          *tasks.Registry
	executions     *executions.Store
	starter        *executions.Starter
	attempts       *executions.Tracker
	backfills      *recurring.Backfills
	scheduler      *recurring.Scheduler
	horizons       *recurring.Horizons
	updater        *jobs.Updater
	creator        *jobs.Creator
	triggers       *jobs.Triggers
	remover        *jobs.Remover
	deadLetters    *deadletters.Queue
	bulk           *bulk.Runner
	sweeper        *admin.Sweeper
	settingsWriter *admin.SettingsWriter
	quarantine     *quarantine.Releaser
	repairer       *admin.Repairer
	restorer       *undelete.Restorer
	runs           *runs.Table
	waker          *workflows.Waker
	recorder       *durable.Recorder
	signals        *durable.Signals
	relatives      *durable.Relatives
}

// Open loads a shard's state machine from its rows. A shard without rows is a new one.
func Open(shard uint32, r rows.Reader) *Machine {
	meta := rows.ReadMeta(r)
	if meta.Level > bound.MaxLevel {
		panic(rows.UnsupportedLevel{Shard: shard, Level: meta.Level})
	}
	m := newMachine(&txn.Tx{Shard: shard, Meta: meta})
	m.status.Load(r)
	m.settings.Load(r)
	m.permits.Load(r)
	m.meter.Load(r)
	m.monitors.Load(r)
	m.tasks.Load(r)
	return m
}

// newMachine connects the parts. Each uses only those before it, and the fields set here are for
// that part's own use.
func newMachine(tx *txn.Tx) *Machine {
	m := &Machine{tx: tx}
	m.timers = txn.NewTimers(tx)
	m.expiry = txn.NewExpiry(tx)
	m.settings = settings.NewCache()
	m.meter = &permits.UsageMeter{Tx: tx, Settings: m.settings}
	m.permits = &permits.Limiter{Tx: tx, Expiry: m.expiry, Settings: m.settings}
	m.grants = &permits.Coordinator{Tx: tx, Settings: m.settings}
	m.monitors = &jobstore.Monitors{Tx: tx}
	records := &jobstore.Records{Tx: tx, Expiry: m.expiry}
	payloads := &jobstore.Payloads{Tx: tx, Expiry: m.expiry, Settings: m.settings}
	wakes := &txn.Wakes{Tx: tx, Timers: m.timers}
	members := &runs.Sequences{Tx: tx, Wakes: wakes}
	m.runs = &runs.Table{Tx: tx, Expiry: m.expiry, Wakes: wakes}
	journal := &journals.Table{Tx: tx, Expiry: m.expiry}
	m.status = &jobstore.Status{Tx: tx, Timers: m.timers, Settings: m.settings, Runs: m.runs, Journals: journal}
	m.events = &events.Log{Tx: tx, Monitors: m.monitors}
	m.tasks = &tasks.Registry{Tx: tx, Expiry: m.expiry}
	logs := &executions.Logs{Tx: tx, Expiry: m.expiry}
	onEnded := func(e *storagev1.Execution) { m.scheduler.ExecutionEnded(e) } // the one call to a later part
	m.executions = &executions.Store{
		Tx: tx, Timers: m.timers, Expiry: m.expiry, Settings: m.settings, Permits: m.permits, Events: m.events, Tasks: m.tasks,
		Status: m.status, Logs: logs, Sequences: members, Runs: m.runs, Journals: journal, OnEnded: onEnded,
	}
	m.starter = &executions.Starter{
		Tx: tx, Timers: m.timers, Settings: m.settings, Permits: m.permits, Records: records, Status: m.status, Events: m.events,
		Tasks: m.tasks, Executions: m.executions, Sequences: members, Runs: m.runs,
	}
	m.attempts = &executions.Tracker{
		Tx: tx, Timers: m.timers, Monitors: m.monitors, Status: m.status, Events: m.events, Executions: m.executions,
		Starter: m.starter, Logs: logs, Runs: m.runs,
	}
	engine := &workflows.Engine{
		Tx: tx, Runs: m.runs, Monitors: m.monitors, Status: m.status, Events: m.events, Tasks: m.tasks, Executions: m.executions,
		Starter: m.starter,
	}
	m.waker = &workflows.Waker{Tx: tx, Wakes: wakes, Sequences: members, Runs: m.runs, Executions: m.executions, Starter: m.starter, Engine: engine}
	m.backfills = &recurring.Backfills{
		Tx: tx, Settings: m.settings, Status: m.status, Events: m.events, Tasks: m.tasks, Starter: m.starter,
	}
	verdicts := &recurring.Verdicts{Tx: tx, Settings: m.settings, Events: m.events}
	m.scheduler = &recurring.Scheduler{
		Tx: tx, Timers: m.timers, Settings: m.settings, Status: m.status, Events: m.events, Executions: m.executions,
		Starter: m.starter, Backfills: m.backfills, Verdicts: verdicts,
	}
	m.horizons = &recurring.Horizons{Tx: tx, Settings: m.settings, Status: m.status, Verdicts: verdicts, Scheduler: m.scheduler}
	releaser := &jobs.Releaser{
		Tx: tx, Status: m.status, Tasks: m.tasks, Executions: m.executions, Starter: m.starter, Scheduler: m.scheduler,
	}
	mover := &jobs.Mover{Tx: tx, Settings: m.settings, Tasks: m.tasks, Executions: m.executions}
	m.updater = &jobs.Updater{
		Tx: tx, Timers: m.timers, Settings: m.settings, Records: records, Payloads: payloads, Status: m.status, Events: m.events,
		Tasks: m.tasks, Executions: m.executions, Starter: m.starter, Verdicts: verdicts, Scheduler: m.scheduler, Releaser: releaser,
		Mover: mover,
	}
	uniqueKeys := &jobs.UniqueKeys{Tx: tx, Records: records, Status: m.status}
	m.creator = &jobs.Creator{
		Tx: tx, Settings: m.settings, Records: records, Payloads: payloads, Events: m.events, Tasks: m.tasks,
		Executions: m.executions, Scheduler: m.scheduler, Updater: m.updater, UniqueKeys: uniqueKeys, Sequences: members,
	}
	m.recorder = &durable.Recorder{
		Tx: tx, Journals: journal, Settings: m.settings, Status: m.status, Executions: m.executions, Attempts: m.attempts, Creator: m.creator,
	}
	m.signals = &durable.Signals{Tx: tx, Journals: journal, Status: m.status, Starter: m.starter}
	m.relatives = &durable.Relatives{Tx: tx, Journals: journal, Executions: m.executions, Starter: m.starter, Signals: m.signals}
	m.triggers = &jobs.Triggers{Tx: tx, Settings: m.settings, Records: records, Status: m.status, Starter: m.starter}
	m.remover = &jobs.Remover{
		Tx: tx, Expiry: m.expiry, Records: records, Payloads: payloads, Status: m.status, Events: m.events,
		Executions: m.executions, Verdicts: verdicts, Scheduler: m.scheduler, Releaser: releaser,
	}
	m.deadLetters = &deadletters.Queue{
		Tx: tx, Settings: m.settings, Records: records, Payloads: payloads, Status: m.status, Events: m.events,
		Executions: m.executions, Sequences: members, Starter: m.starter, UniqueKeys: uniqueKeys, Remover: m.remover,
	}
	m.bulk = &bulk.Runner{
		Tx: tx, Settings: m.settings, Meter: m.meter, Status: m.status, Events: m.events, Tasks: m.tasks, Executions: m.executions,
		Backfills: m.backfills, Releaser: releaser, Mover: mover, Remover: m.remover, DeadLetters: m.deadLetters, Runs: m.runs,
		Starter: m.starter,
	}
	m.sweeper = &admin.Sweeper{
		Tx: tx, Expiry: m.expiry, Permits: m.permits, Payloads: payloads, Status: m.status, Events: m.events,
		Executions: m.executions, Logs: logs, UniqueKeys: uniqueKeys, Remover: m.remover, DeadLetters: m.deadLetters, Runs: m.runs,
	}
	m.settingsWriter = &admin.SettingsWriter{
		Tx: tx, Timers: m.timers, Settings: m.settings, Meter: m.meter, Permits: m.permits, Events: m.events, Tasks: m.tasks,
	}
	m.quarantine = &quarantine.Releaser{
		Tx: tx, Status: m.status, Events: m.events, Tasks: m.tasks, Executions: m.executions, Attempts: m.attempts,
		Verdicts: verdicts, Scheduler: m.scheduler,
	}
	m.restorer = &undelete.Restorer{
		Planner: &undelete.Planner{Tx: tx, Settings: m.settings, Tasks: m.tasks, UniqueKeys: uniqueKeys}, Status: m.status, Payloads: payloads,
		Executions: m.executions, Starter: m.starter, Attempts: m.attempts, Verdicts: verdicts, Scheduler: m.scheduler,
	}
	m.repairer = &admin.Repairer{
		Tx: tx, Timers: m.timers, Expiry: m.expiry, Meter: m.meter, Status: m.status, Tasks: m.tasks, Scheduler: m.scheduler, Runs: m.runs,
	}
	return m
}
