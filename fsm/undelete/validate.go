package undelete

import (
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/series"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	"github.com/carillon-scheduler/carillon/internal/api/joboption"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// validator checks the fields of a saved job that are stored as they are. The planner and the restorer derive the others.
type validator struct {
	*storagev1.SavedJob
	meta *storagev1.Meta
	seen map[keys.Identity]bool
}

// invalidPart names the part of a saved job that is not valid, or returns "".
func invalidPart(s *storagev1.SavedJob, meta *storagev1.Meta) string {
	v := validator{s, meta, map[keys.Identity]bool{}}
	if !v.isJob(s.Job) {
		return "its definition"
	}
	if s.JournalPage != nil && !v.isPage(s.JournalPage) {
		return "a page of a journal"
	}
	for i, x := range s.Executions {
		if !v.isExecution(x) || rows.IsStep(x.Execution) && x.LateFencing == 0 {
			return "an execution"
		}
		isFirst := s.Part == 0 && i == 0 && (s.Job.Template == nil || s.Job.HasJournal)
		if e := x.Execution; x.LateFencing == 0 && (e.OneShot && !isFirst || !v.fitsJob(e) || !v.hasValidRun(x)) {
			return "execution " + keys.ExecutionID(e)
		}
	}
	for _, saved := range s.Verdicts {
		r := saved.GetVerdict()
		if r == nil || r.ToMs < r.FromMs || r.Count == 0 && r.ToMs == r.FromMs || !v.isBucket(saved.Bucket) {
			return "a range of skipped occurrences"
		}
	}
	if slices.ContainsFunc(s.Payloads, func(p *storagev1.SavedPayload) bool { return p.GetVersion() == 0 || payloadOf(s, p.Version) != p }) {
		return "a payload"
	}
	return ""
}

func areTimes(times ...int64) bool {
	return !slices.ContainsFunc(times, func(ms int64) bool { return ms != 0 && !bound.IsInstant(ms) })
}

func (v validator) isBucket(bucket uint32) bool {
	return keys.BucketEnd(bucket) <= keys.BucketEnd(keys.ExpiryBucket(v.meta.ClockMs, bound.MaxRetentionMS))
}

func (v validator) isJob(j *storagev1.Job) bool {
	schedule, r := spec.ResolveSchedule(j.GetSchedule(), nil, 0)
	switch {
	case r != nil, schedule.SizeVT() != j.Schedule.SizeVT(), j.Schedule.DelayMs != 0, // a stored schedule is resolved
		spec.ValidJobName(v.Tenant, v.JobId) != nil, j.Incarnation == 0, j.Version == 0, j.Version >= 1<<62, j.Runs >= 1<<62,
		j.State != active && j.State != paused && j.State != exhausted,
		spec.ValidPause(j.Pause) != nil, j.Pause != nil && j.State != paused,
		!areTimes(j.CreatedMs, j.WatermarkMs, j.HeldToMs), !areTimes(j.QueuedMs...), len(j.QueuedMs) > bound.MaxQueued,
		!bound.IsName(j.UniqueKey), !bound.IsName(j.DebounceKey), j.UniqueKey+j.DebounceKey != "" && keys.LeadingTag(v.JobId) == "",
		j.Horizon != nil && (j.Schedule.Cron == nil || series.ValidHorizon(j.Horizon, j.WatermarkMs) != nil):
		return false
	case j.Template == nil:
		return series.IsOneShot(j)
	}
	return (!series.IsOneShot(j) || j.State == paused) && v.isTemplate(j.Template) &&
		(v.Part > 0 || v.JournalPage != nil || v.hasPayload(j.Template))
}

// isTemplate reports whether the job could have been created with t.
func (v validator) isTemplate(t *storagev1.Template) bool {
	if t == nil {
		return false
	}
	j, t := v.Job, t.CloneVT()
	t.BlobVersion, t.BlobSize = 0, 0
	return spec.ValidCreate(&storagev1.CreateJob{
		Tenant: v.Tenant, JobId: v.JobId, Hash: j.CreateHash, Schedule: j.Schedule, Template: t, CatchUpWindowMs: j.CatchUpWindowMs,
		Overlap: j.Overlap, CatchUpPerMinute: j.CatchUpPerMinute, PauseAfterFailures: j.PauseAfterFailures,
		UniqueKey: j.UniqueKey, DebounceKey: j.DebounceKey,
	}) == nil
}

func (v validator) hasPayload(t *storagev1.Template) bool {
	p := payloadOf(v.SavedJob, t.BlobVersion)
	return t.BlobVersion == 0 || p != nil && uint64(len(p.Data)) == t.BlobSize
}

// isOwn reports whether e, which may be nil, has a valid identity that belongs to the job.
func (v validator) isOwn(e *storagev1.Execution) bool {
	if e == nil || e.Tenant != v.Tenant || e.JobId != v.JobId || e.Incarnation != v.Job.Incarnation {
		return false
	}
	parsed, err := keys.ParseExecutionID(keys.ExecutionID(e))
	return err == nil && parsed == keys.IdentityOf(e)
}

// isExecution makes the checks that also apply to steps and late attempts.
func (v validator) isExecution(x *storagev1.SavedExecution) bool {
	e := x.GetExecution()
	if !v.isOwn(e) || !v.isBucket(x.Bucket) {
		return false
	}
	id := keys.IdentityOf(e)
	if x.LateFencing != 0 {
		return x.LateFencing <= v.meta.Fencing && len(e.Attempts) == 1
	}
	_, isState := storagev1.ExecutionState_name[int32(e.State)]
	switch {
	case v.seen[id], !v.hasValidEntries(x), hasLostFutureAttempt(e), !isState, e.State == storagev1.ExecutionState_EXECUTION_STATE_UNSPECIFIED,
		e.Cleanup != nil && v.meta.Level >= joboption.CleanupTimeout.Level && !isValidCleanup(e),
		!bound.IsInstant(e.NominalMs), !areTimes(e.ReadyMs, e.BudgetStartedMs), !bound.IsDuration(e.OffsetMs),
		len(e.Attempts) > bound.MaxKeptAttempts, uint64(len(e.Attempts)) > e.AttemptsTotal, e.AttemptsTotal >= 1<<62, e.BudgetBase > e.Attempt,
		!v.isTemplate(e.Template), !v.hasValidUpdate(e), spec.ValidRetry(e.Retry) != nil, len(x.LogIndex.GetAttempts()) > bound.MaxKeptLogs,
		e.ShortLog != nil:
		return false
	}
	v.seen[id] = true
	return hasEnded(e) || rows.IsStep(e) || v.hasPayload(e.Template)
}

func isValidCleanup(e *storagev1.Execution) bool {
	return !rows.IsRun(e) && e.FirstStartedMs != 0 && e.State != waiting && areTimes(e.Cleanup.DeadlineMs)
}

// hasLostFutureAttempt reports whether e lists a lost lease that would still count after a requeue.
func hasLostFutureAttempt(e *storagev1.Execution) bool {
	return slices.ContainsFunc(e.Attempts, func(at *storagev1.Attempt) bool {
		return at.GetOutcome() == storagev1.Outcome_OUTCOME_LOST && at.Number > e.Attempt
	})
}

// hasValidUpdate reports whether e has no updated template, or one that it can adopt.
func (v validator) hasValidUpdate(e *storagev1.Execution) bool {
	t := e.UpdatedTemplate
	return t == nil || e.OneShot && e.State == dead && v.isTemplate(t) && v.hasPayload(t) &&
		t.Sequence.GetKey() == e.Template.Sequence.GetKey() && (t.Sequence == nil || t.Queue == e.Template.Queue)
}

// fitsJob reports whether the job can have e.
func (v validator) fitsJob(e *storagev1.Execution) bool {
	j, hasAttempts := v.Job, len(e.Attempts) > 0 || e.State == leased
	switch {
	case e.OneShot != (series.IsOneShot(j) && e.Kind == scheduled), e.Kind == scheduled && e.Discriminator != "",
		e.State == dead && !e.Restored && !rows.IsRun(e) && !hasAttempts, e.BudgetStartedMs != 0 && !hasAttempts,
		e.State == retrying && (rows.IsRun(e) || e.ReadyMs == 0), e.SequencePosition > v.meta.Incarnation,
		rows.HoldsPosition(e) && !stallsSequence(e):
		return false
	case e.OneShot:
		return e.NominalMs == j.Schedule.AtMs && (e.State != waiting || (j.State == active || j.Template != nil) && e.SequencePosition == 0)
	}
	return e.State != waiting && e.Template.Sequence == nil && (e.Kind != scheduled || e.NominalMs <= j.WatermarkMs) &&
		(j.Triggered || !series.IsOneShot(j))
}

// hasValidRun reports whether the progress of a run, if there is any, matches its definition and its steps. All of those must have ended.
func (v validator) hasValidRun(x *storagev1.SavedExecution) bool {
	e, run := x.Execution, x.Run
	if run == nil {
		return len(x.Steps) == 0
	}
	if !rows.IsRun(e) || e.FirstStartedMs == 0 || run.Kind != e.Kind || run.Discriminator != e.Discriminator ||
		run.FairnessKey != e.Template.FairnessKey || !spec.IsProgressOf(run, e.Template) {
		return false
	}
	runID, successes, failures := keys.RunIdentity(keys.IdentityOf(e)), map[string]uint32{}, map[string]uint32{}
	for _, saved := range x.Steps {
		if !v.isExecution(saved) || saved.LateFencing != 0 {
			return false
		}
		step := saved.Execution
		id := keys.IdentityOf(step)
		switch p, item := rows.ProgressOf(run, &id); {
		case !id.IsStep(), keys.RunIdentity(id) != runID, keys.ParseStep(id.Discriminator).Name == "", step.State < succeeded,
			rows.IsRun(step), step.Template.Sequence != nil, step.OneShot, step.Blocks, step.Tracked, step.ExtraRun,
			step.JobVersion == e.JobVersion && !hasEnded(e) && !v.hasPayload(step.Template):
			return false
		case p == nil: // of an earlier generation
		case item >= rows.StartedItems(p) || keys.ItemIdentity(runID, p, item) != id:
			return false
		case step.State == succeeded:
			successes[p.Name]++
		default:
			failures[p.Name]++
		}
	}
	return !slices.ContainsFunc(run.Steps, func(p *storagev1.StepProgress) bool {
		return !rows.IsValidProgress(p) || len(p.Live) > 0 || p.Succeeded != successes[p.Name] || p.Failed != failures[p.Name]
	})
}
