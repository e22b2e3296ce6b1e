// Package spec validates, compares and copies job definitions, for the commands that store them and
// for the dry run of a put, and evaluates their retry policies for package executions. It has no
// state.
//
// The package is not stable: any release may change it.
package spec

import (
	"cmp"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/series"
	"github.com/carillon-scheduler/carillon/internal/api/joboption"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// This file lists the fields of a job's definition. Creating, updating, putting, planning a put, debouncing and reporting conflicts all
// work from it.
//
//   - A new field of the template, which executions inherit, is declared in package joboption, and needs a line in templateFields.
//   - A new field of the job itself needs an entry in jobFields and jobSettings, and must be copied by the functions that follow jobFields.

// templateField connects the declaration of an option with its field in storagev1.Template.
type templateField struct {
	*joboption.Option
	same func(a, b *storagev1.Template) bool
	// update is nil for the payload, which may be in a blob row; same is nil too.
	update func(t, from *storagev1.Template)
	// durationMS is nil unless the field is a duration.
	durationMS func(*storagev1.Template) *int64
	// isInSteps, unless it is nil, reports whether a step needs the option's level too.
	isInSteps func(*storagev1.Step) bool
}

func scalarField[T comparable](o *joboption.Option, at func(*storagev1.Template) *T) templateField {
	return fieldOf(o, func(a, b T) bool { return a == b }, at)
}

func durationField(o *joboption.Option, at func(*storagev1.Template) *int64) templateField {
	f := scalarField(o, at)
	f.durationMS = at
	return f
}

func fieldOf[T any](o *joboption.Option, equal func(a, b T) bool, at func(*storagev1.Template) *T) templateField {
	missing := &storagev1.Template{}
	return templateField{
		Option: o,
		same:   func(a, b *storagev1.Template) bool { return equal(*at(cmp.Or(a, missing)), *at(cmp.Or(b, missing))) },
		update: func(t, from *storagev1.Template) { *at(t) = *at(from) },
	}
}

func (f templateField) orInSteps(uses func(*storagev1.Step) bool) templateField {
	f.isInSteps = uses
	return f
}

// templateFields and jobFields are in the order in which conflicts list them.
var templateFields = []templateField{
	scalarField(joboption.Queue, func(t *storagev1.Template) *string { return &t.Queue }),
	scalarField(joboption.Priority, func(t *storagev1.Template) *uint32 { return &t.Priority }),
	scalarField(joboption.FairnessKey, func(t *storagev1.Template) *string { return &t.FairnessKey }),
	{Option: joboption.Payload},
	scalarField(joboption.ContentType, func(t *storagev1.Template) *string { return &t.ContentType }),
	scalarField(joboption.PayloadRef, func(t *storagev1.Template) *string { return &t.PayloadRef }),
	fieldOf(joboption.Headers, sameKeyValues, func(t *storagev1.Template) *[]*storagev1.KeyValue { return &t.Headers }),
	{
		Option: joboption.Retry,
		same:   func(a, b *storagev1.Template) bool { return sameRetry(a.GetRetry(), b.GetRetry()) },
		update: func(t, from *storagev1.Template) { t.Retry = retryOver(from, t) },
	},
	durationField(joboption.Lease, func(t *storagev1.Template) *int64 { return &t.LeaseMs }),
	durationField(joboption.StartDeadline, func(t *storagev1.Template) *int64 { return &t.StartDeadlineMs }),
	durationField(joboption.AttemptTimeout, func(t *storagev1.Template) *int64 { return &t.AttemptTimeoutMs }),
	durationField(joboption.Retention, func(t *storagev1.Template) *int64 { return &t.RetentionMs }),
	fieldOf(joboption.Steps, sameSteps, func(t *storagev1.Template) *[]*storagev1.Step { return &t.Steps }),
	durationField(joboption.RunTimeout, func(t *storagev1.Template) *int64 { return &t.RunTimeoutMs }).orInSteps(IsCleanup),
	durationField(joboption.CleanupTimeout, func(t *storagev1.Template) *int64 { return &t.CleanupTimeoutMs }),
	scalarField(joboption.AtMostOnce, func(t *storagev1.Template) *bool { return &t.AtMostOnce }).orInSteps((*storagev1.Step).GetAtMostOnce),
}

// allFields adds the flags that a job keeps from its creation, and which requests are not compared by.
var allFields = slices.Concat(templateFields, []templateField{
	scalarField(joboption.SafeDefaults, func(t *storagev1.Template) *bool { return &t.SafeDefaults }),
	scalarField(joboption.Debounced, func(t *storagev1.Template) *bool { return &t.Debounced }),
})

// OptionAbove returns an option of a higher level that t uses or that is among the names, or nil. t may be nil.
func OptionAbove(level uint32, t *storagev1.Template, names []string) *joboption.Option {
	for i := len(allFields) - 1; i >= 0; i-- {
		f := &allFields[i]
		if f.Level <= level {
			continue
		}
		if !f.same(t, nil) || slices.Contains(names, f.Name) || f.isInSteps != nil && slices.ContainsFunc(t.GetSteps(), f.isInSteps) {
			return f.Option
		}
	}
	return nil
}

// ValidOptionsAtLevel refuses a template, which may be nil, that uses an option of a later level. The options up to bound.WorkflowLevel
// were released without this check.
func ValidOptionsAtLevel(t *storagev1.Template, level uint32) *result.Refusal {
	if o := OptionAbove(max(level, bound.WorkflowLevel), t, nil); o != nil {
		return result.Refuse(result.FailedPrecondition, "%s needs state machine level %d", o.Name, o.Level)
	}
	return nil
}

// inherit copies the options of a run that its steps get in one way.
func inherit(step, run *storagev1.Template, way joboption.Inheritance) {
	for i := range allFields {
		if f := &allFields[i]; f.Steps == way && f.update != nil {
			f.update(step, run)
		}
	}
}

// validTemplate has bounds of its own, because the ranges of the API may change and those of a level may not.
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
	case t.LeaseMs > bound.MaxLeaseMS:
		return result.Invalid("lease", "out of range")
	}
	for i := range templateFields {
		if f := &templateFields[i]; f.durationMS != nil && !bound.IsDuration(*f.durationMS(t)) {
			return result.Invalid(f.Name, "out of range")
		}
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
	return slices.ContainsFunc(templateFields, func(f templateField) bool { return UpdatedAs(f.Name) == field })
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
		if f.Level <= level && f.Name != "queue" && f.Name == UpdatedAs(f.Name) {
			fields = append(fields, f.Name)
		}
	}
	return fields
}

// ValidAtLevel refuses an update that names a field of a later level.
func ValidAtLevel(fields []string, level uint32) *result.Refusal {
	for _, f := range templateFields {
		if f.Level > level && slices.Contains(fields, f.Name) {
			return result.Invalid("fields", "unknown field %q", f.Name)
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
		if f.update != nil && slices.Contains(c.Fields, UpdatedAs(f.Name)) {
			f.update(t, c.Template)
		}
	}
}
