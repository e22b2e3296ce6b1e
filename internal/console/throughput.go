package console

import (
	"fmt"
	"math"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// throughputWindows are the choices of the parameter "window". The first is the default.
var throughputWindows = []throughputWindow{
	{"15m", "15 minutes", 15 * time.Minute}, {"1h", "1 hour", time.Hour}, {"6h", "6 hours", 6 * time.Hour}, {"24h", "24 hours", day},
}

const minChartPoints = 24

type throughputWindow struct {
	Value, Label string
	length       time.Duration
}

// throughput is the data of the part "throughput".
type throughput struct {
	Windows []throughputWindow
	Window  string
	Charts  []chart
	// Note says what is missing from the charts, if anything.
	Note    string
	Problem *problem
}

// throughputCharts returns the charts of recent activity. An empty tenant or queue selects all that the visitor may read.
func throughputCharts(r *request, tenant, queue string) throughput {
	window := throughputWindows[0]
	for _, w := range throughputWindows {
		if w.Value == r.value("window") {
			window = w
		}
	}
	t := throughput{Windows: throughputWindows, Window: window.Value}
	res, err := call(r, r.api.Activity.GetThroughput, &v1.GetThroughputRequest{Tenant: tenant, Queue: queue, Window: durationpb.New(window.length)})
	if t.Problem = problemOf(err); err != nil || len(res.Points) < 2 {
		return t
	}
	t.Charts = chartsOf(r, res)
	switch {
	case len(res.UnreachableNodes) > 0:
		t.Note = "The charts lack the activity of " + strings.Join(res.UnreachableNodes, ", ") + ", which did not respond."
	case res.Incomplete:
		t.Note = "The charts may lack some activity, because a node did not respond or has too many active queues."
	case res.KnownFrom != nil:
		t.Note = "A node started " + r.formatRelative(res.KnownFrom.AsTime()) + ", and has no record of its activity before that."
	}
	return t
}

func chartsOf(r *request, res *v1.GetThroughputResponse) []chart {
	// The last interval has not ended, so its counts would look like a drop. It is only part of the totals.
	step, points := res.Step.AsDuration(), res.Points[:len(res.Points)-1]
	isUnknown := func(p *v1.ThroughputPoint) bool {
		return p.Started+p.Succeeded+p.Failed+p.Backlog == 0 && res.KnownFrom != nil && p.Time.AsTime().Before(res.KnownFrom.AsTime())
	}
	for len(points) > minChartPoints && isUnknown(points[0]) { // so that the first minutes of a new server fill the chart
		points = points[1:]
	}
	line := func(name, tone string, value func(*v1.ThroughputPoint) float64) series {
		s := series{Name: name, Tone: tone}
		for _, p := range points {
			if isUnknown(p) {
				s.Values = append(s.Values, math.NaN())
			} else {
				s.Values = append(s.Values, value(p))
			}
		}
		return s
	}
	perMinute := func(count uint64) float64 { return float64(count) / step.Minutes() }
	seconds := func(d *durationpb.Duration) float64 {
		if d == nil {
			return math.NaN()
		}
		return d.AsDuration().Seconds()
	}

	var succeeded, failed, dead uint64
	lateness := "No runs started"
	for _, p := range res.Points {
		succeeded, failed, dead = succeeded+p.Succeeded, failed+p.Failed, dead+p.DeadLettered
		if p.LatenessP99 != nil {
			lateness = "Latest 99th percentile: " + formatRoughDuration(p.LatenessP99.AsDuration())
		}
	}
	latest := res.Points[len(res.Points)-1]
	if r.now.Sub(latest.Time.AsTime()) < 10*time.Second { // its backlog may not have been sampled yet
		latest = points[len(points)-1]
	}
	charts := []chart{
		{Title: "Throughput", Summary: formatCount(succeeded) + " succeeded", Series: []series{
			line("Started per minute", "accent", func(p *v1.ThroughputPoint) float64 { return perMinute(p.Started) }),
			line("Succeeded per minute", "good", func(p *v1.ThroughputPoint) float64 { return perMinute(p.Succeeded) }),
		}},
		{Title: "Failures", Summary: plural(failed, "failed attempt") + ", " + plural(dead, "dead letter"), Series: []series{
			line("Failed attempts per minute", "warn", func(p *v1.ThroughputPoint) float64 { return perMinute(p.Failed) }),
			line("Dead letters per minute", "bad", func(p *v1.ThroughputPoint) float64 { return perMinute(p.DeadLettered) }),
		}},
		{Title: "Lateness", Summary: lateness, Format: formatSeconds, Series: []series{
			line("99th percentile", "violet", func(p *v1.ThroughputPoint) float64 { return seconds(p.LatenessP99) }),
			line("Median", "good", func(p *v1.ThroughputPoint) float64 { return seconds(p.LatenessP50) }),
		}},
		{Title: "Backlog", Summary: formatCount(latest.Backlog) + " waiting to start", Series: []series{
			line("Ready executions", "accent", func(p *v1.ThroughputPoint) float64 { return float64(p.Backlog) }),
		}},
	}
	for i := range charts {
		charts[i].Start, charts[i].Step, charts[i].Zone = points[0].Time.AsTime(), step, r.zone
	}
	return charts
}

// formatSeconds writes a duration in one unit, to fit beside an axis.
func formatSeconds(seconds float64) string {
	switch {
	case seconds > 0 && seconds < 1:
		return fmt.Sprintf("%s ms", formatNumber(1000*seconds))
	case seconds < 1000:
		return formatNumber(seconds) + " s"
	case seconds < 3*3600:
		return formatNumber(math.Round(seconds/60)) + " min"
	}
	return formatNumber(math.Round(seconds/360)/10) + " h"
}
