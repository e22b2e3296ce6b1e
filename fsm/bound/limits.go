// Package bound holds the limits and levels of the state machine. It has no state.
//
// The package is not stable: any release may change it.
package bound

import (
	"cmp"
	"slices"
	"strings"
)

// The state machine's own limits. Package rpc first checks stricter ones, with
// friendlier messages. These hold for any log entry, so that no input can break a key,
// overflow a time or make an entry unbounded.
const (
	MaxNameBytes    = 256
	MaxPayloadBytes = 4 << 20
	// MaxRequeuedBytes bounds the payloads that one requeue by ids writes: each execution gets its own copy.
	MaxRequeuedBytes = MaxPayloadBytes
	// MaxResultBytes bounds a completion's result; a larger one fails its attempt.
	MaxResultBytes   = 256 << 10
	MaxErrorBytes    = 4 << 10
	MaxProgressBytes = 64 << 10
	MaxPriority      = 9

	// MaxBatch is the most items of one command, and the most rows that a bulk step or an advance works on.
	MaxBatch = 1000
	// MaxBackfill limits the occurrences of one backfill. MaxBackfillInTurn is the
	// limit for a sequential backfill, whose row lists all that are pending.
	MaxBackfill       = 100_000
	MaxBackfillInTurn = 1000
	// LeastJobBytes is the minimum size charged for a create where new work is
	// measured in bytes, since small jobs all cost about the same.
	LeastJobBytes = 200
	// MaxOccurrences is the most occurrences of one recurring job that one timer makes.
	MaxOccurrences = 100
	// MaxKeptAttempts is how many attempts a row keeps: the first half and the last half.
	MaxKeptAttempts = 40
	// MaxKeptRequeues is how many of the latest requeues a row records.
	MaxKeptRequeues = 10
	// InlineResume is how many held executions a resume moves itself; a task moves the others.
	InlineResume = 100
	// MaxFindRows limits the search for a job's live executions before its stop marker
	// is removed. An entry that has read this many rows leaves further sweeping to the
	// next one.
	MaxFindRows = 10_000
	// MaxHintRows bounds the leader's search for them when a job is deleted.
	MaxHintRows = 100_000
	// MaxStreamReads limits the search for ready executions outside their job's own
	// stream, over all lookups of one read. It covers 10,000 streams of a tenant, or two
	// thirds as many if the job has jitter, and fewer if that has been changed. See
	// search.Finder.ready for the consequences.
	MaxStreamReads = 20_000
	// MaxListSeeks limits the seeks that a page of a tenant's executions spends on
	// finding its streams. If there are more, it scans the whole backlog.
	MaxListSeeks = 1000
	// MaxSelectors is how many labels a pause rule names at most.
	MaxSelectors = 16
	// MaxPageBytes ends a page of executions, whose results and progress may be large.
	MaxPageBytes = 8 << 20

	// InlinePayloadBytes is the largest payload that is stored inline. A larger one
	// gets a blob row.
	InlinePayloadBytes = 1 << 10

	MinuteMS = 60_000
	HourMS   = 60 * MinuteMS
	DayMS    = 24 * HourMS

	// MaxInstantMS is the last instant of the year 9999.
	MaxInstantMS  = 253_402_300_799_999
	MaxDurationMS = 200 * 366 * DayMS

	// MissedAfterMS is how late an occurrence must be to count as missed and follow
	// its job's catch-up policy.
	MissedAfterMS = MinuteMS
	// RecordKeptMS is how long idempotency records, tombstones and ended tasks are kept.
	RecordKeptMS = DayMS
	// LeaseEndGrainMS is the minimum delay of a lease-end timer that is rescheduled
	// for leases that are still valid.
	LeaseEndGrainMS = 50

	DefaultLeaseMS     = 30_000
	MaxLeaseMS         = DayMS
	DefaultRetentionMS = 3 * DayMS
	// DefaultDeadRetentionMS applies to dead letters only below SafeDefaultsLevel.
	DefaultDeadRetentionMS = 30 * DayMS
	// MaxRetentionMS keeps the live hour buckets of history at 64 or fewer.
	MaxRetentionMS = 400 * DayMS
	MaxRetryMS     = 366 * DayMS
)

// StepLimit returns how many rows a command with this limit may work on. Zero means MaxBatch.
func StepLimit(limit uint32) int { return int(min(cmp.Or(limit, MaxBatch), MaxBatch)) }

// IsName reports whether s can be used as a NUL-terminated part of a key.
func IsName(s string) bool { return len(s) <= MaxNameBytes && strings.IndexByte(s, 0) < 0 }

// IsID reports whether s is a valid tenant name or job id. These appear in execution
// ids, separated by tildes.
func IsID(s string) bool { return s != "" && IsName(s) && strings.IndexByte(s, '~') < 0 }

// IsInstant reports whether ms is a time that a request may name.
func IsInstant(ms int64) bool { return ms > 0 && ms <= MaxInstantMS }

func IsDuration(ms int64) bool { return ms >= 0 && ms <= MaxDurationMS }

// These bound the type and the location of an attempt's error.
const (
	MaxErrorTypeBytes     = 256
	MaxErrorLocationBytes = 512
)

// Clip bounds an error message.
func Clip(s string) string {
	if len(s) > MaxErrorBytes {
		s = s[:MaxErrorBytes]
	}
	return strings.ToValidUTF8(s, "\uFFFD")
}

// MaxKeyedBatch is the most items with a unique or debounce key in one command. Each
// can write about 15 rows.
const MaxKeyedBatch = 64

// MaxMovedExecutions is how many executions follow a recurring job to its new queue at once. From
// UnstartedLevel on, a task moves the others.
const MaxMovedExecutions = 200

// MaxRepairRows limits the rows, and the usage corrections, of one Repair command. A fix
// touches several rows.
const MaxRepairRows = 100

// MaxLostInARow is the largest valid max_lost. That many of the latest attempts are
// always kept.
const MaxLostInARow = MaxKeptAttempts / 2

const (
	// MaxQueued limits how many occurrences of a job can wait for an earlier one.
	MaxQueued = 100
	// MaxAdoptedExecutions limits how many live executions a job may have when an update gives
	// it a blocking overlap policy.
	MaxAdoptedExecutions = 100
	// MaxFailures bounds pause_after_failures.
	MaxFailures         = 1000
	MaxCatchUpPerMinute = 60_000
)

const (
	// AuditIDBytes is the length of an audit record's id.
	AuditIDBytes = 16
	// MaxAuditBatch is the most records in one PutAudit. Each writes up to two rows.
	MaxAuditBatch = 250
	// MaxAuditRecordBytes limits the text of one audit record, over all its fields.
	MaxAuditRecordBytes = 4 << 10
	// AuditKeptMS is how long an audit record is kept.
	AuditKeptMS = 400 * DayMS
)

const (
	// MaxLogLineBytes limits the text of a log line, and MaxLogBatchBytes the encoded lines of one
	// heartbeat or completion.
	MaxLogLineBytes  = 4 << 10
	MaxLogBatchBytes = 96 << 10
	// ShortLogBytes limits the encoded lines that are stored in their execution's row.
	ShortLogBytes = 1 << 10
	// A page of an attempt's log takes lines until it has LogPageBytes. The first LogHeadPages and the
	// last LogTailPages are kept. The last may be almost empty, so that is at least 16 and 48 KiB.
	LogPageBytes = 8 << 10
	LogHeadPages = 2
	LogTailPages = 7
	// MaxKeptLogs is how many deliveries of an execution keep their logs: the first half and the last half.
	MaxKeptLogs = 8
	// MaxLogBatch is how many heartbeats or completions with log lines count as a full command.
	MaxLogBatch = 125
)

const (
	// MaxSteps and MaxWorkflowBytes limit the number and the encoded size of a job's steps.
	MaxSteps         = 100
	MaxWorkflowBytes = 256 << 10
	MaxStepNameBytes = 64
	// MaxStepInputBytes limits a payload that is composed of the results of other steps.
	MaxStepInputBytes = MaxResultBytes
	// MaxRunItems limits the items of all steps of a run that have for_each.
	MaxRunItems = 100_000
	// A run's row lists its live items, so MaxRunParallelism limits the parallelism of all its steps together.
	DefaultParallelism = 100
	MaxParallelism     = 1000
	MaxRunParallelism  = MaxSteps * DefaultParallelism
)

const (
	// MaxJournalEntries and MaxJournalBytes limit a journal. One value is limited by MaxResultBytes.
	MaxJournalEntries = 2000
	MaxJournalBytes   = 8 << 20
	// MaxJournalNameBytes limits the name of a journal entry.
	MaxJournalNameBytes = 128
	// MaxWaitSources limits the signals and children of one wait.
	MaxWaitSources = 100
	MaxChildDepth  = 8
	// MaxParentTagBytes keeps the id of a child within the API's 128 characters.
	MaxParentTagBytes = 110
	// MaxForgotten limits the journal entries that a requeue removes.
	MaxForgotten = 100
	// MaxRequeuedChildren limits the children that a running parent remembers as requeued.
	MaxRequeuedChildren = 100
	// The outcome of a function that was called while its journal had room may exceed the journal's limits by these margins.
	JournalMarginEntries = 100
	JournalMarginBytes   = 8 << 20
	// MaxStepAttempts and MaxStepErrorTypeBytes limit the failures of a function.
	MaxStepAttempts       = 1_000_000
	MaxStepErrorTypeBytes = 128
)

// IsJournalName reports whether s can name a journal entry.
func IsJournalName(s string) bool { return s != "" && len(s) <= MaxJournalNameBytes }

// AreJournalNames is IsJournalName for every element.
func AreJournalNames(names []string) bool {
	return !slices.ContainsFunc(names, func(s string) bool { return !IsJournalName(s) })
}
