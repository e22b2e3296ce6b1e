package console

import (
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/cron"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// maxInquiryRows limits the occurrences that are listed for one minute.
const maxInquiryRows = 5

// inquiry answers the question of what happened to a job in one minute of local time.
type inquiry struct {
	// When is that minute and its time zone.
	When string
	// ClockChange is set if daylight saving time skips or repeats the minute.
	ClockChange string
	// Rows are its occurrences. If there are none, Absence says why.
	Rows    []timelineRow
	HasMore bool
	Absence string

	// starts has the start of the minute, or both if it is repeated. end is the last instant of the last.
	starts []time.Time
	end    time.Time
}

// wallTime is a local time that a visitor has entered, with the instants that it stands for.
type wallTime struct {
	// first and last differ if daylight saving time repeats the time. If it skips the time, both are the instant after the gap.
	first, last time.Time
	isSkipped   bool
}

// parseWallTime parses the value of a datetime-local input. label names the input in errors.
func parseWallTime(label, text string, zone *cron.Zone) (wallTime, error) {
	for _, layout := range []string{"2006-01-02T15:04", "2006-01-02T15:04:05", "2006-01-02 15:04", time.DateTime} {
		if at, err := time.Parse(layout, text); err == nil && at.Year() >= cron.FirstYear && at.Year() <= cron.LastYear {
			first, last := zone.Instants(cron.Civil(at.Unix()))
			actual, _ := zone.Local(first)
			return wallTime{first: first, last: last, isSkipped: actual != cron.Civil(at.Unix())}, nil
		}
	}
	return wallTime{}, badInput("%s must be a date and time such as 2026-03-08 02:30, in the years %d to %d", label, cron.FirstYear, cron.LastYear)
}

func lastInstantOfMinute(start time.Time) time.Time { return start.Add(time.Minute - time.Millisecond) }

func (t jobTimeline) inquire(text string) (*inquiry, error) {
	at, err := parseWallTime("the time", text, t.zone)
	if err != nil {
		return nil, err
	}
	q := &inquiry{
		When:   fmt.Sprintf("%s %s in %s", text[:len(time.DateOnly)], text[len(time.DateOnly)+1:], t.zone.Name()),
		starts: slices.Compact([]time.Time{at.first, at.last}), end: lastInstantOfMinute(at.last),
	}
	switch {
	case at.isSkipped:
		q.ClockChange = fmt.Sprintf("This time does not exist on that day: the clocks go forward to %s. "+
			"The schedule decides whether a run is moved to that time or skipped.", inZone(at.first, t.zone).Format("15:04"))
	case len(q.starts) > 1:
		q.ClockChange = "This time occurs twice on that day, because the clocks go back at the end of daylight saving time. " +
			"The schedule decides whether the job runs the first time, the second time or both."
	}
	var found []*v1.Occurrence
	var knownFrom *timestamppb.Timestamp
	for _, start := range q.starts {
		res, err := t.list(start, lastInstantOfMinute(start), maxInquiryRows, "")
		if err != nil {
			return nil, err
		}
		found, knownFrom, q.HasMore = append(found, res.Occurrences...), res.KnownFrom, q.HasMore || res.NextPageToken != ""
	}
	found = slices.CompactFunc(found, func(a, b *v1.Occurrence) bool { // a range can span both minutes
		return a.Until != nil && b.Until != nil && a.Time.AsTime().Equal(b.Time.AsTime())
	})
	if q.Rows = t.rows(found); len(found) == 0 && !q.HasMore {
		q.Absence, err = t.explainAbsence(q, knownFrom)
	}
	return q, err
}

// covers reports whether an occurrence, or a part of a range, lies in the minute.
func (q *inquiry) covers(o *v1.Occurrence) bool {
	last := o.Time
	if o.Until != nil {
		last = o.Until
	}
	return slices.ContainsFunc(q.starts, func(start time.Time) bool {
		return !last.AsTime().Before(start) && !o.Time.AsTime().After(lastInstantOfMinute(start))
	})
}

// explainAbsence says why a minute has no occurrence. Only the current schedule is stored, so it may not be the one of that time.
func (t jobTimeline) explainAbsence(q *inquiry, knownFrom *timestamppb.Timestamp) (string, error) {
	job, start := t.job, q.starts[0]
	switch {
	case job.Schedule == nil:
		return "Nothing is recorded for that time.", nil
	case q.end.Before(job.CreateTime.AsTime()):
		return "The job did not exist yet. It was created on " + formatWithOffset(job.CreateTime, t.zone) + ".", nil
	case !isRecurring(job) && !q.covers(&v1.Occurrence{Time: job.Schedule.GetAt()}):
		return "No run is scheduled for that time. The job runs once, on " + formatWithOffset(job.Schedule.GetAt(), t.zone) + ".", nil
	}
	res, err := call(t.r, t.r.api.Schedules.PreviewSchedule, &v1.PreviewScheduleRequest{
		Schedule: job.Schedule, After: timestamppb.New(start.Add(-time.Millisecond)), Count: 1,
	})
	if err != nil {
		return "", err
	}
	var caveat string
	if job.Version > 1 && job.UpdateTime.AsTime().After(start) {
		caveat = " The job has been changed since then, so it may have had another schedule."
	}
	if len(res.Times) == 0 {
		return "No run is scheduled for that time or later." + caveat, nil
	}
	switch next := res.Times[0]; {
	case !q.covers(&v1.Occurrence{Time: next.Time, Until: next.LastTime}):
		return "No run is scheduled for that time. The schedule's next time after it is " + formatWithOffset(next.Time, t.zone) + "." + caveat, nil
	case next.Verdict == v1.PreviewVerdict_PREVIEW_VERDICT_SKIPPED_GAP:
		return skipReason("gap") + " The schedule skips such times." + caveat, nil
	case next.Verdict == v1.PreviewVerdict_PREVIEW_VERDICT_SKIPPED_EXCLUDED:
		return skipReason("excluded") + caveat, nil
	case knownFrom != nil && next.Time.AsTime().Before(job.CreateTime.AsTime()):
		return "The job did not exist yet. It was created on " + formatWithOffset(job.CreateTime, t.zone) + ".", nil
	case knownFrom != nil:
		return "The schedule includes that time, but its record is no longer kept. The history is complete from " +
			formatWithOffset(knownFrom, t.zone) + "." + caveat, nil
	case job.State == v1.JobState_JOB_STATE_EXHAUSTED:
		return "The schedule includes that time, but the job has finished, for example by reaching its maximum number of runs." + caveat, nil
	case start.After(t.r.now):
		return "The schedule includes that time, which is still to come.", nil
	case job.State == v1.JobState_JOB_STATE_PAUSED || job.Parked:
		return "The schedule includes that time, but nothing is recorded for it yet. The job is paused." + caveat, nil
	}
	return "The schedule includes that time, but nothing is recorded for it." + caveat, nil
}
