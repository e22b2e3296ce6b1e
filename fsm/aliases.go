package fsm

import (
	"github.com/carillon-scheduler/carillon/fsm/internal/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/check"
	"github.com/carillon-scheduler/carillon/fsm/internal/keys"
	"github.com/carillon-scheduler/carillon/fsm/internal/partition"
	"github.com/carillon-scheduler/carillon/fsm/internal/permits"
	"github.com/carillon-scheduler/carillon/fsm/internal/quarantine"
	"github.com/carillon-scheduler/carillon/fsm/internal/query"
	"github.com/carillon-scheduler/carillon/fsm/internal/result"
	"github.com/carillon-scheduler/carillon/fsm/internal/rows"
	"github.com/carillon-scheduler/carillon/fsm/internal/split"
	"github.com/carillon-scheduler/carillon/fsm/internal/tasks"
)

// Reader reads a shard's rows, and State also writes them. Package [rows] has the rules for implementing and
// using them.
type (
	Reader = rows.Reader
	State  = rows.State
)

// The panic values for a row that cannot be decoded, and for a shard that needs a newer binary.
type (
	CorruptRow       = keys.CorruptRow
	UnsupportedLevel = rows.UnsupportedLevel
)

// What [Machine.Apply] returns: a Result for each command, and the Effects of the entry. See package [result].
type (
	ActivityKind = result.ActivityKind
	Activity     = result.Activity
	Effects      = result.Effects
	ReadyRef     = result.ReadyRef
	LeaseRef     = result.LeaseRef
	PermitRef    = result.PermitRef
	UsageRef     = result.UsageRef
	KeyBucketRef = result.KeyBucketRef
	Code         = result.Code
	Refusal      = result.Refusal
	Result       = result.Result
	Item         = result.Item
)

// The values of [ActivityKind].
const (
	FirstAttemptStarted = result.FirstAttemptStarted
	OtherAttemptStarted = result.OtherAttemptStarted
	AttemptEnded        = result.AttemptEnded
	DeadLettered        = result.DeadLettered
)

// The values of [Code], which classify a [Refusal].
const (
	OK                 = result.OK
	InvalidArgument    = result.InvalidArgument
	NotFound           = result.NotFound
	AlreadyExists      = result.AlreadyExists
	Aborted            = result.Aborted
	FailedPrecondition = result.FailedPrecondition
	ResourceExhausted  = result.ResourceExhausted
	StaleTerm          = result.StaleTerm
	Moved              = result.Moved
	Sealed             = result.Sealed
)

// A level is a version of Apply's behaviour. A leader serves at BaseLevel or higher, and MaxLevel is the highest that this binary supports.
// Only this package knows the levels below BaseLevel. Package [bound] lists what each level adds.
const (
	BaseLevel         = bound.BaseLevel
	MaxLevel          = bound.MaxLevel
	SafeDefaultsLevel = bound.SafeDefaultsLevel
)

// Limits and durations that hold on every shard. Each is explained beside its value.
const (
	MissedAfterMS       = bound.MissedAfterMS
	AuditIDBytes        = bound.AuditIDBytes
	AuditKeptMS         = bound.AuditKeptMS
	LeastJobBytes       = bound.LeastJobBytes
	MaxAuditBatch       = bound.MaxAuditBatch
	MaxAuditRecordBytes = bound.MaxAuditRecordBytes
	MaxBatch            = bound.MaxBatch
	MaxKeyedBatch       = bound.MaxKeyedBatch
	MaxLogBatch         = bound.MaxLogBatch
	MaxLostInARow       = bound.MaxLostInARow
	MaxMovedExecutions  = bound.MaxMovedExecutions
	MaxRepairRows       = bound.MaxRepairRows
	MaxRequeuedBytes    = bound.MaxRequeuedBytes
	MaxResultBytes      = bound.MaxResultBytes
	MaxLosses           = check.MaxLosses
	MaxRatePerMS        = permits.MaxRatePerMS
	MaxRateStarts       = permits.MaxRateStarts
	SliceMS             = permits.SliceMS
	MaxReleaseStep      = quarantine.MaxReleaseStep
	DeletedJobKeptMS    = query.DeletedJobKeptMS
	MaxBackfill         = bound.MaxBackfill
	MaxBackfillInTurn   = bound.MaxBackfillInTurn
	MaxCancelTasks      = tasks.MaxCancelTasks
)

// The names of jobs, executions and kinds of timer. See package [keys].
type (
	JobRef    = keys.JobRef
	Identity  = keys.Identity
	TimerKind = keys.TimerKind
)

// Slots is the fixed number of hash slots.
const Slots = keys.Slots

// The kinds of row, which are the first bytes of their keys.
const (
	KindMeta        = keys.KindMeta
	KindJob         = keys.KindJob
	KindBlob        = keys.KindBlob
	KindTimer       = keys.KindTimer
	KindReady       = keys.KindReady
	KindLeased      = keys.KindLeased
	KindHeld        = keys.KindHeld
	KindRetrying    = keys.KindRetrying
	KindDead        = keys.KindDead
	KindEnded       = keys.KindEnded
	KindStop        = keys.KindStop
	KindIdempotency = keys.KindIdempotency
	KindEvent       = keys.KindEvent
	KindExpiry      = keys.KindExpiry
	KindSettings    = keys.KindSettings
	KindTask        = keys.KindTask
	KindParked      = keys.KindParked
	KindPermit      = keys.KindPermit
	KindAudit       = keys.KindAudit
	KindMonitor     = keys.KindMonitor
	KindPhase       = keys.KindPhase
	KindAttemptLog  = keys.KindAttemptLog
	KindSequence    = keys.KindSequence
	KindRun         = keys.KindRun
	KindStep        = keys.KindStep
	KindExtended    = keys.KindExtended
	KindLog         = keys.KindLog
	KindHardState   = keys.KindHardState
	KindConfState   = keys.KindConfState
	KindApplied     = keys.KindApplied
	KindTruncated   = keys.KindTruncated
)

// The values of [TimerKind].
const (
	TimerLeaseEnd      = keys.TimerLeaseEnd
	TimerRetry         = keys.TimerRetry
	TimerStartDeadline = keys.TimerStartDeadline
	TimerOneShot       = keys.TimerOneShot
	TimerRecurring     = keys.TimerRecurring
	TimerExpand        = keys.TimerExpand
	TimerPauseEnd      = keys.TimerPauseEnd
	TimerResume        = keys.TimerResume
	TimerWake          = keys.TimerWake
)

// Decoded forms of a token bucket's rate, a tenant's quota usage and a timer.
type (
	Pace     = permits.Pace
	Usage    = rows.Usage
	TimerRef = rows.TimerRef
)

// MonitorLabel is the label that makes a shard record a recurring job's last success.
const MonitorLabel = rows.MonitorLabel

// The arguments and results of [ScanEvents] and [ScanFailures]. See package [query].
type (
	EventQuery    = query.EventQuery
	LoggedEvent   = query.LoggedEvent
	EventScan     = query.EventScan
	EventPosition = query.EventPosition
	EventTypes    = query.EventTypes
	FailureQuery  = query.FailureQuery
	FailureEvent  = query.FailureEvent
	FailureScan   = query.FailureScan
)

// The arguments and results of the functions that read jobs and executions. See package [query].
type (
	CountedState    = query.CountedState
	CountLimits     = query.CountLimits
	QueueCounts     = query.QueueCounts
	QueueLeft       = query.QueueLeft
	TenantJobs      = query.TenantJobs
	OneShot         = query.OneShot
	FinishedJob     = query.FinishedJob
	MonitoredJob    = query.MonitoredJob
	CurrentRuns     = query.CurrentRuns
	JobView         = query.JobView
	JobQuery        = query.JobQuery
	History         = query.History
	LoadSeries      = query.LoadSeries
	LoadSink        = query.LoadSink
	LoadScan        = query.LoadScan
	OccurrenceQuery = query.OccurrenceQuery
	Occurrence      = query.Occurrence
	Occurrences     = query.Occurrences
	StoredOutcome   = query.StoredOutcome
	JobRow          = query.JobRow
	OutcomeReader   = query.OutcomeReader
	OutcomeQuery    = query.OutcomeQuery
	ResumePreview   = query.ResumePreview
	CountInstants   = query.CountInstants
	Stops           = query.Stops
	UpcomingFilter  = query.UpcomingFilter
	UpcomingRun     = query.UpcomingRun
)

// The values of [CountedState], and their number.
const (
	CountedRunning  = query.CountedRunning
	CountedRetrying = query.CountedRetrying
	CountedDead     = query.CountedDead
	CountedStates   = query.CountedStates
)

// Reasons why an [Occurrence] has no execution yet.
const (
	WhyWaiting = query.WhyWaiting
	WhyPaused  = query.WhyPaused
	WhyQueued  = query.WhyQueued
)

// Violation is what [Check] reports.
type Violation = check.Violation

// A Partition redistributes the rows of a backup among new shards. See package [partition].
type (
	Partition       = partition.Partition
	PartitionConfig = partition.Config
	PartitionRows   = partition.Rows
)

// The work that the release of a restored shard affects. See package [quarantine].
type (
	CronRange      = quarantine.CronRange
	DueWork        = quarantine.DueWork
	ReleasePreview = quarantine.ReleasePreview
)

// A SplitCopy writes the rows of a split's children while their parent keeps running. See package [split].
type (
	SplitCopy     = split.Copy
	SplitChildren = split.Children
)
