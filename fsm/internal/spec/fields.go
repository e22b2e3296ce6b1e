// Package spec validates, compares and copies job definitions, for the commands that store them and
// for the dry run of a put, and evaluates their retry policies for package executions. It has no
// state.
package spec

import (
	"cmp"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/internal/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/result"
	"github.com/carillon-scheduler/carillon/fsm/internal/series"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// This file declares the fields of a job's definition. Creating, updating, putting, planning a
// put, debouncing and reporting conflicts all work from it.
//
//   - A new field of the template, which executions inherit, needs a line in templateFields and,
//     if some values are invalid, a case in validTemplate.
//   - A new field of the job itself needs an entry in jobFields and jobSettings, and must be
//     copied by the functions that follow jobFields.

// templateField is a field of storagev1.Template.
type templateField struct {
	name string
	// level is the first at which an update may name the field.
	level uint32
	same  func(a, b *storagev1.Template) bool
	// update is nil for the payload, which may be in a blob row; same is nil too.
	update func(t, from *storagev1.Template)
}

func scalarField[T comparable](name string, level uint32, at func(*storagev1.Template) *T) templateField {
	return fieldOf(name, level, func(a, b T) bool { return a == b }, at)
}

func fieldOf[T any](name string, level uint32, equal func(a, b T) bool, at func(*storagev1.Template) *T) templateField {
	missing := &storagev1.Template{}
	return templateField{
		name: name, level: level,
		same:   func(a, b *storagev1.Template) bool { return equal(*at(cmp.Or(a, missing)), *at(cmp.Or(b, missing))) },
		update: func(t, from *storagev1.Template) { *at(t) = *at(from) },
	}
}

// templateFields and jobFields are in the order in which conflicts list them.
var templateFields = []templateField{
	scalarField("queue", 1, func(t *storagev1.Template) *string { return &t.Queue }),
	scalarField("priority", 1, func(t *storagev1.Template) *uint32 { return &t.Priority }),
	scalarField("fairness_key", 1, func(t *storagev1.Template) *string { return &t.FairnessKey }),
	{name: "payload"},
	scalarField("content_type", 1, func(t *storagev1.Template) *string { return &t.ContentType }),
	scalarField("payload_ref", 1, func(t *storagev1.Template) *string { return &t.PayloadRef }),
	fieldOf("headers", 1, sameKeyValues, func(t *storagev1.Template) *[]*storagev1.KeyValue { return &t.Headers }),
	{
		name: "retry", level: 1,
		same:   func(a, b *storagev1.Template) bool { return sameRetry(a.GetRetry(), b.GetRetry()) },
		update: func(t, from *storagev1.Template) { t.Retry = retryOver(from, t) },
	},
	scalarField("lease", 1, func(t *storagev1.Template) *int64 { return &t.LeaseMs }),
	scalarField("start_deadline", 1, func(t *storagev1.Template) *int64 { return &t.StartDeadlineMs }),
	scalarField("attempt_timeout", bound.JobFeaturesLevel, func(t *storagev1.Template) *int64 { return &t.AttemptTimeoutMs }),
	scalarField("retention", 1, func(t *storagev1.Template) *int64 { return &t.RetentionMs }),
	fieldOf("steps", bound.WorkflowLevel, sameSteps, func(t *storagev1.Template) *[]*storagev1.Step { return &t.Steps }),
	scalarField("run_timeout", bound.CleanupLevel, func(t *storagev1.Template) *int64 { return &t.RunTimeoutMs }),
	scalarField("cleanup_timeout", bound.CleanupTimeoutLevel, func(t *storagev1.Template) *int64 { return &t.CleanupTimeoutMs }),
	scalarField("at_most_once", bound.AtMostOnceLevel, func(t *storagev1.Template) *bool { return &t.AtMostOnce }),
}

func validTemplate(t *storagev1.Template) *result.Refusal {
	switch {
	case t.Queue == "" || !bound.IsName(t.Queue):
		return result.Invalid("queue", "malformed")
	case t.Priority > bound.MaxPriority:
		return result.Invalid("priority", "more than %d", bound.MaxPriority)
	case !bound.IsName(t.FairnessKey):
		return result.Invalid("fairness_key", "malformed")
	case len(t.Payload) > bound.MaxPayloadBytes:
		return result.Invalid("payload", "more than %d bytes", bound.MaxPayloadBytes)
	case t.BlobVersion != 0 || t.BlobSize != 0:
		return result.Invalid("payload", "a request must not set the blob version or size")
	case t.LeaseMs < 0 || t.LeaseMs > bound.MaxLeaseMS:
		return result.Invalid("lease", "out of range")
	case !bound.IsDuration(t.StartDeadlineMs):
		return result.Invalid("start_deadline", "out of range")
	case !bound.IsDuration(t.AttemptTimeoutMs):
		return result.Invalid("attempt_timeout", "out of range")
	case !bound.IsDuration(t.RunTimeoutMs):
		return result.Invalid("run_timeout", "out of range")
	case !bound.IsDuration(t.CleanupTimeoutMs):
		return result.Invalid("cleanup_timeout", "out of range")
	case !bound.IsDuration(t.RetentionMs):
		return result.Invalid("retention", "out of range")
	}
	return cmp.Or(ValidRetry(t.Retry), ValidSteps(t.Steps))
}

// ValidRetry refuses the retry policy of a job or a queue if it is out of range.
func ValidRetry(p *storagev1.RetryPolicy) *result.Refusal {
	if p.GetFirstDelayMs() < 0 || p.GetFirstDelayMs() > bound.MaxRetryMS || p.GetMaxDelayMs() < 0 || p.GetMaxDelayMs() > bound.MaxRetryMS ||
		p.GetFactorThousandths() > 100_000 || p.GetJitterThousandths() > 1000 || p.GetMaxLost() > bound.MaxLostInARow ||
		!bound.IsDuration(p.GetMaxElapsedMs()) {
		return result.Invalid("retry", "out of range")
	}
	return nil
}

func sameRetry(a, b *storagev1.RetryPolicy) bool {
	return sameValues(a, b) && a.GetPinned() == b.GetPinned()
}

// sameValues is sameRetry without the pins.
func sameValues(a, b *storagev1.RetryPolicy) bool {
	return a.GetMaxAttempts() == b.GetMaxAttempts() && a.GetFirstDelayMs() == b.GetFirstDelayMs() &&
		a.GetFactorThousandths() == b.GetFactorThousandths() && a.GetMaxDelayMs() == b.GetMaxDelayMs() &&
		a.GetJitterThousandths() == b.GetJitterThousandths() && a.GetMaxLost() == b.GetMaxLost() &&
		a.GetMaxElapsedMs() == b.GetMaxElapsedMs() && a.GetStrictMaxElapsed() == b.GetStrictMaxElapsed()
}

// jobSettings is the part of a definition that Job, CreateJob and UpdateJob each have a copy of.
type jobSettings interface {
	GetCatchUp() storagev1.CatchUp
	GetCatchUpWindowMs() int64
	GetOverlap() storagev1.Overlap
	GetStrictOverlap() bool
	GetCatchUpPerMinute() uint32
	GetPauseAfterFailures() uint32
	GetLabels() []*storagev1.KeyValue
}

// jobField is a field of jobSettings.
type jobField struct {
	name          string
	level         uint32
	recurringOnly bool
	same          func(a, b jobSettings) bool
	// update is nil if a change affects executions, so that the update has to order it itself.
	update func(*storagev1.Job, *storagev1.UpdateJob)
}

func sameBy[T comparable](get func(jobSettings) T) func(a, b jobSettings) bool {
	return func(a, b jobSettings) bool { return get(a) == get(b) }
}

var jobFields = []jobField{
	{
		name: "catch_up", same: sameBy(jobSettings.GetCatchUp),
		update: func(j *storagev1.Job, c *storagev1.UpdateJob) { j.CatchUp = c.CatchUp },
	},
	{
		name: "catch_up_window", same: sameBy(jobSettings.GetCatchUpWindowMs),
		update: func(j *storagev1.Job, c *storagev1.UpdateJob) {
			j.CatchUpWindowMs, j.WindowFromMs = c.CatchUpWindowMs, 0
		},
	},
	{name: "overlap", recurringOnly: true, same: sameBy(jobSettings.GetOverlap)},
	{name: "strict_overlap", level: bound.JobFeaturesLevel, recurringOnly: true, same: sameBy(jobSettings.GetStrictOverlap)},
	{
		name: "catch_up_per_minute", recurringOnly: true, same: sameBy(jobSettings.GetCatchUpPerMinute),
		update: func(j *storagev1.Job, c *storagev1.UpdateJob) { j.CatchUpPerMinute = c.CatchUpPerMinute },
	},
	{
		name: "pause_after_failures", recurringOnly: true, same: sameBy(jobSettings.GetPauseAfterFailures),
		update: func(j *storagev1.Job, c *storagev1.UpdateJob) {
			j.PauseAfterFailures, j.Failures = c.PauseAfterFailures, 0
		},
	},
	{name: "labels", same: func(a, b jobSettings) bool { return sameKeyValues(a.GetLabels(), b.GetLabels()) }},
}

// DefineJob gives j a resolved schedule, and the settings of c that every job has.
func DefineJob(j *storagev1.Job, c *storagev1.CreateJob, schedule *storagev1.Schedule) {
	j.Schedule, j.CatchUp, j.CatchUpWindowMs, j.Labels = schedule, c.CatchUp, c.CatchUpWindowMs, c.Labels
	j.Sequence = c.Template.GetSequence()
}

// DefineRecurring gives j the settings of c that only recurring jobs have.
func DefineRecurring(j *storagev1.Job, c *storagev1.CreateJob) {
	j.Overlap, j.StrictOverlap = c.Overlap, c.StrictOverlap || IsStrictByDefault(c.Overlap, c.Template)
	j.CatchUpPerMinute, j.PauseAfterFailures = c.CatchUpPerMinute, c.PauseAfterFailures
}

// UpdateFrom returns an update that copies the named fields of c to a job.
func UpdateFrom(c *storagev1.CreateJob, jobID string, fields []string) *storagev1.UpdateJob {
	return &storagev1.UpdateJob{
		Tenant: c.Tenant, JobId: jobID, Fields: fields, Schedule: c.Schedule, Horizon: c.Horizon, HorizonFromMs: c.HorizonFromMs,
		Template: c.Template, CatchUp: c.CatchUp, CatchUpWindowMs: c.CatchUpWindowMs, Labels: c.Labels, Overlap: c.Overlap,
		StrictOverlap: c.StrictOverlap, CatchUpPerMinute: c.CatchUpPerMinute, PauseAfterFailures: c.PauseAfterFailures,
	}
}

// KeyedCreate returns the create of the one-shot job that a request with a unique or debounce key defines.
func KeyedCreate(c *storagev1.CreateJob, jobID string) *storagev1.CreateJob {
	return &storagev1.CreateJob{
		Tenant: c.Tenant, JobId: jobID, Hash: c.Hash, Schedule: c.Schedule, CatchUp: c.CatchUp, CatchUpWindowMs: c.CatchUpWindowMs,
		Labels: c.Labels, Template: c.Template, OverQuota: c.OverQuota, UniqueKey: c.UniqueKey, DebounceKey: c.DebounceKey,
	}
}

// validRecurring refuses settings of recurring jobs that are out of range.
func validRecurring(overlap storagev1.Overlap, perMinute, afterFailures uint32) *result.Refusal {
	switch {
	case overlap < storagev1.Overlap_OVERLAP_UNSPECIFIED || overlap > storagev1.Overlap_OVERLAP_CANCEL_RUNNING:
		return result.Invalid("overlap", "no such rule")
	case perMinute > bound.MaxCatchUpPerMinute:
		return result.Invalid("catch_up_per_minute", "more than %d", bound.MaxCatchUpPerMinute)
	case afterFailures > bound.MaxFailures:
		return result.Invalid("pause_after_failures", "more than %d", bound.MaxFailures)
	}
	return nil
}

// UpdatedAs returns the name under which an update changes a field.
func UpdatedAs(field string) string {
	if field == "content_type" || field == "payload_ref" {
		return "payload"
	}
	return field
}

// IsTemplateField reports whether a name in an update stands for a part of the template.
func IsTemplateField(field string) bool {
	return slices.ContainsFunc(templateFields, func(f templateField) bool { return UpdatedAs(f.name) == field })
}

func isJobField(field string) bool {
	return field == "schedule" || !IsDefinition(field) || slices.ContainsFunc(jobFields, func(f jobField) bool { return f.name == field })
}

// IsDefinition reports whether a field is part of the definition that a put replaces.
func IsDefinition(field string) bool {
	return field != "state" && field != "pause_reason" && field != "pause"
}

// ReplacedFields returns the fields that a debounce replaces at a level: the whole definition of
// a one-shot job, except for the queue, which is part of the key.
func ReplacedFields(level uint32) []string {
	fields := append(make([]string, 0, len(jobFields)+len(templateFields)), "schedule")
	for _, f := range jobFields {
		if f.level <= level && !f.recurringOnly {
			fields = append(fields, f.name)
		}
	}
	for _, f := range templateFields {
		if f.level <= level && f.name != "queue" && f.name == UpdatedAs(f.name) {
			fields = append(fields, f.name)
		}
	}
	return fields
}

// ValidAtLevel refuses an update that names a field of a later level.
func ValidAtLevel(fields []string, level uint32) *result.Refusal {
	for _, f := range templateFields {
		if f.level > level && slices.Contains(fields, f.name) {
			return result.Invalid("fields", "unknown field %q", f.name)
		}
	}
	for _, f := range jobFields {
		if f.level > level && slices.Contains(fields, f.name) {
			return result.Invalid("fields", "unknown field %q", f.name)
		}
	}
	return nil
}

// ValidForJob refuses an update of a one-shot job that names a field of recurring jobs.
func ValidForJob(fields []string, j *storagev1.Job) *result.Refusal {
	for _, f := range jobFields {
		if f.recurringOnly && series.IsOneShot(j) && slices.Contains(fields, f.name) {
			return result.Invalid(f.name, "is for recurring jobs only")
		}
	}
	return nil
}

// UpdateSettings sets the fields of j that c names, except for those that affect executions.
func UpdateSettings(j *storagev1.Job, c *storagev1.UpdateJob) {
	for _, f := range jobFields {
		if f.update != nil && slices.Contains(c.Fields, f.name) {
			f.update(j, c)
		}
	}
}

// UpdateTemplate sets the fields of t that c names, except for the payload's bytes.
func UpdateTemplate(t *storagev1.Template, c *storagev1.UpdateJob) {
	for _, f := range templateFields {
		if f.update != nil && slices.Contains(c.Fields, UpdatedAs(f.name)) {
			f.update(t, c.Template)
		}
	}
}
