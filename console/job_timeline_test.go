package console

import (
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/cron"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// listerOf lists from a sorted slice by the rules of ListOccurrences, and counts its calls.
func listerOf(all []*v1.Occurrence, calls *int) occurrenceLister {
	return func(from, to time.Time, size int32, _ string) (*v1.ListOccurrencesResponse, error) {
		*calls++
		res := &v1.ListOccurrencesResponse{}
		for _, o := range all {
			last := o.Time
			if o.Until != nil {
				last = o.Until
			}
			if last.AsTime().Before(from) || !to.IsZero() && o.Time.AsTime().After(to) {
				continue
			}
			if len(res.Occurrences) == int(size) {
				res.NextPageToken = "more"
				break
			}
			res.Occurrences = append(res.Occurrences, o)
		}
		return res, nil
	}
}

func TestPagingBackwardsShowsEveryOccurrenceOnce(t *testing.T) {
	now := time.Date(2026, 3, 8, 12, 0, 0, 0, time.UTC)
	series := func(ago, step time.Duration, n, copies int) (list []*v1.Occurrence) {
		for i := range n * copies {
			list = append(list, &v1.Occurrence{Time: timestamppb.New(now.Add(time.Duration(i/copies)*step - ago))})
		}
		return list
	}
	skipped := []*v1.Occurrence{{Time: timestamppb.New(now.Add(-90 * day)), Until: timestamppb.New(now.Add(-time.Minute))}}
	for name, all := range map[string][]*v1.Occurrence{
		"none":                   nil,
		"regular":                series(300*time.Minute, time.Minute, 301, 1),
		"yearly":                 series(30*365*day, 365*day, 30, 1),
		"a burst long ago":       series(400*day, time.Second, 900, 1),
		"equal times":            series(time.Hour, time.Minute, 40, 3),
		"runs in a skipped span": append(skipped, series(60*day, day, 50, 1)...),
	} {
		for _, span := range []time.Duration{time.Second, time.Hour, maxTimelineSpan} {
			var got []*v1.Occurrence
			var end time.Time
			for pages := 0; pages == 0 || !end.IsZero(); pages++ {
				calls := 0
				page, err := latestOccurrences(listerOf(all, &calls), end, now, span)
				if err != nil || calls > maxTimelineCalls || len(page.list) > timelineRows+2 || pages > len(all)/timelineRows+10 {
					t.Fatalf("%s from %v: page %d took %d calls and has %d rows: %v", name, span, pages, calls, len(page.list), err)
				}
				got, end = append(page.list, got...), page.olderEnd
			}
			if !slices.Equal(got, all) {
				t.Errorf("%s from %v: got %d occurrences; want %d in order", name, span, len(got), len(all))
			}
		}
	}
}

func TestAOneShotJobsRunIsFoundInALongBacklog(t *testing.T) {
	at, calls := time.Date(2026, 3, 8, 12, 0, 0, 0, time.UTC), 0
	quiet := listerOf([]*v1.Occurrence{{Time: timestamppb.New(at)}, {Time: timestamppb.New(at.Add(time.Hour))}}, &calls)
	if res, isPartial, _ := oneShotOccurrences(quiet, at); isPartial || len(res.Occurrences) != 2 {
		t.Errorf("without a backlog: %v, partial: %t", res, isPartial)
	}
	backlogged := func(from, to time.Time, size int32, token string) (*v1.ListOccurrencesResponse, error) {
		if from.IsZero() {
			return &v1.ListOccurrencesResponse{NextPageToken: "more"}, nil
		}
		return quiet(from, to, size, token)
	}
	if res, isPartial, _ := oneShotOccurrences(backlogged, at); !isPartial || len(res.Occurrences) != 1 {
		t.Errorf("with a backlog: %v, partial: %t", res, isPartial)
	}
}

func TestWallTimesKnowAboutDaylightSavingTime(t *testing.T) {
	zone, err := cron.LoadZone("America/New_York")
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		text, first, last string
		isSkipped         bool
	}{
		{"2026-03-07T02:30", "07:30", "07:30", false},
		{"2026-03-08 02:30", "07:00", "07:00", true},
		{"2026-11-01T01:30:00", "05:30", "06:30", false},
	} {
		got, err := parseWallTime("the time", c.text, zone)
		if err != nil || got.first.Format("15:04") != c.first || got.last.Format("15:04") != c.last || got.isSkipped != c.isSkipped {
			t.Errorf("%s: %+v, %v", c.text, got, err)
		}
	}
	for _, text := range []string{"", "02:30", "2026-02-30T02:30", "0001-01-01T00:00"} {
		if _, err := parseWallTime("the time", text, zone); err == nil {
			t.Errorf("%q was accepted", text)
		}
	}
}
