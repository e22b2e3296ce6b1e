package fsm

import (
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/jobs"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// CommandRows returns how many jobs, executions or other rows a command asks to work on, from
// 1 to [bound.MaxBatch]. Items that have a lower limit of their own count in proportion. Apply
// bounds each command, and the leader bounds an entry by keeping this sum within MaxBatch.
func CommandRows(c *storagev1.Command) int { return min(max(requestedRows(c), 1), bound.MaxBatch) }

func requestedRows(c *storagev1.Command) int {
	switch {
	case c.CreateJobs != nil:
		return len(c.CreateJobs.Items) + jobs.CountKeyed(c.CreateJobs.Items)*(bound.MaxBatch/bound.MaxKeyedBatch-1)
	case c.Claim != nil:
		return len(c.Claim.Picks)
	case c.Completions != nil:
		return reportRows(c.Completions.Items) + sum(c.Completions.Items, func(c *storagev1.Completion) int { return len(c.Awaits) })
	case c.JournalWrites != nil:
		return sum(c.JournalWrites.Items, func(w *storagev1.JournalWrite) int {
			return max(len(w.Signals)+len(w.Children), int(w.FinishRows), 1)
		})
	case c.RequeueDead != nil:
		return len(c.RequeueDead.ExecutionIds) * max(len(c.RequeueDead.Order.GetForget()), 1)
	case c.Heartbeats != nil:
		return reportRows(c.Heartbeats.Items)
	case c.Advance != nil:
		return bound.StepLimit(c.Advance.Limit)
	case c.StepTask != nil:
		return bound.StepLimit(c.StepTask.Limit)
	case c.Housekeep != nil:
		return bound.StepLimit(c.Housekeep.Limit)
	case c.ReleaseQuarantine != nil, c.SealSplit != nil, c.UndeleteJobs != nil, c.ForgetSettings != nil:
		return bound.MaxBatch
	case c.DeleteJob != nil:
		return 1 + len(c.DeleteJob.Hints)
	case c.UpdateJob != nil && slices.Contains(c.UpdateJob.Fields, "queue"):
		return bound.MaxMovedExecutions
	case c.UpdateJob.GetState() == storagev1.JobState_JOB_STATE_ACTIVE:
		return bound.InlineResume
	case c.PutAudit != nil:
		return len(c.PutAudit.Records) * (bound.MaxBatch / bound.MaxAuditBatch)
	case c.PutFigures != nil:
		return len(c.PutFigures.Rows)
	case c.Repair != nil:
		return len(c.Repair.Rows) * (bound.MaxBatch / bound.MaxRepairRows)
	default:
		return len(c.PurgeDead.GetExecutionIds()) + len(c.Expand.GetItems()) +
			len(c.SetPermits.GetItems()) + len(c.AskPermits.GetItems()) + len(c.CountUsage.GetItems())
	}
}

func sum[T any](items []T, weigh func(T) int) (n int) {
	for _, item := range items {
		n += weigh(item)
	}
	return n
}

// reportRows weighs heartbeats or completions. One with log lines also writes an index and some pages.
func reportRows[R interface{ GetLogs() []*storagev1.LogLine }](reports []R) int {
	n := len(reports)
	for _, r := range reports {
		if len(r.GetLogs()) > 0 {
			n += bound.MaxBatch/bound.MaxLogBatch - 1
		}
	}
	return n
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
