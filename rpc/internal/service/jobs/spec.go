package jobs

import (
	"cmp"

	"google.golang.org/protobuf/types/known/durationpb"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/rpc/internal/timetable"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
)

// immediately is the schedule of a job that has none. It must not be modified.
var immediately = &carillonv1.Schedule{When: &carillonv1.Schedule_Delay{Delay: &durationpb.Duration{}}}

// jobSpec is jobDefinition for a call other than a create, which must not have the fields that derive an id.
func (s *Service) jobSpec(v *validate.Violations, spec *carillonv1.JobSpec, nowMS int64) *storagev1.CreateJob {
	refuseCreateOptions(v, spec)
	return s.jobDefinition(v, spec, nowMS)
}

// jobDefinition validates a job and translates it, with defaults filled in. The id is set as given; the hash is not set yet.
func (s *Service) jobDefinition(v *validate.Violations, spec *carillonv1.JobSpec, nowMS int64) *storagev1.CreateJob {
	if spec == nil {
		v.Add("job", "is required")
		return nil
	}
	v.OptionalName("job.id", spec.Id)
	if (spec.Id == "." || spec.Id == "..") && !spec.TagId && spec.SequenceKey == "" {
		v.Warn("dot_id", "the id %q is a special path segment in URLs, so browsers and most HTTP clients cannot address the job over "+
			"REST; use another id, or manage the job with the CLI or a client library", spec.Id)
	}
	v.OptionalName("job.tenant", spec.Tenant)
	v.OptionalName("job.queue", spec.Queue)
	payload := v.Data("job.payload", spec.Payload, spec.PayloadText, spec.PayloadJson)
	when := timetable.Parse(v, s.Eval.Calendar, cmp.Or(spec.Schedule, immediately), nowMS)
	c := storeJobFields(v, spec)
	c.Tenant, c.JobId, c.Schedule = cmp.Or(spec.Tenant, limits.DefaultName), spec.Id, when
	c.Template.Queue, c.Template.Payload = cmp.Or(spec.Queue, limits.DefaultName), payload
	c.Paused = spec.StartPaused
	if c.Paused && spec.UniqueKey+spec.DebounceKey != "" {
		v.Add("job.start_paused", "cannot be combined with a unique or debounce key; pause the job's queue instead")
	}
	warnOfMonitoredOneShot(v, c)
	s.payload(v, payload, spec.ContentType, spec.PayloadRef)
	c.Template.Steps = s.parseSteps(v, spec.Steps)
	checkWorkflow(v, c.Template)
	if text := overriddenRetry(spec.AtMostOnce, spec.Retry, spec.Steps[:len(c.Template.Steps)]); text != "" {
		v.Warn("retry_unused", "%s", text)
	}
	return c
}

// restoreZeroDelay makes a job without a delay due at the timestamp of its log entry, so that the same entry can lease it. It must run
// after the request has been hashed, because every version hashes that delay as 1 ms. On a virtual clock the job keeps the
// millisecond, and so waits for the next advance.
func (s *Service) restoreZeroDelay(c *storagev1.CreateJob, spec *carillonv1.JobSpec) {
	if s.KeepsZeroDelay && spec.GetSchedule().GetDelay().AsDuration() == 0 {
		c.Schedule.DelayMs = 0
	}
}

// payload checks a payload and what describes it.
func (s *Service) payload(v *validate.Violations, payload []byte, contentType, ref string) {
	v.Size("job.payload", len(payload), s.MaxPayload)
	v.Printable("job.content_type", contentType, limits.MaxContentTypeBytes)
	v.Text("job.payload_ref", ref, limits.MaxPayloadRefBytes)
	if len(payload) > 0 && ref != "" {
		v.Add("job.payload_ref", "cannot be combined with payload; set only one of them")
	}
}
