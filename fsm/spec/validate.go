package spec

import (
	"cmp"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/series"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// ValidCreate refuses values that would break a key or overflow a time. Package rpc
// validates more strictly beforehand, with friendlier messages.
func ValidCreate(c *storagev1.CreateJob) *result.Refusal {
	if r := ValidJobName(c.Tenant, c.JobId); r != nil {
		return r
	}
	if len(c.Hash) == 0 {
		return result.Invalid("hash", "missing")
	}
	if !bound.IsDuration(c.CatchUpWindowMs) {
		return result.Invalid("catch_up_window", "out of range")
	}
	if r := validRecurring(c.Overlap, c.CatchUpPerMinute, c.PauseAfterFailures); r != nil {
		return r
	}
	if c.Horizon != nil {
		if r := series.ValidHorizon(c.Horizon, c.HorizonFromMs); r != nil {
			return r
		}
	}
	if c.Template == nil {
		return result.Invalid("template", "missing")
	}
	return cmp.Or(validTemplate(c.Template), validSequence(c))
}

func ValidJobName(tenant, jobID string) *result.Refusal {
	if !bound.IsID(tenant) {
		return result.Invalid("tenant", "malformed")
	}
	if !bound.IsID(jobID) {
		return result.Invalid("job_id", "malformed")
	}
	return nil
}

func ValidUpdate(c *storagev1.UpdateJob) *result.Refusal {
	if r := ValidJobName(c.Tenant, c.JobId); r != nil {
		return r
	}
	if len(c.Fields) == 0 || len(c.Fields) > 64 {
		return result.Invalid("fields", "is empty or lists too many fields")
	}
	needsTemplate := false
	for _, field := range c.Fields {
		if !isJobField(field) && !IsTemplateField(field) {
			return result.Invalid("fields", "unknown field %q", bound.Clip(field))
		}
		needsTemplate = needsTemplate || IsTemplateField(field)
	}
	if !bound.IsName(c.IdempotencyKey) {
		return result.Invalid("idempotency_key", "malformed")
	}
	if len(c.PauseReason) > bound.MaxErrorBytes {
		return result.Invalid("pause_reason", "more than %d bytes", bound.MaxErrorBytes)
	}
	if r := ValidPause(c.Pause); r != nil {
		return r
	}
	if !bound.IsDuration(c.CatchUpWindowMs) {
		return result.Invalid("catch_up_window", "out of range")
	}
	if r := validRecurring(c.Overlap, c.CatchUpPerMinute, c.PauseAfterFailures); r != nil {
		return r
	}
	if !needsTemplate {
		return nil
	}
	if c.Template == nil {
		return result.Invalid("template", "missing")
	}
	t := c.Template
	if !slices.Contains(c.Fields, "queue") && t.Queue == "" {
		t = t.CloneVT()
		t.Queue = "unnamed"
	}
	return validTemplate(t)
}

func ValidPause(p *storagev1.Pause) *result.Refusal {
	switch {
	case p == nil:
		return nil
	case p.UntilMs != 0 && !bound.IsInstant(p.UntilMs):
		return result.Invalid("until", "out of range")
	case len(p.By) > bound.MaxNameBytes:
		return result.Invalid("paused_by", "more than %d bytes", bound.MaxNameBytes)
	case p.Resume < storagev1.CatchUp_CATCH_UP_UNSPECIFIED || p.Resume > storagev1.CatchUp_CATCH_UP_ALL:
		return result.Invalid("resume_rule", "unknown")
	case p.Over:
		return result.Invalid("pause", "a request must not set the over field")
	default:
		return nil
	}
}

// ResolveSchedule turns a request's schedule into the stored one. previous is the schedule it replaces, nil at a create; an
// interval without an anchor keeps the previous one, or starts at start, or now.
func ResolveSchedule(s *storagev1.Schedule, previous *storagev1.Schedule, nowMS int64) (*storagev1.Schedule, *result.Refusal) {
	kinds := 0
	for _, set := range [...]bool{s.GetAtMs() != 0, s.GetDelayMs() != 0, s.GetEvery() != nil, s.GetCron() != nil} {
		if set {
			kinds++
		}
	}
	switch {
	case s == nil:
		return nil, result.Invalid("schedule", "missing")
	case kinds > 1:
		return nil, result.Invalid("schedule", "more than one of at, delay, every, cron")
	case s.DelayMs < 0 || s.DelayMs > bound.MaxDurationMS:
		return nil, result.Invalid("schedule.delay", "out of range")
	case s.SpreadMs < 0 || s.SpreadMs > series.MaxSpreadMS || s.OffsetMs < 0 || s.OffsetMs > s.SpreadMs:
		return nil, result.Invalid("schedule.spread", "out of range")
	}
	if !series.Recurs(s) {
		at := s.AtMs
		if at == 0 {
			at = nowMS + s.DelayMs
		}
		if !bound.IsInstant(at) {
			return nil, result.Invalid("schedule.at", "out of range")
		}
		return &storagev1.Schedule{AtMs: at}, nil
	}
	out := &storagev1.Schedule{SpreadMs: s.SpreadMs, OffsetMs: s.OffsetMs, MaxFiresPerDay: s.MaxFiresPerDay}
	if s.Cron != nil {
		out.Cron = s.Cron
		return out, validCron(s.Cron)
	}
	out.Every = s.Every.CloneVT()
	if every := out.Every; every.AnchorMs == 0 {
		switch {
		case previous.GetEvery() != nil:
			every.AnchorMs = previous.Every.AnchorMs
		case every.StartMs != 0:
			every.AnchorMs = every.StartMs
		default:
			every.AnchorMs = nowMS
		}
	}
	return out, validEvery(out.Every)
}

func validEvery(e *storagev1.Every) *result.Refusal {
	switch {
	case e.IntervalMs <= 0 || e.IntervalMs > bound.MaxDurationMS:
		return result.Invalid("schedule.every.interval", "out of range")
	case !bound.IsInstant(e.AnchorMs):
		return result.Invalid("schedule.every.anchor", "out of range")
	case e.StartMs != 0 && !bound.IsInstant(e.StartMs):
		return result.Invalid("schedule.every.start", "out of range")
	case e.EndMs != 0 && !bound.IsInstant(e.EndMs):
		return result.Invalid("schedule.every.end", "out of range")
	}
	return nil
}

// validCron checks a cron schedule's size and bounds. The state machine does not parse
// its patterns.
func validCron(c *storagev1.Cron) *result.Refusal {
	switch {
	case len(c.Lines) == 0:
		return result.Invalid("schedule.cron.lines", "missing")
	case c.SizeVT() > series.MaxCronBytes:
		return result.Invalid("schedule.cron", "more than %d bytes", series.MaxCronBytes)
	case c.StartMs != 0 && !bound.IsInstant(c.StartMs):
		return result.Invalid("schedule.cron.start", "out of range")
	case c.EndMs != 0 && !bound.IsInstant(c.EndMs):
		return result.Invalid("schedule.cron.end", "out of range")
	}
	return nil
}

func VersionRefusal(j *storagev1.Job) *result.Refusal {
	r := result.Refuse(result.Aborted, "the job is at version %d", j.Version)
	r.Version = j.Version
	return r
}

func FiredRefusal(level uint32) *result.Refusal {
	if level >= bound.JobFeaturesLevel {
		return &result.Refusal{Code: result.FailedPrecondition, Field: "schedule",
			Message: "the one-shot job has already fired and has started or ended, so it cannot be changed"}
	}
	return &result.Refusal{Code: result.FailedPrecondition, Field: "schedule",
		Message: "the one-shot job has already fired and cannot be rescheduled or changed"}
}

func KindRefusal() *result.Refusal {
	return &result.Refusal{Code: result.FailedPrecondition, Field: "schedule",
		Message: "cannot change between one-shot and recurring; delete the job and create it again"}
}

func DueRefusal() *result.Refusal {
	return &result.Refusal{
		Code: result.FailedPrecondition, Field: "schedule",
		Message: "the one-shot job is already due and cannot be rescheduled; its other fields can be changed until it starts",
	}
}

// PutRefusal checks a put's conditions against j, which is nil if the job does
// not exist.
func PutRefusal(c *storagev1.PutJob, j *storagev1.Job) *result.Refusal {
	switch {
	case j.GetSequence() != nil || c.Job.GetTemplate().GetSequence() != nil:
		return SequenceRefusal("sequence_key", "created or replaced by a put")
	case j != nil && (c.MustNotExist || c.ExpectedVersion != 0 && c.ExpectedVersion != j.Version):
		return VersionRefusal(j)
	case j == nil && c.ExpectedVersion != 0:
		return result.Refuse(result.NotFound, "no job %q", c.Job.JobId)
	}
	return nil
}
