package jobs

import (
	"cmp"

	"github.com/carillon-scheduler/carillon/cron/schedule"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	"github.com/carillon-scheduler/carillon/internal/api/joboption"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/convert"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/rpc/internal/timetable"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
)

// storeJobFields validates a job's settings and returns their stored form, with defaults filled in. It leaves the id, tenant, queue,
// schedule, payload and steps to the caller.
//
// A new setting needs a line here and one in jobOfRow. Updates, masks, resets and conflicts find it by its name, which must be the
// same in JobSpec, JobPatch and the stored messages, except that a stored duration ends in _ms. Request hashes cover the result, so a
// new setting must be stored as zero when it is unset.
func storeJobFields(v *validate.Violations, spec *carillonv1.JobSpec) *storagev1.CreateJob {
	c := &storagev1.CreateJob{
		Labels: parseLabels(v, spec.Labels),
		Template: &storagev1.Template{
			Priority:         parsePriority(v, spec.Priority),
			FairnessKey:      spec.FairnessKey,
			ContentType:      spec.ContentType,
			PayloadRef:       spec.PayloadRef,
			Headers:          parseHeaders(v, spec.Headers),
			Retry:            v.Retry("job.retry", spec.Retry),
			LeaseMs:          cmp.Or(v.DurationOption(joboption.Lease, spec.Lease), limits.DefaultLease.Milliseconds()),
			StartDeadlineMs:  v.DurationOption(joboption.StartDeadline, spec.StartDeadline),
			AttemptTimeoutMs: v.DurationOption(joboption.AttemptTimeout, spec.AttemptTimeout),
			RunTimeoutMs:     v.DurationOption(joboption.RunTimeout, spec.RunTimeout),
			CleanupTimeoutMs: v.DurationOption(joboption.CleanupTimeout, spec.CleanupTimeout),
			AtMostOnce:       spec.AtMostOnce,
			RetentionMs:      v.DurationOption(joboption.Retention, spec.Retention),
		},
		CatchUp:         parseCatchUp(spec.CatchUp, spec.Schedule),
		CatchUpWindowMs: v.Positive("job.catch_up_window", spec.CatchUpWindow, limits.MaxWindow),
	}
	parseRecurring(v, c, spec)
	v.Text("job.fairness_key", spec.FairnessKey, limits.MaxFairnessBytes)
	return c
}

// jobOfRow converts a job's row and template to the API form. A one-shot job that has fired no longer has a template, but
// its row keeps the queue, priority and fairness key.
func jobOfRow(ref validate.JobRef, j *storagev1.Job) *carillonv1.Job {
	t := j.GetTemplate()
	out := &carillonv1.Job{
		Id: ref.ID, Tenant: ref.Tenant, Queue: cmp.Or(t.GetQueue(), j.Queue), Schedule: convert.Schedule(j.Schedule), CatchUp: carillonv1.CatchUp(j.CatchUp),
		CatchUpWindow: convert.OptionalDuration(j.CatchUpWindowMs), ContentType: t.GetContentType(), PayloadRef: t.GetPayloadRef(),
		Labels: convert.Map(j.Labels), Headers: convert.Map(t.GetHeaders()), FairnessKey: cmp.Or(t.GetFairnessKey(), j.FairnessKey),
		Retry: convert.Retry(spec.EffectiveRetry(t, j.QueueRetry)), OwnRetry: convert.OwnRetry(t.GetRetry()),
		Lease: convert.OptionalDuration(t.GetLeaseMs()), StartDeadline: convert.OptionalDuration(t.GetStartDeadlineMs()),
		Retention: convert.OptionalDuration(t.GetRetentionMs()), Version: j.Version, Incarnation: j.Incarnation,
		State: convert.JobStates[j.State], CreateTime: convert.Time(j.CreatedMs), UpdateTime: convert.Time(max(j.CreatedMs, j.UpdatedMs)),
		NextTime: convert.OptionalTime(j.NextMs), Runs: j.Runs, PauseReason: j.PauseReason,
		PausedBy: j.GetPause().GetBy(), PauseUntil: convert.OptionalTime(j.GetPause().GetUntilMs()),
		ResumeRule: carillonv1.CatchUp(j.GetPause().GetResume()), Parked: j.Parked,
		AttemptTimeout: convert.OptionalDuration(t.GetAttemptTimeoutMs()), StrictOverlap: j.StrictOverlap,
		UniqueKey: j.UniqueKey, DebounceKey: j.DebounceKey, Steps: convert.Steps(t.GetSteps()), RunTimeout: convert.OptionalDuration(t.GetRunTimeoutMs()),
		SequenceKey: j.Sequence.GetKey(), SequenceOnFailure: convert.SequenceOnFailure(j.Sequence),
		CleanupTimeout: convert.OptionalDuration(t.GetCleanupTimeoutMs()), AtMostOnce: t.GetAtMostOnce(),
	}
	switch {
	case t != nil:
		out.Priority = &t.Priority
	case j.Queue != "":
		out.Priority = &j.Priority
	}
	if timetable.IsRecurring(out.Schedule) {
		out.Overlap = carillonv1.Overlap(cmp.Or(j.Overlap, storagev1.Overlap_OVERLAP_ALLOW))
		out.PauseAfterFailures = j.PauseAfterFailures
		if out.CatchUp == carillonv1.CatchUp_CATCH_UP_ALL {
			out.CatchUpPerMinute = j.CatchUpPerMinute
		}
	}
	return out
}

// jobOf converts a job to its API form, without the payload.
func jobOf(view *query.JobView) *carillonv1.Job {
	out := jobOfRow(validate.JobRef{Tenant: view.Tenant, ID: view.JobID}, view.Job)
	out.State = convert.JobStates[view.State]
	out.NextTime = convert.OptionalTime(view.NextMS)
	return out
}

// jobOfResult converts the job in a command's result to its API form.
func jobOfResult(cal *schedule.Calendar, ref validate.JobRef, result *result.Result) *carillonv1.Job {
	out := jobOfRow(ref, result.Job)
	timetable.ShowTimes(cal, out, result.Job)
	return out
}

// parseCatchUp translates the rule; unspecified depends on the kind of schedule.
func parseCatchUp(c carillonv1.CatchUp, s *carillonv1.Schedule) storagev1.CatchUp {
	switch {
	case c != carillonv1.CatchUp_CATCH_UP_UNSPECIFIED:
		return storagev1.CatchUp(c)
	case timetable.IsRecurring(s):
		return storagev1.CatchUp_CATCH_UP_LATEST
	}
	return storagev1.CatchUp_CATCH_UP_ALL
}

// parseRecurring translates the fields that only recurring jobs have. The catch-up rate is always stored, so that it is there if
// the catch-up policy changes later.
func parseRecurring(v *validate.Violations, c *storagev1.CreateJob, spec *carillonv1.JobSpec) {
	if !timetable.IsRecurring(spec.Schedule) {
		timetable.OnlyRecurring(v, "job.overlap", spec.Overlap != 0)
		timetable.OnlyRecurring(v, "job.strict_overlap", spec.StrictOverlap)
		timetable.OnlyRecurring(v, "job.catch_up_per_minute", spec.CatchUpPerMinute != 0)
		timetable.OnlyRecurring(v, "job.pause_after_failures", spec.PauseAfterFailures != 0)
		return
	}
	if spec.CatchUpPerMinute != 0 && c.CatchUp != storagev1.CatchUp_CATCH_UP_ALL {
		v.Add("job.catch_up_per_minute", "can only be used with CATCH_UP_ALL")
	}
	c.Overlap, c.StrictOverlap = storagev1.Overlap(cmp.Or(spec.Overlap, carillonv1.Overlap_OVERLAP_ALLOW)), spec.StrictOverlap
	c.CatchUpPerMinute = parsePerMinute(v, spec.CatchUpPerMinute)
	c.PauseAfterFailures = parseFailures(v, spec.PauseAfterFailures)
}

// parsePerMinute validates the catch-up rate and applies its default.
func parsePerMinute(v *validate.Violations, n uint32) uint32 {
	if n > limits.MaxCatchUpPerMinute {
		v.Add("job.catch_up_per_minute", "is %d; it must be 1 to %d, or 0 for the default of %d", n, limits.MaxCatchUpPerMinute, limits.DefaultCatchUpPerMinute)
	}
	return cmp.Or(n, limits.DefaultCatchUpPerMinute)
}

// parseFailures validates the number of consecutive failures that pauses a job.
func parseFailures(v *validate.Violations, n uint32) uint32 {
	if n > limits.MaxFailuresInARow {
		v.Add("job.pause_after_failures", "is %d; it must be 0 to %d", n, limits.MaxFailuresInARow)
	}
	return n
}

// parsePriority translates a priority; unset is the middle.
func parsePriority(v *validate.Violations, p *uint32) uint32 {
	if p == nil {
		return limits.DefaultPriority
	}
	return v.NumberOption(joboption.Priority, *p)
}

// parseHeaders checks and sorts headers.
func parseHeaders(v *validate.Violations, headers map[string]string) []*storagev1.KeyValue {
	if len(headers) > limits.MaxHeaders {
		v.Add("job.headers", "has %d entries; at most %d are allowed", len(headers), limits.MaxHeaders)
		return nil
	}
	out, total := validate.SortedPairs(headers), 0
	for _, kv := range out {
		v.Pair("job.headers", kv, limits.MaxHeaderKeyBytes, limits.MaxHeaderValueBytes)
		total += len(kv.Key) + len(kv.Value)
	}
	if total > limits.MaxHeadersBytes {
		v.Add("job.headers", "total %d bytes; at most %d are allowed", total, limits.MaxHeadersBytes)
	}
	return out
}
