package rpc

import (
	"log/slog"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/internal/backend"
	"github.com/carillon-scheduler/carillon/internal/eventlog"
	"github.com/carillon-scheduler/carillon/internal/query"
	"github.com/carillon-scheduler/carillon/internal/roster"
	"github.com/carillon-scheduler/carillon/internal/shard"
	"github.com/carillon-scheduler/carillon/schedule"
)

// services holds the implementation of each service of the API.
type services struct {
	level *levelGate

	jobs        *jobService
	schedules   *scheduleService
	workers     *workerService
	executions  *executionService
	queues      *queueService
	tenants     *tenantService
	pauses      *pauseService
	cluster     *clusterService
	backlog     *backlogService
	activity    *activityService
	events      *eventService
	consumers   *consumerService
	credentials *accessService
	audit       *auditService
	backups     *backupService
	restores    *restoreService
	reconciler  *reconcileService
	repairs     *repairService
}

// newServices gives each service the parts of b and opts that it uses. The defaults of opts have been filled in.
func newServices(b Backend, opts Options) *services {
	level := &levelGate{shards: b, forming: opts.Forming}
	shards := shardClient{Sharding: b, Viewer: b, Proposer: b}
	eval := &evaluator{calendar: opts.Calendar, slots: newEvalSlots(), maxFires: uint64(opts.MaxFiresPerDay)}
	claims, eventLog, log := &claimsWaiting{}, eventlog.NewReader(b, opts.ClusterID), opts.Logger
	consumers := opts.Consumers
	if opts.Access != nil {
		consumers = tokenGrantStore{consumers, opts.Access}
	}
	return &services{
		level: level,
		jobs: &jobService{
			shards: shards, level: level, admitter: b, clock: b, eval: eval, maxPayload: opts.MaxPayloadBytes, hasKeyLimits: opts.HasKeyLimits,
		},
		executions: &executionService{
			shards: shards, level: level, tasks: b, clock: b, maxPayload: opts.MaxPayloadBytes, events: eventLog, stopping: opts.Stopping, log: log,
		},
		activity: &activityService{
			shards: b, clock: b, events: eventLog, stopping: opts.Stopping, workers: opts.ClusterWorkers, throughput: opts.Throughput,
			counter: query.NewLoadCounter(b, opts.Calendar, query.DefaultLoadBudget),
		},
		schedules:   &scheduleService{shards: b, clock: b, eval: eval},
		workers:     &workerService{shards: shards, poller: b, clock: b, claims: claims, roster: opts.Workers, log: log},
		queues:      &queueService{store: b, shards: b, clock: b, claims: claims, level: level},
		tenants:     &tenantService{store: b, usage: b, clock: b},
		pauses:      &pauseService{store: b, clock: b},
		backlog:     &backlogService{shards: shards, tasks: b, clock: b, log: log},
		cluster:     &clusterService{status: b, operator: b, verifier: b, clock: b},
		events:      &eventService{log: eventLog, shards: b, clock: b, stopping: opts.Stopping},
		consumers:   &consumerService{store: consumers, log: eventLog, clock: b},
		credentials: &accessService{store: opts.Access},
		audit:       &auditService{reader: opts.AuditReader},
		backups:     &backupService{source: opts.Backups, shards: b},
		restores:    &restoreService{shards: shards, clock: b, log: log},
		reconciler:  &reconcileService{shards: b, clock: b, calendar: opts.Calendar},
		repairs:     &repairService{repairer: opts.Repairer},
	}
}

// methods lists the handler of every call. A handler's request type says which call it serves.
func (s *services) methods(opts Options) []*method {
	always := []*method{
		unary(s.jobs.createJob), unary(s.jobs.batchCreateJobs), unary(s.jobs.getJob),
		unary(s.jobs.listJobs), unary(s.jobs.updateJob), unary(s.jobs.putJob),
		unary(s.jobs.pauseJob), unary(s.jobs.resumeJob), unary(s.jobs.deleteJob),
		unary(s.jobs.triggerJob), unary(s.jobs.getJobHistory), unary(s.jobs.listOccurrences),
		unary(s.jobs.backfillJob), unary(s.jobs.cancelBackfill), unary(s.jobs.previewResume),

		unary(s.schedules.previewSchedule), unary(s.schedules.listZoneChanges),

		unary(s.workers.claim), unary(s.workers.heartbeat), unary(s.workers.complete),
		unary(s.workers.heartbeatExecution), unary(s.workers.completeExecution),

		unary(s.executions.getExecution), unary(s.executions.listExecutions), unary(s.executions.cancelExecution),
		unary(s.executions.requeueDeadLetters), unary(s.executions.purgeDeadLetters),

		unary(s.backlog.retryExecution), unary(s.backlog.cancelExecutions), unary(s.backlog.deleteJobs),
		unary(s.backlog.groupDeadLetters),

		unary(s.queues.createQueue), unary(s.queues.getQueue), unary(s.queues.listQueues),
		unary(s.queues.updateQueue), unary(s.queues.deleteQueue),

		unary(s.tenants.createTenant), unary(s.tenants.getTenant), unary(s.tenants.listTenants),
		unary(s.tenants.updateTenant), unary(s.tenants.deleteTenant),

		unary(s.pauses.createPauseRule), unary(s.pauses.getPauseRule), unary(s.pauses.listPauseRules),
		unary(s.pauses.deletePauseRule),

		unary(s.cluster.getCluster), unary(s.cluster.transferLeader), unary(s.cluster.drainNode),
		unary(s.cluster.undrainNode), unary(s.cluster.removeNode), unary(s.cluster.replaceStore),
		unary(s.cluster.verifyCluster), unary(s.cluster.getClock), unary(s.cluster.advanceClock),

		unary(s.activity.listWorkers), unary(s.activity.listUpcomingRuns), unary(s.activity.getUpcomingLoad),
		unary(s.activity.waitJob), unary(s.activity.listFailures),

		unary(s.restores.getQuarantine), unary(s.restores.releaseQuarantine),

		unary(s.reconciler.reconcile),

		unary(s.events.readEvents),

		unary(whoAmI),
	}
	return slices.Concat(always,
		onlyIf(opts.Throughput != nil, "this server does not record throughput",
			unary(s.activity.getThroughput)),
		onlyIf(opts.Consumers != nil, "this server was built without a store for event consumers",
			unary(s.consumers.create), unary(s.consumers.get), unary(s.consumers.list),
			unary(s.consumers.commit), unary(s.consumers.reset), unary(s.consumers.delete)),
		onlyIf(opts.Access != nil, "this server was set up without a store for tokens and bindings; use a node that runs `carillon serve`",
			unary(s.credentials.setAuthMode), unary(s.credentials.createToken), unary(s.credentials.listTokens),
			unary(s.credentials.revokeToken), unary(s.credentials.putBinding), unary(s.credentials.listBindings),
			unary(s.credentials.deleteBinding)),
		onlyIf(opts.AuditReader != nil, "this server was built without an audit log",
			unary(s.audit.listAuditRecords)),
		onlyIf(opts.Backups != nil, "this server was built without backups",
			unary(s.backups.getBackupLayout), unary(s.backups.exportShard), unary(s.backups.exportControlRecords),
			unary(s.backups.recordBackup)),
		onlyIf(opts.Repairer != nil, "this server was built without repair",
			unary(s.repairs.planRepair), unary(s.repairs.applyRepair)),
	)
}

// jobService implements JobService: it creates, changes, triggers and backfills jobs, and reads them and their history.
type jobService struct {
	level      *levelGate
	shards     shardClient
	admitter   backend.Admitter
	clock      timeSource
	eval       *evaluator
	maxPayload int
	// hasKeyLimits reports, without blocking, whether a queue limits each fairness key.
	hasKeyLimits func(queue string) bool
}

// scheduleService implements ScheduleService: it previews schedules and lists the effects of time zone updates.
type scheduleService struct {
	shards shard.Source
	clock  timeSource
	eval   *evaluator
}

// workerService implements WorkerService: claims, heartbeats and completions.
type workerService struct {
	shards shardClient
	poller backend.Poller
	clock  timeSource
	// claims is updated here and read by queueService.
	claims *claimsWaiting
	// roster is updated here and read by activityService.
	roster *roster.Table
	log    *slog.Logger
}

// executionService implements ExecutionService: it reads and cancels executions, and requeues or purges dead letters.
type executionService struct {
	level      *levelGate
	shards     shardClient
	tasks      backend.TaskRunner
	clock      timeSource
	maxPayload int
	// events and stopping serve GetExecution with a wait.
	events   *eventlog.Reader
	stopping <-chan struct{}
	log      *slog.Logger
}

// queueService implements QueueService: it manages the settings of queues and reports their backlog.
type queueService struct {
	store  backend.QueueStore
	shards shard.Source
	clock  timeSource
	claims *claimsWaiting
	level  *levelGate
	counts query.QueueCounter
}

// tenantService implements TenantService: it manages the settings of tenants and reports their quota usage.
type tenantService struct {
	store backend.TenantStore
	usage usageReader
	clock timeSource
}

// pauseService implements PauseService: it manages the rules that pause jobs by label.
type pauseService struct {
	store backend.PauseStore
	clock timeSource
}

// clusterService implements ClusterService: status, operator commands, verification and the virtual clock.
type clusterService struct {
	status   backend.StatusReporter
	operator backend.Operator
	verifier backend.Verifier
	clock    backend.Timekeeper
}

// timeSource is the read-only part of Timekeeper.
type timeSource interface {
	NowMS() int64
}

// usageReader is the read-only part of Admitter.
type usageReader interface {
	TenantUsage(tenant string) (usage fsm.Usage, isCounting bool)
}

// shardClient reads shards and proposes commands to them. Its methods split batches into commands and turn the
// state machine's rejections into errors.
type shardClient struct {
	shard.Sharding
	shard.Viewer
	shard.Proposer
}

// shardOfExecution returns the shard that holds an execution.
func (s shardClient) shardOfExecution(id fsm.Identity) uint32 { return s.ShardOf(id.Tenant, id.JobID) }

// evaluator holds what the job and schedule services need to evaluate schedules, and the limits on doing so.
type evaluator struct {
	calendar *schedule.Calendar
	slots    evalSlots
	// maxFires is the server's limit on a recurring job's occurrences per day, or 0 for no limit.
	maxFires uint64
}
