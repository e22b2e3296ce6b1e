package fsm

import (
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/internal/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/jobs"
	"github.com/carillon-scheduler/carillon/fsm/internal/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// CommandRows returns how many jobs, executions or other rows a command asks to work on, from
// 1 to [MaxBatch]. Items that have a lower limit of their own count in proportion. Apply
// bounds each command, and the leader bounds an entry by keeping this sum within MaxBatch.
func CommandRows(c *storagev1.Command) int { return min(max(requestedRows(c), 1), MaxBatch) }

func requestedRows(c *storagev1.Command) int {
	switch {
	case c.CreateJobs != nil:
		return len(c.CreateJobs.Items) + jobs.CountKeyed(c.CreateJobs.Items)*(MaxBatch/MaxKeyedBatch-1)
	case c.Claim != nil:
		return len(c.Claim.Picks)
	case c.Completions != nil:
		return len(c.Completions.Items)
	case c.Heartbeats != nil:
		return len(c.Heartbeats.Items)
	case c.Advance != nil:
		return bound.StepLimit(c.Advance.Limit)
	case c.StepTask != nil:
		return bound.StepLimit(c.StepTask.Limit)
	case c.Housekeep != nil:
		return bound.StepLimit(c.Housekeep.Limit)
	case c.ReleaseQuarantine != nil:
		return MaxBatch
	case c.DeleteJob != nil:
		return 1 + len(c.DeleteJob.Hints)
	case c.UpdateJob != nil && slices.Contains(c.UpdateJob.Fields, "queue"):
		return MaxMovedExecutions
	case c.UpdateJob.GetState() == storagev1.JobState_JOB_STATE_ACTIVE:
		return bound.InlineResume
	case c.PutAudit != nil:
		return len(c.PutAudit.Records) * (MaxBatch / MaxAuditBatch)
	case c.Repair != nil:
		return len(c.Repair.Rows) * (MaxBatch / MaxRepairRows)
	default:
		return len(c.RequeueDead.GetExecutionIds()) + len(c.PurgeDead.GetExecutionIds()) + len(c.Expand.GetItems()) +
			len(c.SetPermits.GetItems()) + len(c.AskPermits.GetItems()) + len(c.CountUsage.GetItems())
	}
}

// LeaseBytes is an upper bound on the size of an execution's lease in the API's binary encoding.
func LeaseBytes(e *storagev1.Execution) int {
	// Tenant and job id are sent twice: on their own and in the execution id.
	return rows.LeaseOverheadBytes + 2*(len(e.Tenant)+len(e.JobId)) + len(e.Discriminator) + len(e.Progress) +
		e.Template.SizeVT() + int(e.Template.GetBlobSize())
}

// LeasesWithin returns how many of the first leases fit into maxBytes. The first one always counts, however large it is.
func LeasesWithin(leases []*storagev1.Execution, maxBytes int) int {
	for i, e := range leases {
		if maxBytes -= LeaseBytes(e); maxBytes < 0 && i > 0 {
			return i
		}
	}
	return len(leases)
}

// JobFeaturesLevel is the level from which a shard supports attempt timeouts, unique and
// debounce keys, strict overlap, changes to executions that have not started, early
// retries and tasks that cancel or delete by filter. Commands that use them must not be
// proposed to a shard at a lower level, because its replicas may not know their fields.
const JobFeaturesLevel = bound.JobFeaturesLevel

// MaxLevel is the highest state machine level that this binary supports. A level is a
// version of Apply's behaviour, starting at 1. A shard's level is raised only when all
// its replicas support the new one.
//
// Level 2 adds the audit log and the features listed at [JobFeaturesLevel]. Levels 1 and
// 2 are released and never change. Level 3 is open: it takes every change of behaviour
// until the next release.
const MaxLevel = bound.MaxLevel

// AuditLevel is the level from which a shard accepts PutAudit. The command must not
// be proposed to a shard below it, whose replicas may not know it.
const AuditLevel = bound.AuditLevel

// ShortRetentionLevel is the first level at which a retention below an hour is not
// rounded up to the hour.
const ShortRetentionLevel = bound.ShortRetentionLevel

const (
	// AuditIDBytes is the length of an audit record's id.
	AuditIDBytes = bound.AuditIDBytes
	// MaxAuditBatch is the most records in one PutAudit. Each writes up to two rows.
	MaxAuditBatch = bound.MaxAuditBatch
	// MaxAuditRecordBytes limits the text of one audit record, over all its fields.
	MaxAuditRecordBytes = bound.MaxAuditRecordBytes
	// AuditKeptMS is how long an audit record is kept.
	AuditKeptMS = bound.AuditKeptMS
)

// The state machine's own limits. Package rpc first checks stricter ones, with
// friendlier messages. These hold for any log entry, so that no input can break a key,
// overflow a time or make an entry unbounded.
const (
	// MaxRequeuedBytes bounds the payloads that one requeue by ids writes: each execution gets its own copy.
	MaxRequeuedBytes = bound.MaxRequeuedBytes
	// MaxResultBytes bounds a completion's result; a larger one fails its attempt.
	MaxResultBytes = bound.MaxResultBytes
	// MaxBatch is the most items of one command, and the most rows that a bulk step or an advance works on.
	MaxBatch = bound.MaxBatch
	// LeastJobBytes is the minimum size charged for a create where new work is
	// measured in bytes, since small jobs all cost about the same.
	LeastJobBytes = bound.LeastJobBytes
)

// MaxKeyedBatch is the most items with a unique or debounce key in one command. Each
// can write about 15 rows.
const MaxKeyedBatch = bound.MaxKeyedBatch

// MaxLostInARow is the largest valid max_lost. That many of the latest attempts are
// always kept.
const MaxLostInARow = bound.MaxLostInARow

// MaxRepairRows limits the rows, and the usage corrections, of one Repair command. A fix
// touches several rows.
const MaxRepairRows = bound.MaxRepairRows

// MaxMovedExecutions is how many executions follow a recurring job to its new queue.
const MaxMovedExecutions = bound.MaxMovedExecutions
