package spec

import (
	"bytes"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/series"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

func SameSchedule(s *storagev1.Schedule, j *storagev1.Job) bool {
	switch {
	case s.GetEvery() != nil:
		want, have := s.Every, j.Schedule.GetEvery()
		return want.IntervalMs == have.GetIntervalMs() && (want.AnchorMs == 0 || want.AnchorMs == have.GetAnchorMs()) &&
			want.StartMs == have.GetStartMs() && want.EndMs == have.GetEndMs() && want.MaxRuns == have.GetMaxRuns() &&
			s.SpreadMs == j.Schedule.SpreadMs && s.MaxFiresPerDay == j.Schedule.MaxFiresPerDay
	case s.GetCron() != nil:
		return bytes.Equal(rows.MustEncode(s.Cron.MarshalVT()), rows.MustEncode(j.Schedule.GetCron().MarshalVT())) &&
			s.SpreadMs == j.Schedule.SpreadMs && s.MaxFiresPerDay == j.Schedule.MaxFiresPerDay
	case s.GetAtMs() != 0:
		return s.AtMs == j.Schedule.GetAtMs()
	default:
		return series.IsOneShot(j) && series.FirstNominal(j) == j.CreatedMs+s.GetDelayMs()
	}
}

func sameKeyValues(a, b []*storagev1.KeyValue) bool {
	return slices.EqualFunc(a, b, func(x, y *storagev1.KeyValue) bool { return x.Key == y.Key && x.Value == y.Value })
}

// StillScheduled reports whether s is the job's current schedule. A delay is counted
// from the job's creation; a delay set by a later put is recognized only by the put's
// hash.
func StillScheduled(s *storagev1.Schedule, j *storagev1.Job, level uint32) bool {
	if level >= bound.ZeroDelayLevel && !series.Recurs(s) && s.GetAtMs() == 0 && isNoDelay(s.GetDelayMs()) {
		return series.IsOneShot(j) && isNoDelay(j.Schedule.GetAtMs()-j.CreatedMs)
	}
	if s.GetDelayMs() != 0 {
		return series.IsOneShot(j) && j.Schedule.GetAtMs() == j.CreatedMs+s.DelayMs
	}
	return SameSchedule(s, j)
}

// isNoDelay includes 1 ms, to which older nodes and those on a virtual clock round a zero delay.
func isNoDelay(delayMS int64) bool { return delayMS == 0 || delayMS == 1 }

// PutDifference lists the fields in which a put differs from the one recorded for its
// key. Records do not store payloads.
func PutDifference(want *storagev1.CreateJob, rec *storagev1.IdempotencyRecord) []string {
	have := rec.Job.GetTemplate()
	want = KeepDefaults(want, rec.Job, have, nil)
	fields := JobDifference(want, rec.Job, SameSchedule(want.Schedule, rec.Job))
	fields = append(fields, TemplateDifference(want.Template, have, want.Template.GetPayload())...)
	if len(fields) == 0 {
		fields = []string{"payload"}
	}
	return fields
}

// UpdateDifference lists the fields in which an update differs from the one recorded
// for its key.
func UpdateDifference(c *storagev1.UpdateJob, rec *storagev1.IdempotencyRecord) []string {
	var fields []string
	for _, field := range c.Fields {
		if !slices.Contains(rec.Fields, field) || !sameField(field, c, rec.Job) {
			fields = append(fields, field)
		}
	}
	for _, field := range rec.Fields {
		if !slices.Contains(c.Fields, field) {
			fields = append(fields, field)
		}
	}
	if len(fields) == 0 {
		// Records do not store payloads, so that must be the difference.
		fields = []string{"payload"}
	}
	return fields
}

// SameDefinition reports whether a job was last defined by the very same request.
func SameDefinition(want *storagev1.CreateJob, j *storagev1.Job) bool {
	return IsHashOf(j.PutHash, want) || j.Version == 1 && IsHashOf(j.CreateHash, want)
}

// UnhashedRetryDiffers reports whether a request's retry policy differs from that of the stored
// template, if there is one, in what the request's hash does not show. That is whether a field
// was omitted or given its default, and whether the maximum delay was omitted or is one hour.
func UnhashedRetryDiffers(want *storagev1.CreateJob, t *storagev1.Template) bool {
	a, b := t.GetRetry(), want.Template.GetRetry()
	return t != nil && (a.GetMaxDelayMs() != b.GetMaxDelayMs() || a.GetPinned() != b.GetPinned() ||
		want.Template.GetSafeDefaults() && !sameRetry(a, b))
}

// JobDifference lists the fields outside the template in which a request differs from a job.
func JobDifference(c jobSettings, j *storagev1.Job, isScheduled bool) (fields []string) {
	if !isScheduled {
		fields = append(fields, "schedule")
	}
	for _, f := range jobFields {
		if !f.same(c, j) {
			fields = append(fields, f.name)
		}
	}
	return fields
}

// TemplateDifference lists the fields in which a request's template differs from a
// stored one. payload is the stored payload, which may come from a blob row.
func TemplateDifference(want, have *storagev1.Template, payload []byte) (fields []string) {
	for _, f := range templateFields {
		if f.same == nil && !bytes.Equal(want.GetPayload(), payload) || f.same != nil && !f.same(want, have) {
			fields = append(fields, f.Name)
		}
	}
	return append(fields, sequenceDifference(want.GetSequence(), have.GetSequence())...)
}

// sameField reports whether a field of an update has its value in j. It ignores the payload.
func sameField(field string, c *storagev1.UpdateJob, j *storagev1.Job) bool {
	switch field {
	case "schedule":
		return SameSchedule(c.Schedule, j)
	case "state":
		return c.State == j.State
	case "pause_reason":
		return c.PauseReason == j.PauseReason
	case "pause":
		p, have := c.Pause, j.GetPause()
		return p.GetBy() == have.GetBy() && p.GetUntilMs() == have.GetUntilMs() && p.GetResume() == have.GetResume()
	}
	return !slices.Contains(JobDifference(c, j, true), field) &&
		!slices.Contains(TemplateDifference(c.Template, j.GetTemplate(), c.Template.GetPayload()), field)
}
