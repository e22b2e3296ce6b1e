// Package limits holds the limits and defaults of the public API, and the table from which their reference page is generated.
package limits

import (
	"fmt"
	"time"

	"github.com/carillon-scheduler/carillon/internal/api/joboption"
)

// These are the limits of the public API. The handlers enforce them, Table describes them, docs/reference/limits.md is
// generated from that table, and a test checks each limit from both sides. Package joboption has the ranges of job options.
const (
	MaxIDBytes          = 128
	MaxKeyBytes         = 128
	MaxFairnessBytes    = 128
	MaxExecutionIDBytes = 512

	// DefaultMaxPayloadBytes bounds a job's payload unless Options say otherwise.
	DefaultMaxPayloadBytes = 256 << 10
	// LargestMaxPayloadBytes is the most that Options may allow: a job with all that goes with its payload must fit into one
	// command of the log.
	LargestMaxPayloadBytes = 1 << 20
	MaxResultBytes         = 256 << 10
	MaxProgressBytes       = 16 << 10
	MaxErrorBytes          = 4 << 10
	MaxErrorTypeBytes      = 256
	MaxErrorLocationBytes  = 512
	MaxSearchBytes         = 256
	MaxReasonBytes         = 1 << 10
	MaxByBytes             = 256 // paused_by, requested_by
	MaxContentTypeBytes    = 256
	MaxPayloadRefBytes     = 2 << 10

	MaxLabels          = 64
	MaxLabelKeyBytes   = 63
	MaxLabelValueBytes = 256
	MaxStateFilters    = 16
	MaxLabelFilters    = 16

	MaxHeaders          = 64
	MaxHeaderKeyBytes   = 128
	MaxHeaderValueBytes = 4 << 10
	MaxHeadersBytes     = 16 << 10

	// MaxOtherBytes bounds the body of a health check or of a reflection stream.
	MaxOtherBytes = 64 << 10
	// ReportReserveBytes is what heartbeats and completions may use beyond MaxInflightBytes. Half of it is kept for those of
	// up to SmallReportBytes, which is more than the SDKs send in one call.
	ReportReserveBytes = 64 << 20
	SmallReportBytes   = 10 << 20

	MaxBatchItems    = 10_000
	MaxBatchBytes    = 32 << 20
	MaxInflightBytes = 256 << 20
	MaxDeadLetterIDs = 1_000
	MaxClaim         = 1_000
	MaxClaimQueues   = 64
	MaxClaimBytes    = 32 << 20
	// DefaultClaimBytes is safely below the 4 MiB that gRPC clients accept by default.
	DefaultClaimBytes = 3 << 20
	MaxPageSize       = 1_000
	DefaultPageSize   = 100
	// MaxPayloadPage executions with the largest payloads that a server may accept fit into a message.
	MaxPayloadPage    = 16
	MaxTopTenants     = 100
	MaxTopHot         = 100
	MaxViolations     = 32
	MaxViolationBytes = 1 << 10
	// MaxParts limits the nested messages in a request, and is checked before decoding: an empty item takes two bytes on the
	// wire but a hundred in memory. A batch of 10,000 fully populated items stays below it.
	MaxParts = 200_000

	// MaxCronBytes bounds a calendar schedule as it is stored.
	MaxCronBytes            = 32 << 10
	MaxCatchUpPerMinute     = 60_000
	DefaultCatchUpPerMinute = 60
	MaxFailuresInARow       = 1_000
	MaxPreviewed            = 1_000
	DefaultPreviewed        = 10

	// MaxPauseRules is limited because every shard keeps all rules in memory and checks them before an execution starts.
	MaxPauseRules = 1_000

	// DefaultBackfill is the default for a backfill's max_occurrences. The maximum is bound.MaxBackfill.
	DefaultBackfill = 1_000

	MaxPriority     = joboption.MaxPriority
	DefaultPriority = 5
	// TriggerPriority is the priority that admission control assumes for a trigger, because the job has not been read yet.
	TriggerPriority = DefaultPriority
	// MaxShareWeight must match the limit in package dispatch.
	MaxShareWeight      = 1_000
	MaxFloorPercent     = 10
	DefaultFloorPercent = 1
	// MaxConcurrency bounds how many executions of a queue are to run at once.
	MaxConcurrency = 1_000_000
	// MaxQuota is the largest value of a tenant's quota, 1 Pi.
	MaxQuota = 1 << 50

	MinAttempts     = 1
	MaxAttempts     = 1_000
	DefaultAttempts = 20
	// DefaultMaxLost allows for one lease lost to a crashed machine and a second to a restart. A third consecutive loss is
	// blamed on the execution. It is less than DefaultAttempts, so that such an execution ends as poisoned rather than as
	// failed.
	DefaultMaxLost = 3
	MinFactor      = 1_000
	MaxFactor      = 10_000
	DefaultFactor  = 2_000
	MaxJitter      = 1_000
	DefaultJitter  = 100

	DefaultFirstDelay = time.Second
	MaxFirstDelay     = 24 * time.Hour
	MaxRetryDelay     = 7 * 24 * time.Hour

	DefaultLease        = 30 * time.Second
	MaxWait             = 60 * time.Second
	LargestMaxStaleness = 24 * time.Hour

	Year    = 365*24*time.Hour + 6*time.Hour
	Horizon = 100 * Year

	MinInterval     = time.Second
	MaxInterval     = Horizon
	MaxSpread       = 24 * time.Hour
	MinRetryElapsed = time.Second
	MaxRetryElapsed = Year
	MinDebounceWait = time.Second
	MaxDebounceWait = Year
	MinRetention    = time.Hour
	MinShedAfter    = time.Second
	MaxShedAfter    = 30 * 24 * time.Hour
	MaxRetention    = Year
	MaxWindow       = Year
)

const (
	// DefaultGRPCMessageBytes is the largest response that gRPC clients accept by default.
	DefaultGRPCMessageBytes = 4 << 20
	// MaxPageBytes limits a page with more than one item. It leaves a margin for warnings and tokens.
	MaxPageBytes = 3 << 20
	// MaxDecodedBytes limits the memory that the nested messages of a request take once they are decoded, apart from their contents.
	MaxDecodedBytes = 128 << 20
)

const (
	// MaxBatchCalls limits the calls of a BatchCalls request.
	MaxBatchCalls = 1_000
	// MaxSetVersion is the highest version of a schedule set, which every SDK can represent.
	MaxSetVersion = 1<<53 - 1
	// MaxOtherIDs limits the other_ids of a SyncSchedules request.
	MaxOtherIDs = 100_000
)

// MaxMaskPaths is the most nested paths in an update mask. It is enough to remove and add every label and header.
const MaxMaskPaths = 300

// MaxTransfers limits the shards in one TransferLeader request. No cluster has more.
const MaxTransfers = 4096

// MaxInlineDepth limits the nesting of JSON that is returned as a value.
const MaxInlineDepth = 64

// DefaultName is the tenant and the queue of a job that names none.
const DefaultName = "default"

// MaxVerified limits the shards in one VerifyCluster request. No cluster has more.
const MaxVerified = 4096

const (
	// MaxJournalItems limits the items of a RecordJournal request, and the names that a snooze awaits.
	MaxJournalItems = 1_000
	// MaxAwaitedNames limits the names of an AwaitJournal request. It is the number of entries in a journal whose margin is used up.
	MaxAwaitedNames = 2_100
	// MaxInterruptedNames limits the names of a JournalInterruption. It must match the state machine's limit.
	MaxInterruptedNames = 2_000
	// These limit a StepPolicy and a JournalFailure. MaxStepAttempts and MaxStepErrorTypeBytes must match the state machine's limits.
	MaxStepAttempts       = 1_000_000
	MaxStepErrorTypeBytes = 128
	MaxStepTimeout        = 30 * 24 * time.Hour
	DefaultStepAttempts   = 3
	DefaultStepBackoff    = time.Second
	DefaultMaxStepBackoff = time.Hour
	// MaxForgotten limits the journal entries that a requeue removes. It must match the state machine's limit.
	MaxForgotten = 100
)

// ShowSpan formats a limit in the largest convenient unit.
func ShowSpan(d time.Duration) string {
	switch {
	case d == Year:
		return "1 year"
	case d >= Year && d%Year == 0:
		return fmt.Sprintf("%d years", d/Year)
	case d >= 48*time.Hour && d%(24*time.Hour) == 0:
		return fmt.Sprintf("%d days", d/(24*time.Hour))
	case d >= time.Hour && d%time.Hour == 0:
		return fmt.Sprintf("%d h", d/time.Hour)
	case d >= time.Minute && d%time.Minute == 0:
		return fmt.Sprintf("%d min", d/time.Minute)
	}
	return d.String()
}
