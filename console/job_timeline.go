package console

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/cron"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	timelineRows = 25
	// maxTimelineCalls and timelineWindowRows bound the search for one page of a timeline.
	maxTimelineCalls   = 12
	timelineWindowRows = 200
	// maxTimelineSpan is the widest window with a start. It keeps the start within the times that the API accepts.
	maxTimelineSpan = 10 * 365 * day
)

// occurrenceLister lists a job's occurrences in a range, oldest first. A zero time leaves that end open.
type occurrenceLister func(from, to time.Time, size int32, pageToken string) (*v1.ListOccurrencesResponse, error)

// occurrencePage is a page of a timeline, oldest first.
type occurrencePage struct {
	list []*v1.Occurrence
	// olderEnd is the time at which the next older page ends, or zero if there is none.
	olderEnd time.Time
	// knownFrom and knownTo are those of ListOccurrencesResponse.
	knownFrom, knownTo *timestamppb.Timestamp
}

// latestOccurrences returns the last occurrences up to end, or up to the next pending one if end is zero. The API lists only
// forwards, so it reads windows of time backwards. The first is span wide. It widens them while they have too few occurrences, and
// bisects one that does not fit in a response.
func latestOccurrences(list occurrenceLister, end, now time.Time, span time.Duration) (occurrencePage, error) {
	page := occurrencePage{olderEnd: cmp.Or(end, now)}
	var crowded time.Time // the last time in a response that did not reach the end of its window
	for range maxTimelineCalls {
		if !crowded.IsZero() && crowded.Before(page.olderEnd) {
			span = min(span, page.olderEnd.Sub(crowded)/2)
		}
		var start time.Time
		if span < maxTimelineSpan && page.olderEnd.Add(-span).Unix() > 0 {
			start = page.olderEnd.Add(-span).Truncate(time.Millisecond)
		}
		res, err := list(start, end, timelineWindowRows, "")
		if err != nil {
			return page, err
		}
		if res.NextPageToken != "" {
			if n := len(res.Occurrences); n > 0 {
				crowded = res.Occurrences[n-1].Time.AsTime()
			}
			span /= 4
			continue
		}
		// A range of skipped times belongs to the window in which it begins.
		found := slices.DeleteFunc(res.Occurrences, func(o *v1.Occurrence) bool { return o.Time.AsTime().Before(start) })
		page.list, page.knownTo = append(found, page.list...), cmp.Or(page.knownTo, res.KnownTo)
		if start.IsZero() {
			page.olderEnd, page.knownFrom = time.Time{}, res.KnownFrom
			break
		}
		end = start.Add(-time.Millisecond)
		if page.olderEnd, span = end, min(max(span, time.Second), maxTimelineSpan/8)*8; res.KnownFrom != nil {
			span = maxTimelineSpan // only dead letters, backfills and the like can be older
		}
		if len(page.list) > timelineRows {
			break
		}
	}
	// Pages are addressed by time, so occurrences with the same time stay together.
	for cut := len(page.list) - timelineRows; cut > 0; cut-- {
		if last := page.list[cut-1].Time.AsTime(); last.Before(page.list[cut].Time.AsTime()) {
			page.list, page.olderEnd, page.knownFrom = page.list[cut:], last, nil
			break
		}
	}
	return page, nil
}

// oneShotOccurrences returns the first page of a job that is scheduled only for the time at. The API gives up its search in a long
// backlog of other jobs. The result is then partial: it has the scheduled run, whose time is known, but no manual runs.
func oneShotOccurrences(list occurrenceLister, at time.Time) (res *v1.ListOccurrencesResponse, isPartial bool, err error) {
	res, err = list(time.Time{}, time.Time{}, timelineRows, "")
	if err != nil || res.NextPageToken == "" || len(res.Occurrences) == timelineRows {
		return res, false, err
	}
	res, err = list(at, at, timelineRows, "")
	return res, true, err
}

// timeline is a page of a job's occurrences, newest first.
type timeline struct {
	Rows []timelineRow
	// Latest, Newer and Older are the addresses of other pages, if there are any.
	Latest, Newer, Older string
	// Unsearched is the address of a search for manual runs, if they were left out.
	Unsearched         string
	KnownFrom, KnownTo *timestamppb.Timestamp
	Inquiry            *inquiry
	Problem            *problem
}

type timelineRow struct {
	*v1.Occurrence
	Outcome badge
	// InJobZone and UntilInJobZone are Time and Until in the job's time zone.
	InJobZone, UntilInJobZone string
	Origin, RunTime           string
	Failure                   errorText
	IsAsked                   bool
}

// jobTimeline reads the timeline of one job for one request.
type jobTimeline struct {
	r   *request
	job *v1.Job
	// zone is the time zone in which the job's times are read and written.
	zone *cron.Zone
}

func (t jobTimeline) list(from, to time.Time, size int32, pageToken string) (*v1.ListOccurrencesResponse, error) {
	req := &v1.ListOccurrencesRequest{Tenant: t.r.tenant, Id: t.job.Id, AllKinds: true, PageSize: size, PageToken: pageToken}
	if !from.IsZero() {
		req.From = timestamppb.New(from)
	}
	if !to.IsZero() {
		req.To = timestamppb.New(to)
	}
	return call(t.r, t.r.api.Jobs.ListOccurrences, req)
}

// load reads the page that the address selects: up to the local time "at", up to the instant "before", from the instant "after",
// or else the latest.
func (t jobTimeline) load() (*timeline, error) {
	r, out := t.r, &timeline{}
	before, err := instantParam(r, "before")
	if err != nil {
		return nil, err
	}
	after, err := instantParam(r, "after")
	if err != nil {
		return nil, err
	}
	if at := r.value("at"); at != "" {
		if out.Inquiry, err = t.inquire(at); err == nil {
			before = out.Inquiry.end
		}
		out.Problem = problemOf(err)
	}
	if !before.IsZero() || !after.IsZero() {
		out.Latest = t.link("", time.Time{})
	}
	if !after.IsZero() {
		return out, t.loadFrom(out, after)
	}
	if at := t.job.Schedule.GetAt(); at != nil && before.IsZero() {
		res, isPartial, err := oneShotOccurrences(t.list, at.AsTime())
		if err != nil {
			return nil, err
		}
		if isPartial {
			out.Unsearched = t.link("before", r.now)
		}
		if len(res.Occurrences) < timelineRows { // otherwise there are enough manual runs for several pages
			out.Rows, out.KnownFrom = t.rows(res.Occurrences), res.KnownFrom
			return out, nil
		}
	}
	end := before
	if end.IsZero() && isRecurring(t.job) && (t.job.State == v1.JobState_JOB_STATE_PAUSED || t.job.Parked) {
		end = r.now // without an end, the API lists only the first of the times that have passed during the pause
	}
	page, err := latestOccurrences(t.list, end, r.now, t.firstSpan())
	if err != nil {
		return nil, err
	}
	out.Rows, out.KnownFrom, out.KnownTo = t.rows(page.list), page.knownFrom, page.knownTo
	if !page.olderEnd.IsZero() {
		out.Older = t.link("before", page.olderEnd)
	}
	if !before.IsZero() && before.Before(r.now) {
		out.Newer = t.link("after", before.Add(time.Millisecond))
	}
	for i, row := range out.Rows {
		out.Rows[i].IsAsked = out.Inquiry != nil && out.Inquiry.covers(row.Occurrence)
	}
	return out, nil
}

func (t jobTimeline) loadFrom(out *timeline, after time.Time) error {
	token := t.r.value(pageTokenField)
	res, err := t.list(after, time.Time{}, timelineRows, token)
	if err != nil {
		return err
	}
	out.Rows, out.Older = t.rows(res.Occurrences), t.link("before", after.Add(-time.Millisecond))
	if token != "" && len(res.Occurrences) > 0 {
		out.Older = t.link("before", res.Occurrences[0].Time.AsTime()) // inclusive, because the page may begin between equal times
	}
	if res.NextPageToken != "" {
		out.Newer = t.r.here(pageTokenField, res.NextPageToken)
	}
	return nil
}

func (t jobTimeline) link(param string, at time.Time) string {
	if param == "" {
		return t.r.link("job", "id", t.job.Id)
	}
	return t.r.link("job", "id", t.job.Id, param, at.UTC().Format(time.RFC3339Nano))
}

// firstSpan estimates how far back a page of occurrences reaches, with some to spare.
func (t jobTimeline) firstSpan() time.Duration {
	if !isRecurring(t.job) {
		return maxTimelineSpan
	}
	interval := t.job.Schedule.GetEvery().GetInterval().AsDuration()
	if interval == 0 {
		interval = day / time.Duration(cmp.Or(t.job.FiresPerDay, 24))
	}
	span := min(interval, 30*day) * 2 * timelineRows
	if last := t.job.LastRun.GetTime(); t.job.State == v1.JobState_JOB_STATE_EXHAUSTED && last != nil && t.r.value("before") == "" {
		span += t.r.now.Sub(last.AsTime())
	}
	return span
}

// rows describes occurrences, and reverses their order.
func (t jobTimeline) rows(list []*v1.Occurrence) []timelineRow {
	var rows []timelineRow
	for _, o := range slices.Backward(list) {
		row := timelineRow{
			Occurrence: o, Outcome: occurrenceOutcome(o, t.r.now), Origin: originOf(o.Kind), InJobZone: formatWithOffset(o.Time, t.zone),
			UntilInJobZone: formatWithOffset(o.Until, t.zone), RunTime: formatElapsed(o.StartTime, o.FinishTime),
		}
		if current := t.r.runState(o.ExecutionId, o.State, o.Error); current != stateOutcome(o.State) {
			row.Outcome = current
		} else if o.State == v1.ExecutionState_EXECUTION_STATE_DEAD || o.State == v1.ExecutionState_EXECUTION_STATE_RETRYING ||
			o.State == v1.ExecutionState_EXECUTION_STATE_CANCELLED {
			row.Failure = errorText{
				ID: fmt.Sprintf("error-%d-%s", o.State, o.ExecutionId), Text: truncate(200, o.Error),
				protection: t.r.protectionOf(o.Redacted, t.r.tenant, t.job.Queue),
			}
		}
		rows = append(rows, row)
	}
	return rows
}

// instantParam parses an optional parameter in RFC 3339 format.
func instantParam(r *request, name string) (time.Time, error) {
	if r.value(name) == "" {
		return time.Time{}, nil
	}
	at, err := time.Parse(time.RFC3339, r.value(name))
	if err != nil {
		return at, badInput("%q in the address must be a time such as 2026-03-08T07:30:00Z", name)
	}
	return at, nil
}

// formatWithOffset writes a time with its day of the week, and with the offset that tells apart the two times of a repeated hour.
func formatWithOffset(t *timestamppb.Timestamp, zone *cron.Zone) string {
	if t == nil {
		return ""
	}
	return inZone(t.AsTime(), zone).Format("Mon " + timeLayout + " -07:00")
}

// formatElapsed writes the time between start and end, or nothing if one of them is missing.
func formatElapsed(start, end *timestamppb.Timestamp) string {
	if start == nil || end == nil {
		return ""
	}
	return formatRoughDuration(end.AsTime().Sub(start.AsTime()))
}
