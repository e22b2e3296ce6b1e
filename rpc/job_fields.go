package rpc

import (
	"cmp"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// storeJobFields validates a job's settings and returns their stored form, with defaults filled in. It leaves the id, tenant, queue,
// schedule and payload to the caller.
//
// A new setting needs a line here and one in jobOfRow. Updates, masks, resets and conflicts find it by its name, which must be the
// same in JobSpec, JobPatch and the stored messages, except that a stored duration ends in _ms. Request hashes cover the result, so a
// new setting must be stored as zero when it is unset.
func storeJobFields(v *violations, spec *carillonv1.JobSpec) *storagev1.CreateJob {
	c := &storagev1.CreateJob{
		Labels: v.jobLabels(spec.Labels),
		Template: &storagev1.Template{
			Priority:         v.priority(spec.Priority),
			FairnessKey:      spec.FairnessKey,
			ContentType:      spec.ContentType,
			PayloadRef:       spec.PayloadRef,
			Headers:          v.headers(spec.Headers),
			Retry:            v.retry(spec.Retry),
			LeaseMs:          v.duration("job.lease", spec.Lease, defaultLease, minLease, maxLease),
			StartDeadlineMs:  v.positive("job.start_deadline", spec.StartDeadline, maxStartDeadline),
			AttemptTimeoutMs: v.duration("job.attempt_timeout", spec.AttemptTimeout, 0, minAttemptTimeout, maxAttemptTimeout),
			RetentionMs:      v.duration("job.retention", spec.Retention, 0, minJobRetention, maxRetention),
		},
		CatchUp:         v.catchUp(spec.CatchUp, spec.Schedule),
		CatchUpWindowMs: v.positive("job.catch_up_window", spec.CatchUpWindow, maxWindow),
	}
	v.recurring(c, spec)
	v.text("job.fairness_key", spec.FairnessKey, maxFairnessBytes)
	return c
}

// jobOfRow converts a job's row and template to the API form. A one-shot job that has fired no longer has a template, but
// its row keeps the queue, priority and fairness key.
func jobOfRow(ref jobRef, j *storagev1.Job) *carillonv1.Job {
	t := j.GetTemplate()
	out := &carillonv1.Job{
		Id: ref.id, Tenant: ref.tenant, Queue: cmp.Or(t.GetQueue(), j.Queue), Schedule: scheduleOf(j.Schedule), CatchUp: carillonv1.CatchUp(j.CatchUp),
		CatchUpWindow: optionalDuration(j.CatchUpWindowMs), ContentType: t.GetContentType(), PayloadRef: t.GetPayloadRef(),
		Labels: mapOf(j.Labels), Headers: mapOf(t.GetHeaders()), FairnessKey: cmp.Or(t.GetFairnessKey(), j.FairnessKey), Retry: retryOf(t.GetRetry()),
		Lease: optionalDuration(t.GetLeaseMs()), StartDeadline: optionalDuration(t.GetStartDeadlineMs()),
		Retention: optionalDuration(t.GetRetentionMs()), Version: j.Version, Incarnation: j.Incarnation,
		State: jobStates[j.State], CreateTime: timeOf(j.CreatedMs), UpdateTime: timeOf(max(j.CreatedMs, j.UpdatedMs)),
		NextTime: optionalTime(j.NextMs), Runs: j.Runs, PauseReason: j.PauseReason,
		PausedBy: j.GetPause().GetBy(), PauseUntil: optionalTime(j.GetPause().GetUntilMs()),
		ResumeRule: carillonv1.CatchUp(j.GetPause().GetResume()), Parked: j.Parked,
		AttemptTimeout: optionalDuration(t.GetAttemptTimeoutMs()), StrictOverlap: j.StrictOverlap,
		UniqueKey: j.UniqueKey, DebounceKey: j.DebounceKey,
	}
	switch {
	case t != nil:
		out.Priority = &t.Priority
	case j.Queue != "":
		out.Priority = &j.Priority
	}
	if isRecurring(out.Schedule) {
		out.Overlap = carillonv1.Overlap(cmp.Or(j.Overlap, storagev1.Overlap_OVERLAP_ALLOW))
		out.PauseAfterFailures = j.PauseAfterFailures
		if out.CatchUp == carillonv1.CatchUp_CATCH_UP_ALL {
			out.CatchUpPerMinute = j.CatchUpPerMinute
		}
	}
	return out
}
