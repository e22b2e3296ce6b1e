package rpc

import (
	"github.com/carillon-scheduler/carillon/rpc/internal/propose"
	"github.com/carillon-scheduler/carillon/rpc/internal/service/activity"
	"github.com/carillon-scheduler/carillon/rpc/internal/service/bulk"
	"github.com/carillon-scheduler/carillon/rpc/internal/service/cluster"
	"github.com/carillon-scheduler/carillon/rpc/internal/service/credentials"
	"github.com/carillon-scheduler/carillon/rpc/internal/service/events"
	"github.com/carillon-scheduler/carillon/rpc/internal/service/executions"
	"github.com/carillon-scheduler/carillon/rpc/internal/service/jobs"
	"github.com/carillon-scheduler/carillon/rpc/internal/service/queues"
	"github.com/carillon-scheduler/carillon/rpc/internal/service/schedules"
	"github.com/carillon-scheduler/carillon/rpc/internal/service/workers"
	"github.com/carillon-scheduler/carillon/rpc/internal/timetable"
	"github.com/carillon-scheduler/carillon/rpc/internal/transport"
	"github.com/carillon-scheduler/carillon/shard/backend"
	"github.com/carillon-scheduler/carillon/shard/eventlog"
	"github.com/carillon-scheduler/carillon/shard/reads"
)

// services holds the implementation of each service of the API.
type services struct {
	level *propose.LevelGate

	jobs        *jobs.Service
	bulk        *bulk.Service
	schedules   *schedules.Service
	workers     *workers.Service
	executions  *executions.Service
	queues      *queues.Service
	tenants     *queues.Tenants
	pauses      *queues.Pauses
	cluster     *cluster.Service
	backlog     *executions.Backlog
	activity    *activity.Service
	events      *events.Service
	consumers   *events.Consumers
	credentials *credentials.Service
	audit       *credentials.Audit
	backups     *cluster.Backups
	restores    *cluster.Restores
	undeletes   *cluster.Undeletes
	reconciler  *schedules.Reconciliation
	repairs     *cluster.Repairs
	splits      *cluster.Splits
	regions     *cluster.Regions
}

// newServices gives each service the parts of opts that it uses. The defaults of opts have been filled in.
func newServices(opts Options) *services {
	source, clock := opts.Shards, opts.Clock
	level := &propose.LevelGate{Shards: source, Forming: opts.Forming}
	guarded := quotaBackend{Source: source, Proposer: opts.Proposer, Admitter: opts.Admitter, TaskRunner: opts.Tasks}
	gate := newQuotaGate(guarded, opts.StorageFull)
	shards := propose.Client{Sharding: source, Viewer: source, Proposer: gate}
	eval := &timetable.Evaluator{Calendar: opts.Calendar, Slots: timetable.NewEvalSlots(), MaxFires: uint64(opts.MaxFiresPerDay)}
	claims, eventLog, log := &backend.ClaimsWaiting{}, eventlog.NewReader(source, opts.ClusterID), opts.Logger
	eventLog.Follow(opts.Growth)
	consumers := events.TokenGrantStore{ConsumerStore: opts.Consumers, Records: opts.Access}
	logs := workers.LogIntake{StorageFull: opts.StorageFull, Count: opts.CountLogLines}
	jobService := &jobs.Service{
		Shards: shards, Level: level, Admitter: gate, Clock: clock, Eval: eval, MaxPayload: opts.MaxPayloadBytes,
		HasKeyLimits: opts.HasKeyLimits, KeepsZeroDelay: opts.KeepsZeroDelay,
	}
	return &services{
		level: level,
		jobs:  jobService,
		bulk:  &bulk.Service{TimeSlice: bulk.DefaultTimeSlice}, // its Call needs the server
		executions: &executions.Service{
			Shards: shards, Level: level, Tasks: gate, Clock: clock, MaxPayload: opts.MaxPayloadBytes, Events: eventLog,
			Stopping: opts.Stopping, Log: log,
		},
		activity: &activity.Service{
			Shards: source, Clock: clock, Events: eventLog, Stopping: opts.Stopping, Workers: opts.ClusterWorkers,
			Throughput: opts.Throughput, Counter: reads.NewLoadCounter(source, opts.Calendar, reads.DefaultLoadBudget),
		},
		schedules: &schedules.Service{Shards: source, Clock: clock, Eval: eval},
		workers: &workers.Service{
			Shards: shards, Poller: opts.Poller, Clock: clock, Claims: claims, Roster: opts.Workers, Logs: logs, Level: level,
			Children: jobService, Log: log, Journals: opts.Journals, Stopping: opts.Stopping,
		},
		queues:  &queues.Service{Store: opts.Queues, Shards: source, Clock: clock, Claims: claims, Workers: opts.ClusterWorkers},
		tenants: &queues.Tenants{Store: opts.Tenants, Usage: opts.Admitter, Clock: clock},
		pauses:  &queues.Pauses{Store: opts.Pauses, Clock: clock},
		backlog: &executions.Backlog{Level: level, Shards: shards, Tasks: gate, Clock: clock, Log: log},
		cluster: &cluster.Service{
			Status: opts.Status, Operator: opts.Operator, Verifier: opts.Verifier, Clock: clock, Shards: source,
			Splits: opts.Splitter, Regions: opts.Regions,
		},
		events:      &events.Service{Log: eventLog, Clock: clock, Stopping: opts.Stopping},
		consumers:   &events.Consumers{Store: consumers, Log: eventLog, Clock: clock},
		credentials: &credentials.Service{Store: opts.Access},
		audit:       &credentials.Audit{Reader: opts.AuditReader},
		backups:     &cluster.Backups{Source: opts.Backups, Shards: source},
		restores:    &cluster.Restores{Shards: shards, Clock: clock, Log: log, AwaitedNodes: opts.AwaitedNodes},
		undeletes:   &cluster.Undeletes{Level: level, Shards: shards, Tenants: opts.Tenants, Clock: clock},
		reconciler:  &schedules.Reconciliation{Shards: source, Clock: clock, Calendar: opts.Calendar},
		repairs:     &cluster.Repairs{Repairer: opts.Repairer},
		splits:      &cluster.Splits{Splitter: opts.Splitter},
		regions:     &cluster.Regions{Reporter: opts.Regions, Operator: opts.RegionOperator, Failover: opts.Failover},
	}
}

// methods lists the handler of every call. A handler's request type says which call it serves.
func (s *services) methods() []*transport.Method {
	return []*transport.Method{
		transport.Unary(s.jobs.CreateJob), transport.Unary(s.jobs.BatchCreateJobs), transport.Unary(s.jobs.GetJob),
		transport.Unary(s.jobs.ListJobs), transport.Unary(s.jobs.UpdateJob), transport.Unary(s.jobs.PutJob),
		transport.Unary(s.jobs.PauseJob), transport.Unary(s.jobs.ResumeJob), transport.Unary(s.jobs.DeleteJob),
		transport.Unary(s.jobs.TriggerJob), transport.Unary(s.jobs.GetJobHistory), transport.Unary(s.jobs.ListOccurrences),
		transport.Unary(s.jobs.BackfillJob), transport.Unary(s.jobs.CancelBackfill), transport.Unary(s.jobs.PreviewResume),

		transport.Unary(s.bulk.BatchCalls), transport.Unary(s.bulk.SyncSchedules),

		transport.Unary(s.schedules.PreviewSchedule), transport.Unary(s.schedules.ListZoneChanges),

		transport.Unary(s.workers.Claim), transport.Unary(s.workers.Heartbeat), transport.Unary(s.workers.Complete),
		transport.Unary(s.workers.HeartbeatExecution), transport.Unary(s.workers.CompleteExecution), transport.Unary(s.workers.Exchange),

		transport.Unary(s.executions.GetExecution), transport.Unary(s.executions.ListExecutions), transport.Unary(s.executions.CancelExecution),
		transport.Unary(s.executions.RequeueDeadLetters), transport.Unary(s.executions.PurgeDeadLetters),
		transport.Unary(s.executions.GetExecutionLogs),
		transport.Unary(s.executions.ListSteps),

		transport.Unary(s.workers.RecordJournal), transport.Unary(s.workers.LoadJournal), transport.Unary(s.executions.GetJournal),
		transport.Unary(s.workers.AwaitJournal), transport.Unary(s.executions.SignalExecution), transport.Unary(s.executions.SignalJob),

		transport.Unary(s.backlog.RetryExecution), transport.Unary(s.backlog.CancelExecutions), transport.Unary(s.backlog.DeleteJobs),
		transport.Unary(s.backlog.GroupDeadLetters), transport.Unary(s.backlog.RetryExecutions),

		transport.Unary(s.queues.CreateQueue), transport.Unary(s.queues.GetQueue), transport.Unary(s.queues.ListQueues),
		transport.Unary(s.queues.UpdateQueue), transport.Unary(s.queues.DeleteQueue), transport.Unary(s.queues.GetQueueDemand),

		transport.Unary(s.tenants.CreateTenant), transport.Unary(s.tenants.GetTenant), transport.Unary(s.tenants.ListTenants),
		transport.Unary(s.tenants.UpdateTenant), transport.Unary(s.tenants.DeleteTenant),

		transport.Unary(s.pauses.CreatePauseRule), transport.Unary(s.pauses.GetPauseRule), transport.Unary(s.pauses.ListPauseRules),
		transport.Unary(s.pauses.DeletePauseRule),

		transport.Unary(s.cluster.GetCluster), transport.Unary(s.cluster.TransferLeader), transport.Unary(s.cluster.DrainNode),
		transport.Unary(s.cluster.UndrainNode), transport.Unary(s.cluster.RemoveNode), transport.Unary(s.cluster.ReplaceStore),
		transport.Unary(s.cluster.VerifyCluster), transport.Unary(s.cluster.GetClock), transport.Unary(s.cluster.AdvanceClock),

		transport.Unary(s.activity.ListWorkers), transport.Unary(s.activity.ListUpcomingRuns), transport.Unary(s.activity.GetUpcomingLoad),
		transport.Unary(s.activity.ListTaskFigures), transport.Unary(s.activity.GetTaskFigures), transport.Unary(s.activity.GetThroughput),
		transport.Unary(s.activity.WaitJob), transport.Unary(s.activity.ListFailures), transport.Unary(s.activity.ExplainJob),

		transport.Unary(s.restores.GetQuarantine), transport.Unary(s.restores.ReleaseQuarantine),

		transport.Unary(s.undeletes.UndeleteJobs),

		transport.Unary(s.reconciler.Reconcile),

		transport.Unary(s.events.ReadEvents),

		transport.Unary(credentials.WhoAmI),
		transport.Unary(s.workers.ListItems),

		transport.Unary(s.consumers.Create), transport.Unary(s.consumers.Get), transport.Unary(s.consumers.List),
		transport.Unary(s.consumers.Commit), transport.Unary(s.consumers.Reset), transport.Unary(s.consumers.Delete),

		transport.Unary(s.credentials.SetAuthMode), transport.Unary(s.credentials.CreateToken), transport.Unary(s.credentials.ListTokens),
		transport.Unary(s.credentials.RevokeToken), transport.Unary(s.credentials.PutBinding), transport.Unary(s.credentials.ListBindings),
		transport.Unary(s.credentials.DeleteBinding),

		transport.Unary(s.audit.ListAuditRecords),

		transport.Unary(s.backups.GetBackupLayout), transport.Unary(s.backups.ExportShard), transport.Unary(s.backups.ExportControlRecords),
		transport.Unary(s.backups.RecordBackup),

		transport.Unary(s.repairs.PlanRepair), transport.Unary(s.repairs.ApplyRepair),

		transport.Unary(s.splits.SplitShard), transport.Unary(s.splits.CancelSplit), transport.Unary(s.splits.GetSplit),
		transport.Unary(s.splits.GetAutoSplit), transport.Unary(s.splits.UpdateAutoSplit),

		transport.Unary(s.regions.GetRegions), transport.Unary(s.regions.SetRegions), transport.Unary(s.regions.SwitchOver),
		transport.Unary(s.regions.FailOver),
	}
}
