package fsm

import (
	"slices"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// CommandRows returns how many jobs, executions or other rows a command asks to work on, from
// 1 to [MaxBatch]. Items that have a lower limit of their own count in proportion. Apply
// bounds each command, and the leader bounds an entry by keeping this sum within MaxBatch.
func CommandRows(c *storagev1.Command) int { return min(max(requestedRows(c), 1), MaxBatch) }

func requestedRows(c *storagev1.Command) int {
	switch {
	case c.CreateJobs != nil:
		return len(c.CreateJobs.Items) + countKeyed(c.CreateJobs.Items)*(MaxBatch/MaxKeyedBatch-1)
	case c.Claim != nil:
		return len(c.Claim.Picks)
	case c.Completions != nil:
		return len(c.Completions.Items)
	case c.Heartbeats != nil:
		return len(c.Heartbeats.Items)
	case c.Advance != nil:
		return stepLimit(c.Advance.Limit)
	case c.StepTask != nil:
		return stepLimit(c.StepTask.Limit)
	case c.Housekeep != nil:
		return stepLimit(c.Housekeep.Limit)
	case c.ReleaseQuarantine != nil:
		return MaxBatch
	case c.DeleteJob != nil:
		return 1 + len(c.DeleteJob.Hints)
	case c.UpdateJob != nil && slices.Contains(c.UpdateJob.Fields, "queue"):
		return MaxMovedExecutions
	case c.UpdateJob.GetState() == storagev1.JobState_JOB_STATE_ACTIVE:
		return inlineResume
	case c.PutAudit != nil:
		return len(c.PutAudit.Records) * (MaxBatch / MaxAuditBatch)
	case c.Repair != nil:
		return len(c.Repair.Rows) * (MaxBatch / MaxRepairRows)
	default:
		return len(c.RequeueDead.GetExecutionIds()) + len(c.PurgeDead.GetExecutionIds()) + len(c.Expand.GetItems()) +
			len(c.SetPermits.GetItems()) + len(c.AskPermits.GetItems()) + len(c.CountUsage.GetItems())
	}
}
