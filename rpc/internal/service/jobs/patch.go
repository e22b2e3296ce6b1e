package jobs

import (
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/rpc/internal/propose"
	"github.com/carillon-scheduler/carillon/rpc/internal/timetable"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
	"github.com/carillon-scheduler/carillon/shard/reads"
)

// patch validates and translates what an update changes. Only the named fields are set, so that the hash is over them.
func (s *Service) patch(v *validate.Violations, p *carillonv1.JobPatch, fields []string) *storagev1.UpdateJob {
	u := &storagev1.UpdateJob{Template: &storagev1.Template{}, Fields: fields}
	for _, field := range u.Fields {
		s.patchField(v, u, p, field)
	}
	s.payload(v, u.Template.Payload, u.Template.ContentType, u.Template.PayloadRef)
	if u.CatchUp != 0 && u.CatchUp != storagev1.CatchUp_CATCH_UP_ALL && p.GetCatchUpPerMinute() != 0 {
		v.Add("job.catch_up_per_minute", "can only be used with CATCH_UP_ALL")
	}
	if u.State == storagev1.JobState_JOB_STATE_ACTIVE && p.GetPauseReason() != "" {
		v.Add("job.pause_reason", "can only be set when pausing, not when resuming")
	}
	return u
}

// patchField sets one named field. Only those whose rules differ from a create's are listed.
func (s *Service) patchField(v *validate.Violations, u *storagev1.UpdateJob, p *carillonv1.JobPatch, field string) {
	switch field {
	case "queue":
		v.Name("job.queue", p.GetQueue())
		u.Template.Queue = p.GetQueue()
	case "schedule":
		u.Schedule = timetable.Parse(v, s.Eval.Calendar, p.Schedule, s.Clock.NowMS())
	case "catch_up":
		u.CatchUp = parseCatchUpPatch(v, p)
	case "payload":
		u.Template.Payload = p.Payload
	case "steps":
		u.Template.Steps = s.parseSteps(v, p.Steps)
	case "state":
		u.State = parsePauseState(v, p.GetState())
	case "pause_reason":
		v.Text("job.pause_reason", p.GetPauseReason(), limits.MaxReasonBytes)
		u.PauseReason = p.GetPauseReason()
	default:
		// Translate a job that has only this setting, and is of the kind that allows them all. An absent value becomes the default.
		spec := &carillonv1.JobSpec{Schedule: &carillonv1.Schedule{When: &carillonv1.Schedule_Every{}}, CatchUp: carillonv1.CatchUp_CATCH_UP_ALL}
		copyJobField(spec, p, field)
		stored := storeJobFields(v, spec)
		copyJobField(u, stored, field)
		copyJobField(u.Template, stored.Template, field)
	}
}

// copyJobField copies the field with an API name between messages of any two types, if from has a value for it.
func copyJobField(to, from proto.Message, name string) {
	target := to.ProtoReflect()
	for field, value := range from.ProtoReflect().Range {
		if publicName(field) == name {
			target.Set(target.Descriptor().Fields().ByName(field.Name()), value)
		}
	}
}

// parseCatchUpPatch translates a new catch-up policy. Resetting it requires a schedule, because the default depends on the kind
// of job.
func parseCatchUpPatch(v *validate.Violations, p *carillonv1.JobPatch) storagev1.CatchUp {
	if p.GetCatchUp() == carillonv1.CatchUp_CATCH_UP_UNSPECIFIED && p.Schedule == nil {
		v.Add("job.catch_up", "cannot be reset without a schedule; specify a catch-up policy")
		return storagev1.CatchUp_CATCH_UP_UNSPECIFIED
	}
	return parseCatchUp(p.GetCatchUp(), p.Schedule)
}

// parsePauseState translates the states that an update may set.
func parsePauseState(v *validate.Violations, state carillonv1.JobState) storagev1.JobState {
	switch state {
	case carillonv1.JobState_JOB_STATE_ACTIVE:
		return storagev1.JobState_JOB_STATE_ACTIVE
	case carillonv1.JobState_JOB_STATE_PAUSED:
		return storagev1.JobState_JOB_STATE_PAUSED
	}
	v.Add("job.state", "is %s; an update can only set JOB_STATE_ACTIVE or JOB_STATE_PAUSED", state)
	return storagev1.JobState_JOB_STATE_UNSPECIFIED
}

// withPayload calls propose with the payload, content type and payload reference all filled in, because the state machine
// replaces them together. It reads the values that the update omits and makes the update conditional on the version that it
// read.
func (s *Service) withPayload(ctx context.Context, update *storagev1.UpdateJob, send func(*storagev1.UpdateJob) error) error {
	named := func(field string) bool { return slices.Contains(update.Fields, field) }
	hasPayload, hasType, hasRef := named("payload"), named("content_type"), named("payload_ref")
	if !hasPayload && !hasType && !hasRef {
		return send(update)
	}
	whole := update.CloneVT()
	whole.Fields = slices.DeleteFunc(whole.Fields, func(f string) bool {
		return f == "payload" || f == "content_type" || f == "payload_ref"
	})
	whole.Fields = append(whole.Fields, "payload")
	if hasType && (hasPayload || hasRef) {
		return send(whole)
	}
	var err error
	for range propose.MaxTries {
		try := whole.CloneVT()
		view, viewErr := reads.FindJob(ctx, s.Shards, keys.JobRef{Tenant: update.Tenant, JobID: update.JobId}, false)
		if viewErr != nil {
			return viewErr
		}
		if view.Job != nil { // otherwise the state machine reports the missing job, or returns the result of an earlier try
			if !hasType {
				try.Template.ContentType = view.Job.GetTemplate().GetContentType()
			}
			if !hasPayload && !hasRef {
				try.Template.Payload, try.Template.PayloadRef = view.Payload, view.Job.GetTemplate().GetPayloadRef()
			}
			if try.ExpectedVersion == 0 {
				try.ExpectedVersion = view.Job.Version
			}
		}
		if err = send(try); update.ExpectedVersion != 0 || !propose.RefusedWith(err, result.Aborted) {
			return err
		}
	}
	return propose.KeepsChanging(err)
}
