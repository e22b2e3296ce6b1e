package jobs

import (
	"bytes"
	"fmt"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/search"
	"github.com/carillon-scheduler/carillon/fsm/series"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// From JobFeaturesLevel on, an update also changes executions that are due but have
// never started. A one-shot job's execution takes every changed setting. The executions
// of a recurring job follow it to a new queue and keep their other settings.

// readmitIfKindChanged takes a ready execution out of its queue if the update has given it steps, because
// a run must never be leased, and puts a run that has lost its steps into its queue.
func (u *update) readmitIfKindChanged() {
	switch {
	case rows.IsRun(u.due) && u.dueKey[0] == keys.KindReady:
		u.Executions.DropReady(keys.Ready(u.due), false)
	case !rows.IsRun(u.due) && u.due.GetState() == storagev1.ExecutionState_EXECUTION_STATE_RUNNING:
		u.Executions.DropHeld(u.dueKey, u.due)
		u.due.FirstStartedMs = 0
	default:
		return
	}
	u.Starter.Admit(u.due, nil)
}

// moveOldExecutions moves a recurring job's unstarted executions from its old queue to
// its current one. Executions in other queues stay, because the caller may have no
// access to those.
func (u *update) moveOldExecutions(oldQueue string) {
	switch {
	case series.IsOneShot(u.j):
	case u.Tx.Meta.Level >= bound.UnstartedLevel:
		u.Mover.Start(u.c.Tenant, u.c.JobId, u.j, u.oldTemplate)
	case u.Tx.HasJobFeatures() && u.j.Template.GetQueue() != oldQueue:
		u.moveFirstExecutions(oldQueue)
	}
}

// moveFirstExecutions is the rule below UnstartedLevel: only the executions that one bounded search finds are moved.
func (u *update) moveFirstExecutions(oldQueue string) {
	moved := 0
	for _, key := range u.keysInQueue(oldQueue) {
		e := rows.ExecutionAt(u.Tx, key)
		if !rows.IsUnstarted(e) || rows.IsStep(e) || e.Incarnation != u.j.Incarnation || e.Template.GetQueue() != oldQueue {
			continue
		}
		if u.Settings.ExactKeys(u.Tx.Meta.Level).MoveRefusal(e, u.j.Template.Queue) != nil {
			continue // it has an earlier fairness key of the job
		}
		t := e.Template.CloneVT()
		t.Queue = u.j.Template.Queue
		u.Executions.ReplaceTemplate(key, e, t)
		if moved++; moved == bound.MaxMovedExecutions {
			return
		}
	}
}

// keysInQueue returns up to MaxBatch keys at which the job may have a ready or held
// execution of a queue. Keys may repeat. Those of executions that block the next
// occurrence come first, and are found however large the queue's backlog is.
func (u *update) keysInQueue(queue string) (rowKeys [][]byte) {
	tenant, jobID, old := u.c.Tenant, u.c.JobId, u.oldTemplate
	for _, nominal := range u.j.LiveMs {
		e := &storagev1.Execution{
			Tenant: tenant, JobId: jobID, Incarnation: u.j.Incarnation, Kind: storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE,
			NominalMs: nominal, Template: old,
		}
		rowKeys = append(rowKeys, keys.Ready(e))
	}
	f := search.NewFinder(u.Tx, bound.MaxFindRows)
	scan := func(prefix []byte, matches func(key []byte) bool) {
		rows.ScanPrefix(u.Tx, prefix, func(key, _ []byte) bool {
			if len(rowKeys) >= bound.MaxBatch || !f.Spend() {
				return false
			}
			if matches(key) {
				rowKeys = append(rowKeys, bytes.Clone(key))
			}
			return true
		})
	}
	scan(keys.OfJob(keys.KindHeld, tenant, jobID), func([]byte) bool { return true })
	for priority := range uint32(bound.MaxPriority + 1) {
		scan(keys.AppendName(keys.ReadyPriorityPrefix(queue, priority), tenant), func(key []byte) bool {
			id, _, _, _, _ := keys.ParseReady(key)
			return id.JobID == jobID
		})
	}
	return rowKeys
}

// overlapAfter returns the overlap settings that the job has after the update.
func (u *update) overlapAfter() (policy storagev1.Overlap, strict bool) {
	policy, strict = u.j.Overlap, u.j.StrictOverlap
	if u.has("overlap") {
		policy, strict = u.c.Overlap, strict || spec.IsStrictByDefault(u.c.Overlap, u.c.Template)
	}
	if u.has("strict_overlap") {
		strict = u.c.StrictOverlap
	}
	return policy, strict
}

// beginsToSkip reports whether the update changes the policy to skip, which drops the queued occurrences. A job that already has
// that policy queues one only behind an extra run, and keeps it.
func (u *update) beginsToSkip() bool {
	return u.has("overlap") && u.c.Overlap == storagev1.Overlap_OVERLAP_SKIP && u.j.Overlap != storagev1.Overlap_OVERLAP_SKIP
}

// overlapFinder searches for the executions that can block an occurrence. Steps can do so only if they are a deleted job's.
func (u *update) overlapFinder() *search.Finder {
	f := search.NewFinder(u.Tx, bound.MaxFindRows)
	_, strict := u.overlapAfter()
	f.SkipsSteps = !strict || u.Status.Marker(u.c.Tenant, u.c.JobId).DeletedTo == 0
	return f
}

// checkOverlap refuses a new overlap policy if the job has too many live executions to
// track.
func (u *update) checkOverlap() *result.Refusal {
	j := u.j
	policy, strict := u.overlapAfter()
	mayHaveUnscheduled := j.Triggered || j.Template.GetSafeDefaults() || u.Status.Marker(u.c.Tenant, u.c.JobId).DeletedTo != 0
	u.adopts = policy > storagev1.Overlap_OVERLAP_ALLOW && !series.IsOneShot(j) &&
		(!series.Blocks(j) || strict && !j.StrictOverlap && mayHaveUnscheduled)
	if !u.adopts {
		return nil
	}
	f := u.overlapFinder()
	_, complete := f.Live(u.c.Tenant, u.c.JobId, bound.MaxAdoptedExecutions)
	if f.Exceeded() {
		return &result.Refusal{
			Code: result.FailedPrecondition, Field: "overlap",
			Message: fmt.Sprintf("the job's shard has too many ready and running executions to find the job's own; "+
				"try again when the backlog is below %d", bound.MaxFindRows),
		}
	}
	if !complete {
		return &result.Refusal{
			Code: result.FailedPrecondition, Field: "overlap",
			Message: fmt.Sprintf("the job has more than %d unfinished executions; pause it until they have ended, or cancel them",
				bound.MaxAdoptedExecutions),
		}
	}
	return nil
}

// setOverlap changes the overlap policy. Live executions begin to block, and queued
// occurrences that no longer need to wait are started.
func (u *update) setOverlap() {
	j := u.j
	wasExclusive, beginsToSkip := series.IsExclusive(j), u.beginsToSkip()
	j.Overlap, j.StrictOverlap = u.overlapAfter()
	u.freesExtraRuns = wasExclusive && !series.IsExclusive(j)
	if u.adopts {
		// This includes executions that the old schedule has just created.
		live, _ := u.overlapFinder().Live(u.c.Tenant, u.c.JobId, bound.MaxAdoptedExecutions+3*bound.MaxOccurrences)
		u.Scheduler.TrackLive(j, live)
	}
	if beginsToSkip {
		u.Verdicts.DropQueued(u.c.Tenant, u.c.JobId, j, series.WhySkippedOverlap)
	}
	u.Scheduler.StartQueued(u.c.Tenant, u.c.JobId, j)
	u.Executions.WakeExtraRun(u.c.Tenant, u.c.JobId, j) // in case an earlier update's task has not released all of them
}

// revive reactivates an exhausted job that regained a run because a queued occurrence
// was dropped. Occurrences that fell due while that one was queued are skipped as
// overlapping.
func (u *update) revive() {
	j, to := u.j, u.Tx.Stamp-series.Offset(u.j)
	u.Verdicts.CloseUpTo(u.c.Tenant, u.c.JobId, j, to, series.WhySkippedOverlap)
	if series.ExceedsHorizon(j) && j.Horizon.ToMs < to {
		u.Verdicts.CloseUnknown(u.c.Tenant, u.c.JobId, j, to, series.WhySkippedOverlap)
		j.WatermarkMs, j.Horizon.ToMs = to, to
	}
	series.NoteZone(u.Tx.Meta, j.Horizon) // the scan for outdated horizons skipped this job
	j.State = storagev1.JobState_JOB_STATE_ACTIVE
	u.Scheduler.Rearm(u.c.Tenant, u.c.JobId, j, 0)
}
