package fsm

import (
	"fmt"
	"slices"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

const (
	// maxQueued limits how many occurrences of a job can wait for an earlier one.
	maxQueued = 100
	// maxAdoptedExecutions limits how many live executions a job may have when an update gives
	// it a blocking overlap policy.
	maxAdoptedExecutions = 100
	// maxFailures bounds pause_after_failures.
	maxFailures         = 1000
	maxCatchUpPerMinute = 60_000
)

// openJob is the job that the current command is modifying. Changes caused by its
// executions go to this copy, and the command writes the row.
type openJob struct {
	tenant, jobID string
	j             *storagev1.Job
}

// blocks reports whether j's overlap policy makes a live execution block the next
// occurrence.
func blocks(j *storagev1.Job) bool {
	return j.Overlap > storagev1.Overlap_OVERLAP_ALLOW && !isOneShot(j)
}

// overlapsTo returns the time up to which the due occurrences in [next, last] are
// skipped because an earlier one is live. The result is less than next if none is
// skipped.
func overlapsTo(j *storagev1.Job, next, last int64) int64 {
	waits := len(j.QueuedMs)
	switch {
	case !blocks(j) || len(j.LiveMs) == 0,
		j.Overlap == storagev1.Overlap_OVERLAP_QUEUE_ONE && waits == 0,
		j.Overlap == storagev1.Overlap_OVERLAP_QUEUE_ALL && waits < maxQueued:
		return next - 1
	case j.Overlap == storagev1.Overlap_OVERLAP_CANCEL_RUNNING: // Each would replace the one before it.
		to, _ := lastUpTo(j, last-1)
		return to
	default:
		return last
	}
}

// wait queues an occurrence behind a live execution of its job. Its execution is
// created when it starts, from the job's definition at that time.
func (a *apply) wait(tenant, jobID string, j *storagev1.Job, nominal int64, late bool) {
	cancels := j.Overlap == storagev1.Overlap_OVERLAP_CANCEL_RUNNING
	if cancels {
		a.dropQueued(tenant, jobID, j, whySkippedOverlap)
	}
	j.QueuedMs = append(j.QueuedMs, nominal)
	if late {
		j.QueuedLateMs = append(j.QueuedLateMs, nominal)
	}
	if cancels {
		a.cancelLive(tenant, jobID, j)
	}
}

func oneVerdict(nominal int64, why string) *storagev1.RangeVerdict {
	return &storagev1.RangeVerdict{FromMs: nominal, ToMs: nominal, Count: 1, Why: why}
}

// dropQueued skips the occurrences that wait for an earlier one.
func (a *apply) dropQueued(tenant, jobID string, j *storagev1.Job, why string) {
	for _, nominal := range j.QueuedMs {
		a.putVerdict(tenant, jobID, j, oneVerdict(nominal, why))
	}
	j.QueuedMs, j.QueuedLateMs = nil, nil
}

// startQueued starts queued occurrences that are no longer blocked.
func (a *apply) startQueued(tenant, jobID string, j *storagev1.Job) {
	for len(j.QueuedMs) > 0 && !(blocks(j) && len(j.LiveMs) > 0) && !isStopped(j) {
		nominal := j.QueuedMs[0]
		j.QueuedMs = j.QueuedMs[1:]
		late := len(j.QueuedLateMs) > 0 && j.QueuedLateMs[0] == nominal
		if late {
			j.QueuedLateMs = j.QueuedLateMs[1:]
		}
		a.start(tenant, jobID, j, nominal, late, nil)
	}
}

func isStopped(j *storagev1.Job) bool {
	return j.State == storagev1.JobState_JOB_STATE_PAUSED || j.State == storagev1.JobState_JOB_STATE_DELETED
}

// cancelLive cancels j's live executions that are not running. One that was triggered or
// is ready in another stream is cancelled when it would start, and a leased one at its
// worker's next report. See superseded.
func (a *apply) cancelLive(tenant, jobID string, j *storagev1.Job) {
	f := newFinder(a.s, 0)
	for _, nominal := range slices.Clone(j.LiveMs) {
		id := scheduledIdentity(tenant, jobID, j, nominal)
		e, key := f.retrying(&id)
		if e == nil {
			e, key = f.held(&id)
		}
		if e == nil {
			t := j.Template
			e, key = f.inStream(&id, t.GetQueue(), t.GetPriority(), t.GetFairnessKey())
		}
		if e != nil {
			a.cancel(key, e, "")
		}
	}
}

// superseded reports whether a later occurrence of e's job replaces e.
func (a *apply) superseded(e *storagev1.Execution) bool {
	if !e.Blocks {
		return false
	}
	j := a.jobOf(e)
	return j != nil && j.Overlap == storagev1.Overlap_OVERLAP_CANCEL_RUNNING && len(j.QueuedMs) > 0
}

// currentJob returns the job or tombstone with an id, using the open job if it is the
// same, or nil if there is none.
func (a *apply) currentJob(tenant, jobID string) *storagev1.Job {
	if a.open.j != nil && a.open.jobID == jobID && a.open.tenant == tenant {
		return a.open.j
	}
	return ReadJob(a.s, tenant, jobID)
}

// jobOf returns e's job, or nil if that incarnation was deleted.
func (a *apply) jobOf(e *storagev1.Execution) *storagev1.Job {
	j := a.currentJob(e.Tenant, e.JobId)
	if j == nil || j.Incarnation != e.Incarnation || j.State == storagev1.JobState_JOB_STATE_DELETED {
		return nil
	}
	return j
}

// notifyJob updates e's job after e has ended.
func (a *apply) notifyJob(e *storagev1.Execution) {
	if !e.Tracked {
		return
	}
	if a.hasJobFeatures() {
		a.predecessorEnded(e)
	}
	if e.Kind == storagev1.ExecutionKind_EXECUTION_KIND_BACKFILL {
		a.backfilled(e)
		return
	}
	j := a.jobOf(e)
	if j == nil {
		return
	}
	outcome := e.State
	if e.Kind == storagev1.ExecutionKind_EXECUTION_KIND_TRIGGER || e.Restored {
		outcome = storagev1.ExecutionState_EXECUTION_STATE_UNSPECIFIED
	}
	a.unblock(e.Tenant, e.JobId, j, e.NominalMs, outcome)
}

// unblock removes one entry from j's live executions and starts the occurrences that
// were queued behind it. outcome counts towards pause_after_failures unless it is
// unspecified.
func (a *apply) unblock(tenant, jobID string, j *storagev1.Job, entry int64, outcome storagev1.ExecutionState) {
	isOpen := j == a.open.j
	if !isOpen {
		a.open = openJob{tenant, jobID, j}
	}
	// Triggered executions can share a nominal time, so remove only one entry.
	if i := slices.Index(j.LiveMs, entry); i >= 0 {
		j.LiveMs = slices.Delete(j.LiveMs, i, i+1)
	}
	switch outcome {
	case storagev1.ExecutionState_EXECUTION_STATE_SUCCEEDED:
		j.Failures = 0
	case storagev1.ExecutionState_EXECUTION_STATE_DEAD:
		a.countFailure(tenant, jobID, j)
	default:
	}
	a.startQueued(tenant, jobID, j)
	if !isOpen {
		a.open = openJob{}
		a.s.Set(JobKey(tenant, jobID), mustEncode(j.MarshalVT()))
	}
}

// countFailure counts a dead letter of j's schedule, and pauses j when there were too many in a row.
func (a *apply) countFailure(tenant, jobID string, j *storagev1.Job) {
	j.Failures++
	if j.PauseAfterFailures == 0 || j.Failures < j.PauseAfterFailures || isStopped(j) || ended(j) && len(j.QueuedMs) == 0 {
		return
	}
	a.keepRedefinedTime(j)
	j.Version++
	j.UpdatedMs = a.meta.ClockMs
	j.PauseReason = fmt.Sprintf("paused after %d failures in a row", j.Failures)
	j.Failures = 0
	a.meta.AutoPausedTotal++
	a.pauseJob(tenant, jobID, j, true)
}

// pauseJob pauses a job and removes its timer. If mark is true, it also writes a stop
// marker, so that live executions are held when they are next touched.
func (a *apply) pauseJob(tenant, jobID string, j *storagev1.Job, mark bool) {
	j.State = storagev1.JobState_JOB_STATE_PAUSED
	j.WindowFromMs = 0
	a.disarm(tenant, jobID, j)
	j.HeldRule = storagev1.CatchUp_CATCH_UP_UNSPECIFIED
	if mark {
		a.markPaused(tenant, jobID, j)
	}
	a.emitJob(storagev1.EventType_EVENT_TYPE_JOB_PAUSED, tenant, jobID, j)
}

// markPaused writes a stop marker for a paused job, so that its current and future
// executions are held. A job with no live executions at the start of its pause has no
// marker yet.
func (a *apply) markPaused(tenant, jobID string, j *storagev1.Job) {
	name := jobName{tenant, jobID}
	s := a.m.stops[name]
	if j.State == storagev1.JobState_JOB_STATE_PAUSED && !s.paused {
		s.paused = true
		a.setStop(name, s)
	}
}

// trackLive makes the live executions at keys block the next occurrence, after their
// job was given an overlap policy or strict overlap.
func (a *apply) trackLive(j *storagev1.Job, keys [][]byte) {
	for _, key := range keys {
		e := readHint(a.s, key)
		if e != nil && key[0] == KindLeased && isStrict(j) && a.m.stopOf(e) == storagev1.JobState_JOB_STATE_DELETED {
			a.trackPredecessor(j, e)
		}
		if e == nil || e.Incarnation != j.Incarnation || !overlapCovers(j, e.Kind) || e.Blocks {
			continue
		}
		e.Blocks, e.Tracked = true, true
		j.LiveMs = append(j.LiveMs, e.NominalMs)
		if key[0] == KindReady || key[0] == KindLeased {
			a.s.Set(key, mustEncode(e.MarshalVT()))
			continue
		}
		a.s.Set(key, encodeNamed(e))
	}
	slices.Sort(j.LiveMs)
}

// overlapCovers reports whether j's overlap policy applies to its executions of a kind.
func overlapCovers(j *storagev1.Job, kind storagev1.ExecutionKind) bool {
	return kind == storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE || kind == storagev1.ExecutionKind_EXECUTION_KIND_TRIGGER && isStrict(j)
}

// overlapAfter returns the overlap settings that the job has after the update.
func (u *update) overlapAfter() (policy storagev1.Overlap, strict bool) {
	policy, strict = u.j.Overlap, u.j.StrictOverlap
	if u.has("overlap") {
		policy = u.c.Overlap
	}
	if u.has("strict_overlap") {
		strict = u.c.StrictOverlap
	}
	return policy, strict
}

// checkOverlap refuses a new overlap policy if the job has too many live executions to
// track.
func (u *update) checkOverlap() *Refusal {
	j := u.j
	policy, strict := u.overlapAfter()
	mayHaveUnscheduled := j.Triggered || u.m.stops[jobName{u.c.Tenant, u.c.JobId}].deletedTo != 0
	u.adopts = policy > storagev1.Overlap_OVERLAP_ALLOW && !isOneShot(j) && (!blocks(j) || strict && !j.StrictOverlap && mayHaveUnscheduled)
	if !u.adopts {
		return nil
	}
	_, complete := newFinder(u.s, maxFindRows).live(u.c.Tenant, u.c.JobId, maxAdoptedExecutions)
	if !complete {
		return &Refusal{
			Code: FailedPrecondition, Field: "overlap",
			Message: fmt.Sprintf("the job has more than %d unfinished executions; pause it until they have ended, or cancel them", maxAdoptedExecutions),
		}
	}
	return nil
}

// setOverlap changes the overlap policy. Live executions begin to block, and queued
// occurrences that no longer need to wait are started.
func (u *update) setOverlap() {
	j := u.j
	j.Overlap, j.StrictOverlap = u.overlapAfter()
	if u.adopts {
		// This includes executions that the old schedule has just created.
		keys, _ := newFinder(u.s, maxFindRows).live(u.c.Tenant, u.c.JobId, maxAdoptedExecutions+3*maxOccurrences)
		u.trackLive(j, keys)
	}
	if j.Overlap == storagev1.Overlap_OVERLAP_SKIP {
		u.dropQueued(u.c.Tenant, u.c.JobId, j, whySkippedOverlap)
	}
	u.startQueued(u.c.Tenant, u.c.JobId, j)
}

// revive reactivates an exhausted job that regained a run because a queued occurrence
// was dropped. Occurrences that fell due while that one was queued are skipped as
// overlapping.
func (u *update) revive() {
	j, to := u.j, u.stamp-offsetOf(u.j)
	u.closeUpTo(u.c.Tenant, u.c.JobId, j, to, whySkippedOverlap)
	if unknown(j) && j.Horizon.ToMs < to {
		u.closeUnknown(u.c.Tenant, u.c.JobId, j, to, whySkippedOverlap)
		j.WatermarkMs, j.Horizon.ToMs = to, to
	}
	u.noteZone(j.Horizon) // the scan for outdated horizons skipped this job
	j.State = storagev1.JobState_JOB_STATE_ACTIVE
	u.rearm(u.c.Tenant, u.c.JobId, j, 0)
}
