// Package quarantine restricts a restored shard's commands, and previews and applies its release. A
// Releaser belongs to one fsm.Machine; the functions only read.
//
// A shard that was restored from a backup is in quarantine until an operator releases it.
// The cluster that the backup was taken from may have run any of its unfinished work, so
// nothing fires, is leased or expires meanwhile. See release.go for how
// the quarantine ends.
//
// The package is not stable: any release may change it.
package quarantine

import (
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/filters"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Refusal returns the refusal of a command that a shard in quarantine does not
// accept.
func Refusal() *result.Refusal {
	return result.Refuse(result.FailedPrecondition,
		"the cluster was restored from a backup and is in quarantine until 'carillon backup release' has finished")
}

// Active reports whether a shard was restored and its release has not finished.
func Active(r rows.Reader) bool { return rows.ReadMeta(r).GetQuarantine() != nil }

// MayRunTask reports whether a shard starts and advances tasks of a kind. In quarantine,
// those are the ones that only remove work. They are safe during the release too: the next
// execution that a cancellation can create comes from a backfill or a queued occurrence,
// which the release ends before it scans the executions.
func MayRunTask(meta *storagev1.Meta, kind storagev1.TaskKind) bool {
	removesWork := filters.IsFilterTask(kind) && kind != storagev1.TaskKind_TASK_KIND_RETRY_EXECUTIONS ||
		kind == storagev1.TaskKind_TASK_KIND_PURGE_DEAD || kind == storagev1.TaskKind_TASK_KIND_DELETE_TENANT
	return meta.GetQuarantine() == nil || removesWork && meta.Level >= bound.RecoveryLevel
}

// taskKindOf returns the kind of the task that c starts or advances, if there is one.
func taskKindOf(r rows.Reader, c *storagev1.Command) storagev1.TaskKind {
	if c.StepTask != nil {
		return rows.ReadTask(r, c.StepTask.Id).GetKind()
	}
	return c.StartTask.GetKind()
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
		return u.State == storagev1.JobState_JOB_STATE_PAUSED && !slices.ContainsFunc(u.Fields, spec.IsDefinition)
	}
	return c.DeleteJob != nil || c.CancelExecution != nil || c.CancelBackfill != nil || c.PurgeDead != nil
}

// refuseReports refuses each of n heartbeats or completions, which tells their workers
// that the leases are gone. Every mode of release ends the leases of the backup.
func refuseReports(n int) result.Result {
	items := make([]result.Item, n)
	for i := range items {
		items[i].Refusal = Refusal()
	}
	return result.Result{Items: items}
}

// Refuse returns the result of a command that a shard in quarantine does not accept,
// or false if it accepts it.
func Refuse(r rows.Reader, meta *storagev1.Meta, c *storagev1.Command) (result.Result, bool) {
	switch {
	case isAdministrative(c), c.CancelSplit != nil && meta.Level >= bound.SplitLevel, MayRunTask(meta, taskKindOf(r, c)):
		return result.Result{}, false
	case stopsWork(c) && meta.Quarantine.Mode == storagev1.ReleaseMode_RELEASE_MODE_UNSPECIFIED:
		// Once the release has begun, a pause could move a one-shot job behind its cursor.
		return result.Result{}, false
	case c.Heartbeats != nil:
		return refuseReports(len(c.Heartbeats.Items)), true
	case c.JournalWrites != nil && meta.Level >= bound.JournalLevel:
		return result.EachItem(c.JournalWrites.Items, func(*storagev1.JournalWrite) result.Item { return result.Item{Refusal: result.LeaseEnded()} }), true
	case c.Completions != nil:
		return refuseReports(len(c.Completions.Items)), true
	default:
		return result.Result{Refusal: Refusal()}, true
	}
}
