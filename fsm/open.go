package fsm

import (
	"github.com/carillon-scheduler/carillon/fsm/internal/admin"
	"github.com/carillon-scheduler/carillon/fsm/internal/attempts"
	"github.com/carillon-scheduler/carillon/fsm/internal/bulk"
	"github.com/carillon-scheduler/carillon/fsm/internal/deadletters"
	"github.com/carillon-scheduler/carillon/fsm/internal/events"
	"github.com/carillon-scheduler/carillon/fsm/internal/executions"
	"github.com/carillon-scheduler/carillon/fsm/internal/housekeeping"
	"github.com/carillon-scheduler/carillon/fsm/internal/jobs"
	"github.com/carillon-scheduler/carillon/fsm/internal/jobstore"
	"github.com/carillon-scheduler/carillon/fsm/internal/permits"
	"github.com/carillon-scheduler/carillon/fsm/internal/quarantine"
	"github.com/carillon-scheduler/carillon/fsm/internal/recurring"
	"github.com/carillon-scheduler/carillon/fsm/internal/settings"
	"github.com/carillon-scheduler/carillon/fsm/internal/tasks"
	"github.com/carillon-scheduler/carillon/fsm/internal/timers"
	"github.com/carillon-scheduler/carillon/fsm/internal/txn"
	"github.com/carillon-scheduler/carillon/fsm/internal/usage"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Machine is the state machine of one shard. It caches a few decoded rows, such as
// settings and stop markers; everything else is in the [State] passed to Apply. It is
// not safe for concurrent use. After a snapshot has replaced the shard's rows, call
// [Open] again.
type Machine struct {
	tx             *txn.Tx
	timers         *timers.Index
	expiry         *timers.Expiry
	settings       *settings.Cache
	meter          *usage.Meter
	permits        *permits.Limiter
	grants         *permits.Coordinator
	monitors       *jobstore.Monitors
	records        *jobstore.Records
	payloads       *jobstore.Payloads
	status         *jobstore.Status
	events         *events.Log
	tasks          *tasks.Registry
	executions     *executions.Store
	starter        *executions.Starter
	attempts       *attempts.Tracker
	backfills      *recurring.Backfills
	verdicts       *recurring.Verdicts
	scheduler      *recurring.Scheduler
	horizons       *recurring.Horizons
	releaser       *jobs.Releaser
	updater        *jobs.Updater
	uniqueKeys     *jobs.UniqueKeys
	creator        *jobs.Creator
	triggers       *jobs.Triggers
	remover        *jobs.Remover
	deadLetters    *deadletters.Queue
	bulk           *bulk.Runner
	sweeper        *housekeeping.Sweeper
	settingsWriter *admin.SettingsWriter
	audit          *admin.AuditLog
	quarantine     *quarantine.Releaser
	repairer       *admin.Repairer
}

// Open loads a shard's state machine from its rows. A shard without rows is a new one.
func Open(shard uint32, r Reader) *Machine {
	meta := ReadMeta(r)
	if meta.Level > MaxLevel {
		panic(UnsupportedLevel{Shard: shard, Level: meta.Level})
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

// newMachine connects the parts. Each uses only those before it.
func newMachine(tx *txn.Tx) *Machine {
	m := &Machine{tx: tx}
	m.timers = timers.NewIndex(tx)
	m.expiry = timers.NewExpiry(tx)
	m.settings = settings.NewCache()
	m.meter = usage.NewMeter(tx, m.settings)
	m.permits = permits.NewLimiter(tx, m.expiry, m.settings)
	m.grants = permits.NewCoordinator(tx, m.settings)
	m.monitors = jobstore.NewMonitors(tx)
	m.records = jobstore.NewRecords(tx, m.expiry)
	m.payloads = jobstore.NewPayloads(tx, m.expiry, m.settings)
	m.status = jobstore.NewStatus(tx, m.timers, m.settings)
	m.events = events.NewLog(tx, m.monitors)
	m.tasks = tasks.NewRegistry(tx, m.expiry)
	onEnded := func(e *storagev1.Execution) { m.scheduler.ExecutionEnded(e) } // the one call to a later part
	m.executions = executions.NewStore(tx, m.timers, m.expiry, m.settings, m.permits, m.events, m.tasks, onEnded)
	m.starter = executions.NewStarter(tx, m.timers, m.settings, m.permits, m.records, m.status, m.events, m.tasks, m.executions)
	m.attempts = attempts.NewTracker(tx, m.timers, m.monitors, m.status, m.events, m.executions, m.starter)
	m.backfills = recurring.NewBackfills(tx, m.settings, m.status, m.events, m.tasks, m.starter)
	m.verdicts = recurring.NewVerdicts(tx, m.settings, m.events)
	m.scheduler = recurring.NewScheduler(tx, m.timers, m.settings, m.status, m.events, m.executions, m.starter, m.backfills, m.verdicts)
	m.horizons = recurring.NewHorizons(tx, m.settings, m.status, m.verdicts, m.scheduler)
	m.releaser = jobs.NewReleaser(tx, m.status, m.tasks, m.executions, m.starter, m.scheduler)
	m.updater = jobs.NewUpdater(tx, m.timers, m.settings, m.records, m.payloads, m.status, m.events, m.tasks, m.executions,
		m.verdicts, m.scheduler, m.releaser)
	m.uniqueKeys = jobs.NewUniqueKeys(tx, m.records, m.status)
	m.creator = jobs.NewCreator(tx, m.settings, m.records, m.payloads, m.events, m.tasks, m.executions, m.scheduler, m.updater, m.uniqueKeys)
	m.triggers = jobs.NewTriggers(tx, m.settings, m.records, m.status, m.starter)
	m.remover = jobs.NewRemover(tx, m.expiry, m.records, m.payloads, m.status, m.events, m.executions, m.verdicts, m.scheduler, m.releaser)
	m.deadLetters = deadletters.NewQueue(tx, m.settings, m.records, m.payloads, m.status, m.events, m.executions, m.starter, m.uniqueKeys, m.remover)
	m.bulk = bulk.NewRunner(tx, m.settings, m.meter, m.status, m.events, m.tasks, m.executions, m.backfills, m.releaser, m.remover, m.deadLetters)
	m.sweeper = housekeeping.NewSweeper(tx, m.expiry, m.permits, m.payloads, m.status, m.events, m.executions, m.uniqueKeys, m.remover, m.deadLetters)
	m.settingsWriter = admin.NewSettingsWriter(tx, m.timers, m.settings, m.meter, m.permits, m.events, m.tasks)
	m.audit = admin.NewAuditLog(tx, m.expiry)
	m.quarantine = quarantine.NewReleaser(tx, m.timers, m.status, m.events, m.tasks, m.executions, m.attempts, m.verdicts, m.scheduler)
	m.repairer = admin.NewRepairer(tx, m.timers, m.expiry, m.meter, m.status, m.tasks, m.scheduler)
	return m
}
