package fsm

import (
	"slices"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// A shard that was restored from a backup is in quarantine until an operator releases it.
// The cluster that the backup was taken from may have run any of its unfinished work, so
// nothing fires, is leased or expires meanwhile. See quarantine_release.go for how
// the quarantine ends.

// QuarantineRefusal returns the refusal of a command that a shard in quarantine does not
// accept.
func QuarantineRefusal() *Refusal {
	return refuse(FailedPrecondition,
		"the cluster was restored from a backup and is in quarantine until 'carillon backup release' has finished")
}

// InQuarantine reports whether a shard was restored and its release has not finished.
func InQuarantine(r Reader) bool { return ReadMeta(r).GetQuarantine() != nil }

// MayRunTask reports whether a shard starts and advances tasks of a kind. In quarantine,
// those are the ones that only remove work. They are safe during the release too: the next
// execution that a cancellation can create comes from a backfill or a queued occurrence,
// which the release ends before it scans the executions.
func MayRunTask(meta *storagev1.Meta, kind storagev1.TaskKind) bool {
	removesWork := isFilterTask(kind) || kind == storagev1.TaskKind_TASK_KIND_PURGE_DEAD || kind == storagev1.TaskKind_TASK_KIND_DELETE_TENANT
	return meta.GetQuarantine() == nil || removesWork && meta.Level >= recoveryLevel
}

// taskKindOf returns the kind of the task that c starts or advances, if there is one.
func taskKindOf(r Reader, c *storagev1.Command) storagev1.TaskKind {
	if c.StepTask != nil {
		return ReadTask(r, c.StepTask.Id).GetKind()
	}
	return c.StartTask.GetKind()
}

// runInQuarantine runs c if a shard in quarantine accepts it.
func (a *apply) runInQuarantine(c *storagev1.Command) Result {
	switch {
	case isAdministrative(c), MayRunTask(a.meta, taskKindOf(a.s, c)):
		return a.run(c)
	case stopsWork(c) && a.meta.Quarantine.Mode == storagev1.ReleaseMode_RELEASE_MODE_UNSPECIFIED:
		// Once the release has begun, a pause could move a one-shot job behind its cursor.
		return a.run(c)
	case c.Heartbeats != nil:
		return refuseReports(len(c.Heartbeats.Items))
	case c.Completions != nil:
		return refuseReports(len(c.Completions.Items))
	default:
		return Result{Refusal: QuarantineRefusal()}
	}
}

// isAdministrative reports whether c leaves jobs and executions alone, or is one of the
// commands for recovery.
func isAdministrative(c *storagev1.Command) bool {
	return c.PutQueue != nil || c.PutTenant != nil || c.PutPauseRule != nil || c.PutAudit != nil || c.SetPermits != nil ||
		c.AskPermits != nil || c.CountUsage != nil || c.RaiseLevel != nil || c.Verify != nil || c.Repair != nil ||
		c.ReleaseQuarantine != nil
}

// stopsWork reports whether c only pauses, cancels or removes work that it names.
func stopsWork(c *storagev1.Command) bool {
	if u := c.UpdateJob; u != nil {
		return u.State == storagev1.JobState_JOB_STATE_PAUSED && !slices.ContainsFunc(u.Fields, isDefinition)
	}
	return c.DeleteJob != nil || c.CancelExecution != nil || c.CancelBackfill != nil || c.PurgeDead != nil
}

// refuseReports refuses each of n heartbeats or completions, which tells their workers
// that the leases are gone. Every mode of release ends the leases of the backup.
func refuseReports(n int) Result {
	items := make([]Item, n)
	for i := range items {
		items[i].Refusal = QuarantineRefusal()
	}
	return Result{Items: items}
}
