package console

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/cron"
	"github.com/carillon-scheduler/carillon/internal/api/access"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	defaultHorizon = "24h"
	// spikeFactor is how many times the average minute the busiest one must be, and minSpike how many runs it must have, for the
	// page to suggest spreading them.
	spikeFactor = 5
	minSpike    = 50
)

// horizon is one choice of how far to look ahead.
type horizon struct {
	param, label string
	span, step   time.Duration
}

var horizons = []horizon{
	{"6h", "6 hours", 6 * time.Hour, 5 * time.Minute},
	{"24h", "24 hours", day, 15 * time.Minute},
	{"7d", "7 days", 7 * day, time.Hour},
}

// upcomingView is the data of the page "upcoming".
type upcomingView struct {
	listing
	Horizon string
	// Load is nil if the filter was rejected.
	Load *loadView
	Runs []*v1.UpcomingRun
}

// loadView is the upcoming load as the page shows it.
type loadView struct {
	*v1.GetUpcomingLoadResponse
	OneShot, Recurring, Total uint64
	// Peak is the bucket with the busiest minute, or nil if there are no runs. PeakWords describes that minute.
	Peak      *v1.LoadBucket
	PeakWords string
	IsSpike   bool
	// Qualifier precedes numbers that are not exact, and Caveat explains why they are not.
	Qualifier, Caveat string
	// IsOld is set if the server has reused an earlier count.
	IsOld  bool
	Charts []chart
}

func upcomingPage(r *request) error {
	param := cmp.Or(r.value("horizon"), defaultHorizon)
	chosen := slices.IndexFunc(horizons, func(h horizon) bool { return h.param == param })
	if chosen < 0 {
		return badInput("there is no horizon %.60q; use 6h, 24h or 7d", param)
	}
	page := upcomingView{Horizon: horizons[chosen].label}
	for i, h := range horizons {
		page.Tabs = append(page.Tabs, menuItem{Label: h.label, Address: r.here("horizon", h.param), IsCurrent: i == chosen})
	}
	err := page.read(r, horizons[chosen], r.value("queue"))
	if p := problemOf(err); p != nil && p.Status == http.StatusForbidden && r.value("queue") == "" && r.can(access.Read, r.tenant, access.Any) {
		err = &problem{Status: p.Status, Title: "Enter a queue", Message: "You may see the load of only some of this tenant's queues."}
	}
	return page.render(r, "upcoming", "Upcoming", &page, err)
}

func (page *upcomingView) read(r *request, h horizon, queue string) error {
	load, err := call(r, r.api.Activity.GetUpcomingLoad, &v1.GetUpcomingLoadRequest{
		Tenant: r.tenant, Queue: queue, Horizon: durationpb.New(h.span), BucketWidth: durationpb.New(h.step),
	})
	if err != nil {
		return err
	}
	page.Runs, err = fillPage(r, &page.listing, func(token string, size int32) ([]*v1.UpcomingRun, string, error) {
		res, err := call(r, r.api.Activity.ListUpcomingRuns, &v1.ListUpcomingRunsRequest{
			Tenant: r.tenant, Queue: queue, PageToken: token, PageSize: size, WithSummary: true,
		})
		return res.GetRuns(), res.GetNextPageToken(), err
	})
	if err == nil {
		page.Load = describeLoad(load, r.now, r.zone)
	}
	return err
}

func describeLoad(res *v1.GetUpcomingLoadResponse, now time.Time, zone *cron.Zone) *loadView {
	load := &loadView{GetUpcomingLoadResponse: res, IsOld: now.Sub(res.CountTime.AsTime()) > 10*time.Second}
	for _, b := range res.Buckets {
		load.OneShot, load.Recurring = load.OneShot+b.OneShot, load.Recurring+b.Recurring
		if b.PeakMinuteRuns > load.Peak.GetPeakMinuteRuns() {
			load.Peak = b
		}
	}
	load.Total = load.OneShot + load.Recurring
	switch res.Accuracy {
	case v1.LoadAccuracy_LOAD_ACCURACY_ESTIMATED:
		load.Qualifier, load.Caveat = "about ", fmt.Sprintf("These numbers are estimated from %d of %d shards.", res.CountedShards, res.TotalShards)
	case v1.LoadAccuracy_LOAD_ACCURACY_PARTIAL:
		load.Qualifier, load.Caveat = "about ", "There are too many jobs to count at once, so these numbers are probably too low."
	default:
	}
	if load.Peak == nil {
		return load
	}
	step := res.BucketWidth.AsDuration()
	average := float64(load.Total) / (step.Minutes() * float64(len(res.Buckets)))
	peak := load.Peak.PeakMinuteRuns
	load.IsSpike = peak >= minSpike && float64(peak) >= spikeFactor*average
	load.PeakWords = fmt.Sprintf("The busiest minute is %s, with %s%s.", minuteWords(load.Peak.PeakMinute, zone), load.Qualifier, plural(peak, "run"))
	if load.IsSpike {
		load.PeakWords += fmt.Sprintf(" That is %s times the average.", formatCount(int64(float64(peak)/average)))
	}
	load.Charts = loadCharts(load, step, zone)
	return load
}

func minuteWords(t *timestamppb.Timestamp, zone *cron.Zone) string {
	return inZone(t.AsTime(), zone).Format("Mon 2 Jan at 15:04")
}

// loadCharts returns the runs per bucket, and each bucket's busiest minute, which shows the spikes that a wide bucket hides.
func loadCharts(load *loadView, step time.Duration, zone *cron.Zone) []chart {
	var recurring, oneShot, peaks []float64
	var notes []string
	for _, b := range load.Buckets {
		recurring, oneShot = append(recurring, float64(b.Recurring)), append(oneShot, float64(b.OneShot))
		peaks = append(peaks, float64(b.PeakMinuteRuns))
		note := ""
		if b.PeakMinute != nil {
			note = fmt.Sprintf("Busiest minute: %s with %s", inZone(b.PeakMinute.AsTime(), zone).Format("15:04"), plural(b.PeakMinuteRuns, "run"))
		}
		notes = append(notes, note)
	}
	start, interval := load.Buckets[0].StartTime.AsTime(), fmt.Sprintf("%.0f minutes", step.Minutes())
	if step == time.Hour {
		interval = "hour"
	}
	return []chart{{
		Title: "Runs due per " + interval, Summary: load.Qualifier + plural(load.Total, "run") + " in total",
		IsBars: true, IsTall: true, Start: start, Step: step, Zone: zone, Notes: notes,
		Series: []series{{Name: "Recurring", Tone: "accent", Values: recurring}, {Name: "One-shot and retries", Tone: "good", Values: oneShot}},
	}, {
		Title: "Busiest minute of each " + interval, Summary: "highest on " + minuteWords(load.Peak.PeakMinute, zone),
		IsBars: true, Start: start, Step: step, Zone: zone, Notes: notes,
		Series: []series{{Name: "Runs in that minute", Tone: "violet", Values: peaks}},
	}}
}
