package bound

// JobFeaturesLevel is the level from which a shard supports attempt timeouts, unique and
// debounce keys, strict overlap, changes to executions that have not started, early
// retries and tasks that cancel or delete by filter. Commands that use them must not be
// proposed to a shard at a lower level, because its replicas may not know their fields.
const JobFeaturesLevel = 2

// MaxLevel is the highest state machine level that this binary supports. A level is a
// version of Apply's behaviour, starting at 1. A shard's level is raised only when all
// its replicas support the new one.
//
// Level 2 adds the audit log and the features listed at [JobFeaturesLevel]. Levels 1 to
// 5 are released and never change. Level 6 is open: it takes every change of behaviour
// until the next release. Package joboption has the levels of job options.
const MaxLevel = 6

// BaseLevel is the level of the last release, and the lowest at which a leader serves: its first entry raises the shard to it. The
// lower levels remain only for old log entries and old rows.
const BaseLevel = 5

// SafeDefaultsLevel is the level from which the defaults of version 0.6.0 apply to new jobs, executions and requests.
const SafeDefaultsLevel = 6

// PrefetchLevel is the level from which a claim can prefetch. A worker must start such an execution within MaxPrefetchWaitMS.
const (
	PrefetchLevel     = 6
	MaxPrefetchWaitMS = 1000
)

// RecoveryLevel is the level from which:
//
//   - a release from quarantine leaves retries that are not due yet pending;
//   - tasks that remove work run in quarantine;
//   - a requeue respects and takes its job's unique key;
//   - a deleted job's payloads are removed at once, and all its leases are stopped.
const RecoveryLevel = 3

// SplitLevel is the level from which a shard can be split, and can coordinate the limits of a
// cluster in which another shard has been.
const SplitLevel = 3

// PhaseLevel is the level from which recurring jobs are stored in the order in which they fire,
// an advance fires MaxBatch of them, and cron jobs request their expansions at different times.
const PhaseLevel = 3

// FireAheadLevel is the level from which an advance can name the timers to fire, and defer the others.
const FireAheadLevel = 3

// BypassLevel is the level from which an advance can exclude backlogged flows from direct leases.
const BypassLevel = 3

// KeyOptionsLevel is the level from which a debounce can have a maximum wait and supersede retries,
// a replaced execution names its replacement, and a job with a unique key records its handler.
const KeyOptionsLevel = 3

// RemovedRunsLevel is the level from which a recurring job remembers how its removed executions ended.
const RemovedRunsLevel = 3

// StrictElapsedLevel is the level from which a retry policy can have strict_max_elapsed.
const StrictElapsedLevel = 3

// ZeroDelayLevel is the level from which a put treats delays of 0 and 1 ms alike, and compares
// both with the job's current time.
const ZeroDelayLevel = 3

// AttemptLogLevel is the level from which the log lines of heartbeats and completions are stored.
// Below it they are ignored, as they are by a binary that does not know them.
const AttemptLogLevel = 3

// WorkerTimeoutLevel is the level from which a worker can take over the enforcement of an
// attempt's timeout.
const WorkerTimeoutLevel = 3

// CreateBeforeLevel is the level from which a create can have a deadline, and a deleted job's
// receipt survives the reuse of its id.
const CreateBeforeLevel = 3

// QueueRetryLevel is the level from which a queue can have a retry policy, and a job's policy can have pinned fields.
const QueueRetryLevel = 3

// AuditLevel is the level from which a shard accepts PutAudit. The command must not
// be proposed to a shard below it, whose replicas may not know it.
const AuditLevel = 2

// ShortRetentionLevel is the first level at which a retention below an hour is not
// rounded up to the hour.
const ShortRetentionLevel = 2

// WorkflowLevel is the level from which a job can be in a sequence or have steps.
const WorkflowLevel = 3

// OrderedRequeueLevel is the level from which a task requeues the dead letters of a sequence in their original order, and can select
// them by their sequence key.
const OrderedRequeueLevel = 4

// RecurringIndexLevel is the level from which recurring jobs have an index.
const RecurringIndexLevel = 4

// UnstartedLevel is the level from which a workflow run counts as unstarted until one of its steps is leased, and all unstarted
// executions follow a recurring job to a new queue.
const UnstartedLevel = 4

// UpgradeWaitLevel is the level from which an execution can wait for a newer worker.
const UpgradeWaitLevel = 4

// UnavailableResultLevel is the level from which a step fails if its input is a result that the worker could not encode.
const UnavailableResultLevel = 4

// EmptyFanOutLevel is the level from which for_each finds no items in a result that is null or empty, and is skipped if the step
// that it reads did not succeed.
const EmptyFanOutLevel = 4

// RedefineLevel is the level from which a requeue can adopt the job's definition and repeat steps, and reports warnings, and a
// one-shot job can be updated while its execution is a dead letter.
const RedefineLevel = 4

// CleanupLevel is the level from which a workflow can have a time limit and cleanup steps, and a step gets headers that describe the
// failure of an ancestor.
const CleanupLevel = 4

// ExactKeyLimitsLevel is the level from which a queue can keep each fairness key in one shard.
const ExactKeyLimitsLevel = 4

// IdlePermitsLevel is the level from which a limit's coordinator reclaims idle permits instead of waiting for those that are in use.
const IdlePermitsLevel = 4

// UndeleteLevel is the level from which deleted jobs can be restored, and a tombstone says whether its job had expired.
const UndeleteLevel = 4

// TimerPickLevel is the level from which a claim can pick a due timer, and timers that fire by name move the low-water mark.
const TimerPickLevel = 4

// JournalLevel is the level from which an execution can have a journal of durable steps, signals and children.
const JournalLevel = 4

// ForgetSettingsLevel is the level from which the tombstones of settings can be removed.
const ForgetSettingsLevel = 4

// KeptStartDeadlineLevel is the level from which a restored dead letter keeps the start deadline in its template, and a requeue exempts
// it from that deadline.
const KeptStartDeadlineLevel = 4

// RelativesLevel is the level from which a requeued child reports to its parent again, the children of a failed step are cancelled when it
// cannot continue, a child can have a key scope, and a debounce passes on signals.
const RelativesLevel = 5

// SelectionLevel is the level from which an attempt stores the type and location of its error, a task can have a Selection, and a task can
// retry executions.
const SelectionLevel = 5

// JournalPagesLevel is the level from which an undelete can send a journal in several log entries.
const JournalPagesLevel = 5

// DueOrderLevel is the level from which the ready rows of a stream sort by due time, jitter included, instead of by nominal time.
const DueOrderLevel = 5

// TimerWorkLevel is the level from which a recurring job's timer says which flow its execution joins, so that the leader need not read
// the job.
const TimerWorkLevel = 5

// PickedRunsLevel is the level from which a claim that picks a late recurring job leaves its timer for the occurrences that were due after
// all of the claim's picks, instead of making them ready.
const PickedRunsLevel = 5

// FiguresLevel is the level from which the event that ends an attempt has its task and its durations, and a shard stores figures per task.
const FiguresLevel = 5

// StepOutcomeLevel is the level from which a journal records the failures of functions and finishes several entries in order, and an
// execution remembers its failed step and how far its handler had come.
const StepOutcomeLevel = 5

// ShortLogLevel is the level from which an execution's first log lines are stored in its own row, if they are few.
const ShortLogLevel = 5

// GraceLevel is the level from which an overdue lease gets one grace period, which further outages only suspend.
const GraceLevel = 5
