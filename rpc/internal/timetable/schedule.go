package timetable

import (
	"errors"
	"time"

	"github.com/carillon-scheduler/carillon/cron"
	"github.com/carillon-scheduler/carillon/cron/schedule"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
)

// IsRecurring reports whether a request's schedule is one of those that recur.
func IsRecurring(s *carillonv1.Schedule) bool {
	switch s.GetWhen().(type) {
	case *carillonv1.Schedule_Every, *carillonv1.Schedule_Cron:
		return true
	}
	return false
}

// Parse validates and translates a schedule, without the job's jitter offset. A delay is not converted to a time, because
// it counts from the timestamp of the log entry that accepts the job.
func Parse(v *validate.Violations, cal *schedule.Calendar, s *carillonv1.Schedule, nowMS int64) *storagev1.Schedule {
	var out *storagev1.Schedule
	switch when := s.GetWhen().(type) {
	case *carillonv1.Schedule_At:
		ms := v.Instant("job.schedule.at", when.At, nowMS)
		if when.At == nil {
			v.Add("job.schedule.at", "is required")
		}
		out = &storagev1.Schedule{AtMs: ms}
	case *carillonv1.Schedule_Delay:
		if when.Delay == nil {
			v.Add("job.schedule.delay", "is required")
			return nil
		}
		// A zero delay becomes 1 ms, on which the hashes of requests depend.
		out = &storagev1.Schedule{DelayMs: max(1, v.Duration("job.schedule.delay", when.Delay, 0, 0, limits.Horizon))}
	case *carillonv1.Schedule_Every:
		out = &storagev1.Schedule{Every: parseEvery(v, when.Every, nowMS)}
	case *carillonv1.Schedule_Cron:
		out = parseCronSchedule(v, cal, when.Cron, nowMS)
	default:
		v.Add("job.schedule", "is required: one of at, delay, every, cron")
		return nil
	}
	if !IsRecurring(s) {
		OnlyRecurring(v, "job.schedule.spread", s.Spread != nil)
		OnlyRecurring(v, "job.schedule.max_fires_per_day", s.MaxFiresPerDay != 0)
		return out
	}
	out.SpreadMs = v.Duration("job.schedule.spread", s.Spread, 0, 0, limits.MaxSpread)
	out.MaxFiresPerDay = s.MaxFiresPerDay
	return out
}

// OnlyRecurring refuses a field that is set and means nothing for a one-shot.
func OnlyRecurring(v *validate.Violations, field string, set bool) {
	if set {
		v.Add(field, "applies only to recurring jobs (schedules with every or cron)")
	}
}

// parseEvery translates an interval schedule.
func parseEvery(v *validate.Violations, e *carillonv1.Every, nowMS int64) *storagev1.Every {
	const path = "job.schedule.every."
	if e.GetInterval() == nil {
		v.Add(path+"interval", "is required")
		return nil
	}
	out := &storagev1.Every{
		IntervalMs: v.Duration(path+"interval", e.Interval, 0, limits.MinInterval, limits.MaxInterval),
		StartMs:    v.Instant(path+"start", e.Start, nowMS),
		EndMs:      v.Instant(path+"end", e.End, nowMS),
		MaxRuns:    e.MaxRuns,
	}
	if e.Interval.Nanos%int32(time.Millisecond) != 0 {
		v.Add(path+"interval", "is %s; it must be whole milliseconds", validate.ShowDuration(e.Interval))
	}
	switch a := e.Anchor; {
	case a == nil:
		// If start is unset too, the state machine anchors the schedule at the time of acceptance.
		out.AnchorMs = out.StartMs
	case a.Seconds == 0 && a.Nanos == 0:
		// The Unix epoch is a natural anchor, but 0 means unset. One interval later gives the same times.
		out.AnchorMs = out.IntervalMs
	default:
		out.AnchorMs = v.Instant(path+"anchor", a, nowMS)
	}
	if out.EndMs != 0 && out.EndMs < out.StartMs {
		v.Add(path+"end", "is before start")
	}
	return out
}

// pathCron is where the fields of a calendar schedule are.
const pathCron = "job.schedule.cron."

// parseCronSchedule validates and translates a cron schedule. It becomes an interval schedule if its expression is an interval.
func parseCronSchedule(v *validate.Violations, cal *schedule.Calendar, c *carillonv1.Cron, nowMS int64) *storagev1.Schedule {
	if len(c.GetLines()) == 0 {
		v.Add(pathCron+"lines", "is required: 1 to %d patterns", cron.MaxLines)
		return &storagev1.Schedule{}
	}
	faults := len(v.List)
	switch t := translateLines(v, c); {
	case len(v.List) > faults:
		return &storagev1.Schedule{}
	case t.interval != 0:
		return &storagev1.Schedule{Every: intervalOfCron(v, cal, c, t, nowMS)}
	default:
		return &storagev1.Schedule{Cron: parseCron(v, cal, c, t, nowMS)}
	}
}

// parseCron returns the stored form of a cron schedule, with canonical expressions and defaults filled in. A schedule that never
// fires is rejected.
func parseCron(v *validate.Violations, cal *schedule.Calendar, c *carillonv1.Cron, t cronLines, nowMS int64) *storagev1.Cron {
	faults := len(v.List)
	out := &storagev1.Cron{
		Lines: t.lines, Zone: t.zone, Gap: parseGap(c.Gap), Repeat: parseRepeat(c.Repeat), ExcludeDates: c.Exclude.GetDates(),
		ExcludeWeekdays: c.Exclude.GetWeekdays(), ExcludeLines: c.Exclude.GetLines(), StartMs: v.Instant(pathCron+"start", c.Start, nowMS),
		EndMs: v.Instant(pathCron+"end", c.End, nowMS), MaxRuns: c.MaxRuns,
	}
	if out.EndMs != 0 && out.EndMs < out.StartMs {
		v.Add(pathCron+"end", "is before start")
	}
	if len(v.List) > faults {
		return out
	}
	translateExclusions(v, out, c.Dialect)
	compiled, err := cal.Compile(out)
	if err != nil {
		var at *cron.FieldError
		if !errors.As(err, &at) {
			at = &cron.FieldError{Field: "lines", Err: err}
		}
		v.Add(pathCron+at.Field, "is invalid: %v", at.Err)
		return out
	}
	out.Lines, out.ExcludeLines = compiled.Lines(), compiled.ExcludedLines()
	if size := out.SizeVT(); size > limits.MaxCronBytes {
		v.Add("job.schedule.cron", "has %d bytes; at most %d are allowed", size, limits.MaxCronBytes)
	}
	return out
}

// parseGap converts the policy for times that daylight saving time skips to its stored number.
func parseGap(g carillonv1.Gap) uint32 {
	return uint32(max(g, carillonv1.Gap_GAP_SHIFT) - carillonv1.Gap_GAP_SHIFT)
}

// parseRepeat converts the policy for times that daylight saving time repeats to its stored number.
func parseRepeat(r carillonv1.Repeat) uint32 {
	return uint32(max(r, carillonv1.Repeat_REPEAT_FIRST) - carillonv1.Repeat_REPEAT_FIRST)
}

// SetOffset sets the job's fixed jitter offset within the schedule's spread.
func SetOffset(s *storagev1.Schedule, jobID string) {
	s.OffsetMs = cron.Spread(jobID, time.Duration(s.SpreadMs)*time.Millisecond).Milliseconds()
}
