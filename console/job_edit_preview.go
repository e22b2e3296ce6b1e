package console

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/console/internal/jobform"
	"github.com/carillon-scheduler/carillon/cron"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	// previewedRuns is the number of runs that the preview lists, and previewedAroundChange the number on each side of a clock change.
	previewedRuns         = 5
	previewedAroundChange = 3
	// maxPreviewCount is the API's limit on the runs of one preview.
	maxPreviewCount = 1000
	// The preview explains up to maxClockChanges changes within clockChangeHorizon of the first run.
	maxClockChanges    = 2
	clockChangeHorizon = 366 * day

	previewLayout = "Mon 2 Jan 2006, 15:04:05"
)

// schedulePreview is the data of the block "preview" of the page "job-edit".
type schedulePreview struct {
	// IsBlank is set if the user has not entered a schedule yet. Otherwise, Invalid or Problem say why there is no preview.
	IsBlank bool
	Invalid []jobform.Input
	Problem *problem

	Words, Zone string
	// Facts are sentences about the schedule, and Warnings those that may call for a change.
	Facts, Warnings []string
	Runs            []previewedRun
	// ShowsViewerTime is set if the visitor's clock differs from the schedule's for some run.
	ShowsViewerTime bool
	Changes         []clockChange
}

// previewedRun is a time at which a schedule fires, or would fire if it were not skipped.
type previewedRun struct {
	// Local is the time in the schedule's zone, Offset that zone's offset from UTC, and Viewer the time in the visitor's zone.
	Local, Offset, Viewer string
	// Note says what is unusual about the run.
	Note      string
	IsSkipped bool
}

// clockChange is a change of a zone's offset, with its effect on a schedule.
type clockChange struct {
	at    time.Time
	shift time.Duration

	Title, Effect string
	// Runs are the first of those that the change affects, and HasMore is set if there are others.
	Runs    []previewedRun
	HasMore bool
}

// previewJobSchedule serves the script's requests for the preview of the form that is being edited.
func previewJobSchedule(r *request) error {
	return r.renderFragment("job-edit", "preview", previewForm(r, jobform.Read(r.form), submittedJob(r)))
}

func previewForm(r *request, form *jobform.Form, job editedJob) schedulePreview {
	form = form.WithoutErrors()
	schedule, ok := form.Schedule()
	if !ok {
		return schedulePreview{IsBlank: form.LacksSchedule(), Invalid: form.Invalid()}
	}
	limit := max(schedule.GetCron().GetMaxRuns(), schedule.GetEvery().GetMaxRuns())
	req := &v1.PreviewScheduleRequest{Schedule: schedule, JobId: job.ID, Runs: job.runs, Count: previewedRuns}
	if limit > 0 {
		req.Count = maxPreviewCount // to find the last run, after which no clock change matters
	}
	r.caller.takeWarnings()
	res, err := call(r, r.api.Schedules.PreviewSchedule, req)
	if err != nil {
		if p := problemOf(err); !placeViolations(form, p) {
			return schedulePreview{Problem: p}
		}
		return schedulePreview{Invalid: form.Invalid()}
	}
	zone, err := cron.LoadZone(cmp.Or(res.Schedule.GetCron().GetZone(), form.Zone()))
	if err != nil {
		return schedulePreview{Problem: problemOf(err)}
	}
	p := previewer{r: r, zone: zone, schedule: res.Schedule}
	preview := p.summarize(res)
	if preview.Changes, err = p.clockChanges(res); err != nil {
		preview.Problem = problemOf(err)
	}
	return preview
}

// previewer describes the runs of a valid schedule.
type previewer struct {
	r        *request
	zone     *cron.Zone
	schedule *v1.Schedule
}

func (p previewer) summarize(res *v1.PreviewScheduleResponse) schedulePreview {
	preview := schedulePreview{Words: describeSchedule(p.schedule), Zone: p.zone.Name()}
	for _, text := range p.r.caller.takeWarnings() {
		preview.Warnings = append(preview.Warnings, sentence(text))
	}
	if res.TooOften != nil {
		preview.Warnings = append(preview.Warnings, sentence("This cannot be saved: the schedule "+res.TooOften.Description))
	}
	fired := 0
	for _, t := range res.Times {
		if fired == previewedRuns || len(preview.Runs) == 3*previewedRuns {
			break
		}
		run := p.describe(t)
		if !run.IsSkipped {
			fired++
		}
		preview.Runs, preview.ShowsViewerTime = append(preview.Runs, run), preview.ShowsViewerTime || run.Viewer != run.Local
	}
	if at := p.schedule.GetAt(); at != nil {
		preview.Words = "Once, " + p.r.formatRelative(at.AsTime())
		if len(res.Times) == 0 {
			preview.Warnings = append(preview.Warnings, "This time has passed, so the job is due at once and counts as a missed run.")
		}
		return preview
	}
	switch {
	case len(res.Times) == 0 && res.Ended:
		preview.Warnings = append(preview.Warnings, "This schedule has no future runs.")
	case res.Ended:
		preview.Facts = append(preview.Facts, "The last run is on "+p.describe(res.Times[len(res.Times)-1]).Local+".")
	default:
		preview.Facts = append(preview.Facts, fmt.Sprintf("%s on the busiest day, %s in a year.", plural(res.FiresPerDay, "run"), formatCount(res.FiresPerYear)))
	}
	if offset := res.Offset.AsDuration(); offset > 0 {
		preview.Facts = append(preview.Facts, "Jitter starts each run about "+formatRoughDuration(offset)+" after the time shown.")
	}
	return preview
}

func (p previewer) describe(t *v1.PreviewedTime) previewedRun {
	local := inZone(t.Time.AsTime(), p.zone)
	run := previewedRun{
		Local: formatPreviewTime(local), Offset: local.Format("UTC-07:00"), Viewer: formatPreviewTime(inZone(local, p.r.zone)),
		IsSkipped: t.Verdict != v1.PreviewVerdict_PREVIEW_VERDICT_FIRES,
	}
	named, _ := time.Parse("2006-01-02T15:04:05", t.Named) // used only where the API sets it
	switch {
	case t.Verdict == v1.PreviewVerdict_PREVIEW_VERDICT_SKIPPED_GAP:
		run.Local, run.Offset, run.Viewer = formatPreviewTime(named), "", formatPreviewTime(named)
		run.Note = "Skipped: this time does not exist"
	case run.IsSkipped:
		run.Note = "Excluded"
	case t.Rule == v1.FireRule_FIRE_RULE_SHIFTED:
		run.Note = "Moved from " + formatWallClock(named) + ", which does not exist"
	case t.Rule == v1.FireRule_FIRE_RULE_SECOND_OF_REPEAT:
		run.Note = "The second " + formatWallClock(local) + " of the day"
	default:
		if civil, _ := p.zone.Local(local); isRepeated(p.zone, civil) {
			run.Note = "The first " + formatWallClock(local) + " of the day"
		}
	}
	if t.Count > 1 {
		run.Note += fmt.Sprintf(", with %s more until %s", formatCount(t.Count-1), formatPreviewTime(inZone(t.LastTime.AsTime(), p.zone)))
	}
	return run
}

func isRepeated(zone *cron.Zone, local cron.Civil) bool {
	first, last := zone.Instants(local)
	return last.After(first)
}

func formatPreviewTime(t time.Time) string { return strings.TrimSuffix(t.Format(previewLayout), ":00") }
func formatWallClock(t time.Time) string   { return strings.TrimSuffix(t.Format(time.TimeOnly), ":00") }

// clockChanges explains the next changes of the zone's clocks that fall within the schedule's life. first is its preview from now.
func (p previewer) clockChanges(first *v1.PreviewScheduleResponse) ([]clockChange, error) {
	if p.schedule.GetAt() != nil || len(first.Times) == 0 {
		return nil, nil
	}
	// A change shortly before the first run may be what moved it.
	from := first.Times[0].Time.AsTime().Add(-day)
	if from.Before(p.r.now) {
		from = p.r.now
	}
	until := from.Add(clockChangeHorizon)
	end := cmp.Or(p.schedule.GetCron().GetEnd(), p.schedule.GetEvery().GetEnd())
	if first.Ended {
		end = first.Times[len(first.Times)-1].Time
	}
	changes := findClockChanges(p.zone, from, until)
	for i := range changes {
		c := &changes[i]
		if end != nil && !end.AsTime().After(c.at.Add(min(c.shift, 0)-time.Second)) {
			return changes[:i], nil
		}
		if err := p.explain(c); err != nil {
			return changes[:i], err
		}
	}
	return changes, nil
}

// findClockChanges returns the first changes of a zone's offset between two times. It assumes at most one change a day.
func findClockChanges(zone *cron.Zone, from, until time.Time) (changes []clockChange) {
	offsetAt := func(t time.Time) time.Duration {
		_, seconds := zone.Local(t)
		return time.Duration(seconds) * time.Second
	}
	for start := from.Truncate(time.Second); start.Before(until) && len(changes) < maxClockChanges; start = start.Add(day) {
		before, after := start, start.Add(day)
		if offsetAt(before) == offsetAt(after) {
			continue
		}
		for after.Sub(before) > time.Second {
			if middle := before.Add((after.Sub(before) / 2).Truncate(time.Second)); offsetAt(middle) == offsetAt(before) {
				before = middle
			} else {
				after = middle
			}
		}
		change := clockChange{at: after, shift: offsetAt(after) - offsetAt(before)}
		was, is, direction := after.UTC().Add(offsetAt(before)), inZone(after, zone), "forward"
		if change.shift < 0 {
			direction = "back"
		}
		change.Title = fmt.Sprintf("%s: clocks go %s from %s to %s", was.Format("Mon 2 Jan 2006"), direction, formatWallClock(was), formatWallClock(is))
		changes = append(changes, change)
	}
	return changes
}

// explain asks the API what the schedule does around a change. When clocks go back, that starts with the first pass through the
// repeated time.
func (p previewer) explain(c *clockChange) error {
	if p.schedule.GetEvery() != nil {
		c.Effect = "The interval counts elapsed time, so runs stay evenly spaced. For fixed local times, use a cron schedule."
		return nil
	}
	var before, after []*v1.PreviewedTime
	var err error
	if c.shift < 0 {
		if before, err = p.timesBetween(c.at.Add(c.shift), c.at); err != nil {
			return err
		}
	}
	if after, err = p.timesBetween(c.at, c.at.Add(c.shift.Abs())); err != nil {
		return err
	}
	var firstPass, secondPass, moved, skipped bool
	shown := slices.Concat(before[:min(len(before), previewedAroundChange)], after[:min(len(after), previewedAroundChange)])
	c.HasMore = len(shown) < len(before)+len(after)
	for _, t := range shown {
		switch {
		case t.Verdict == v1.PreviewVerdict_PREVIEW_VERDICT_SKIPPED_EXCLUDED:
			continue
		case t.Verdict == v1.PreviewVerdict_PREVIEW_VERDICT_SKIPPED_GAP:
			skipped = true
		case t.Rule == v1.FireRule_FIRE_RULE_SHIFTED:
			moved = true
		case c.shift > 0:
			continue
		case t.Time.AsTime().Before(c.at):
			firstPass = true
		default:
			secondPass = true
		}
		c.Runs = append(c.Runs, p.describe(t))
	}
	switch {
	case skipped:
		c.Effect = "The job does not run at the times that the clocks skip."
	case moved:
		c.Effect = "The job runs after the change instead."
	case firstPass && secondPass:
		c.Effect = "The job runs both times that the clocks show the repeated time."
	case firstPass:
		c.Effect = "The job runs the first time that the clocks show the repeated time, and not again."
	case secondPass:
		c.Effect = "The job runs only the second time that the clocks show the repeated time."
	default:
		c.Effect = "No run is moved or repeated. The job keeps its local times."
	}
	return nil
}

// timesBetween returns the schedule's times from one time up to another, ending after one more run than the preview shows.
func (p previewer) timesBetween(from, to time.Time) ([]*v1.PreviewedTime, error) {
	res, err := call(p.r, p.r.api.Schedules.PreviewSchedule, &v1.PreviewScheduleRequest{
		Schedule: p.schedule, After: timestamppb.New(from.Add(-time.Second)), Count: previewedAroundChange + 1,
	})
	times := res.GetTimes()
	for i, t := range times {
		if !t.Time.AsTime().Before(to) {
			return times[:i], nil
		}
	}
	return times, err
}
