package rpc

import (
	"cmp"
	"fmt"
	"log/slog"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/internal/backend"
	"github.com/carillon-scheduler/carillon/internal/eventlog"
	"github.com/carillon-scheduler/carillon/internal/query"
	"github.com/carillon-scheduler/carillon/internal/roster"
	"github.com/carillon-scheduler/carillon/internal/shard"
	"github.com/carillon-scheduler/carillon/schedule"
)

// services holds one implementation for each service of the API. Each has only the parts of the Backend that it calls. Their
// fields do not change after newServices returns, so their handlers may run concurrently.
type services struct {
	// shards and events are also used by the services that are created with their methods.
	shards shardClient
	events *eventlog.Reader

	jobs       *jobService
	schedules  *scheduleService
	workers    *workerService
	executions *executionService
	queues     *queueService
	tenants    *tenantService
	pauses     *pauseService
	cluster    *clusterService
	backlog    *backlogService
	results    *resultService
	activity   *activityService
	load       *loadService
}

// newServices validates opts and gives each service its dependencies.
func newServices(b Backend, opts Options, log *slog.Logger) (*services, error) {
	if opts.MaxFiresPerDay < 0 {
		return nil, fmt.Errorf("check MaxFiresPerDay: %d is negative", opts.MaxFiresPerDay)
	}
	maxPayload := cmp.Or(opts.MaxPayloadBytes, DefaultMaxPayloadBytes)
	if maxPayload < 0 || maxPayload > LargestMaxPayloadBytes {
		return nil, fmt.Errorf("check MaxPayloadBytes: %d is not 0 to %d", maxPayload, LargestMaxPayloadBytes)
	}
	if opts.HasKeyLimits == nil {
		opts.HasKeyLimits = func(queue string) bool { return readKeyLimits(b, queue) }
	}
	shards := shardClient{Sharding: b, Viewer: b, Proposer: b, level: &levelGate{shards: b, forming: opts.Forming}}
	claims, contacts := &claimsWaiting{}, cmp.Or(opts.Workers, &roster.Table{})
	events := eventlog.NewReader(b, opts.ClusterID)
	eval := &evaluator{
		calendar: cmp.Or(opts.Calendar, schedule.Builtin()),
		slots:    newEvalSlots(),
		maxFires: uint64(opts.MaxFiresPerDay),
	}
	return &services{
		shards:     shards,
		events:     events,
		jobs:       &jobService{shards: shards, admitter: b, clock: b, eval: eval, maxPayload: maxPayload, hasKeyLimits: opts.HasKeyLimits},
		schedules:  &scheduleService{shards: b, clock: b, eval: eval},
		workers:    &workerService{shards: shards, poller: b, clock: b, claims: claims, roster: contacts, log: log},
		executions: &executionService{shards: shards, tasks: b, clock: b, maxPayload: maxPayload, events: events, stopping: opts.Stopping, log: log},
		queues:     &queueService{store: b, shards: b, clock: b, claims: claims, level: shards.level},
		tenants:    &tenantService{store: b, usage: b, clock: b},
		pauses:     &pauseService{store: b, clock: b},
		backlog:    &backlogService{shards: shards, tasks: b, clock: b, log: log, countingAll: make(chan struct{}, 1)},
		results:    &resultService{shards: b, clock: b, events: events, stopping: opts.Stopping},
		activity:   &activityService{shards: b, clock: b, roster: contacts, peers: opts.ClusterWorkers},
		load:       &loadService{clock: b, busy: make(chan struct{}, 1), counter: query.NewLoadCounter(b, eval.calendar, query.DefaultLoadBudget)},
		cluster:    &clusterService{status: b, operator: b, verifier: b, clock: b},
	}, nil
}

// jobService implements JobService: it creates, changes, triggers and backfills jobs, and reads them and their history.
type jobService struct {
	shards     shardClient
	admitter   backend.Admitter
	clock      timeSource
	eval       *evaluator
	maxPayload int
	// hasKeyLimits is Options.HasKeyLimits.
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

// shardClient reads shards and proposes commands to them. Its methods in batch.go split batches into commands and turn the
// state machine's rejections into errors.
type shardClient struct {
	shard.Sharding
	shard.Viewer
	shard.Proposer
	level *levelGate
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
