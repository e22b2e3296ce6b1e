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
var throughputWindows = []chartWindow{
	{"15m", "15 minutes", 15 * time.Minute}, {"1h", "1 hour", time.Hour}, {"6h", "6 hours", 6 * time.Hour}, {"24h", "24 hours", day},
}

// A chart has at most maxChartPoints, because finer steps show mostly noise. It has at least minChartPoints on a new server.
const (
	minChartPoints = 24
	maxChartPoints = 60
)

// throughput is the data of the part "throughput".
type throughput struct {
	Windows windowChoice
	Charts  []chart
	// Note says what is missing from the charts, if anything.
	Note    string
	Problem *problem
}

// throughputCharts returns the charts of recent activity. An empty tenant or queue selects all that the visitor may read.
func throughputCharts(r *request, tenant, queue string) throughput {
	t := throughput{Windows: chooseWindow(r, throughputWindows)}
	window := durationpb.New(t.Windows.Current.length)
	res, err := call(r, r.api.Activity.GetThroughput, &v1.GetThroughputRequest{Tenant: tenant, Queue: queue, Window: window})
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

// mergePoints joins neighbouring points into at most maxChartPoints, and returns their step. Each begins at a multiple of that step,
// so that a refresh does not change the shape of the past. Points before the first such time are left out.
func mergePoints(points []*v1.ThroughputPoint, step time.Duration) (merged []*v1.ThroughputPoint, mergedStep time.Duration) {
	mergedStep = step * time.Duration((len(points)+maxChartPoints-1)/maxChartPoints)
	longer := func(a, b *durationpb.Duration) *durationpb.Duration {
		if a == nil || b.AsDuration() > a.AsDuration() {
			return b
		}
		return a
	}
	for _, p := range points {
		if mergedStep == step || p.Time.AsTime().UnixMilli()%mergedStep.Milliseconds() == 0 {
			merged = append(merged, &v1.ThroughputPoint{Time: p.Time})
		}
		if len(merged) == 0 {
			continue
		}
		sum := merged[len(merged)-1]
		sum.Started += p.Started
		sum.Succeeded += p.Succeeded
		sum.Failed += p.Failed
		sum.DeadLettered += p.DeadLettered
		// Percentiles cannot be added. The maximum keeps a spike visible.
		sum.LatenessP50, sum.LatenessP99 = longer(sum.LatenessP50, p.LatenessP50), longer(sum.LatenessP99, p.LatenessP99)
		sum.Backlog = p.Backlog
	}
	return merged, mergedStep
}

// chartsOf returns the charts for a response that has at least two points.
func chartsOf(r *request, res *v1.GetThroughputResponse) []chart {
	points, step := mergePoints(res.Points, res.Step.AsDuration())
	latest := points[len(points)-1]
	if n := len(res.Points); r.now.Sub(res.Points[n-1].Time.AsTime()) < 10*time.Second { // its backlog may not have been sampled yet
		latest.Backlog = res.Points[n-2].Backlog
	}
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
	rate := func(name, tone string, count func(*v1.ThroughputPoint) uint64) series {
		s := line(name, tone, func(p *v1.ThroughputPoint) float64 { return float64(count(p)) / step.Minutes() })
		s.Values[len(s.Values)-1] = math.NaN() // the last interval has not ended, so its count would look like a drop
		return s
	}

	var succeeded, failed, dead uint64
	lateness := "No runs started"
	for _, p := range res.Points {
		succeeded, failed, dead = succeeded+p.Succeeded, failed+p.Failed, dead+p.DeadLettered
	}
	for _, p := range points {
		if p.LatenessP99 != nil {
			lateness = "Latest 99th percentile: " + formatRoughDuration(p.LatenessP99.AsDuration())
		}
	}
	charts := []chart{
		{Title: "Throughput", Summary: formatCount(succeeded) + " succeeded", Series: []series{
			rate("Started per minute", "accent", (*v1.ThroughputPoint).GetStarted),
			rate("Succeeded per minute", "good", (*v1.ThroughputPoint).GetSucceeded),
		}},
		{Title: "Failures", Summary: plural(failed, "failed attempt") + ", " + plural(dead, "dead letter"), Series: []series{
			rate("Failed attempts per minute", "warn", (*v1.ThroughputPoint).GetFailed),
			rate("Dead letters per minute", "bad", (*v1.ThroughputPoint).GetDeadLettered),
		}},
		{Title: "Lateness", Summary: lateness, Format: formatSeconds, Series: []series{
			line("99th percentile", "violet", func(p *v1.ThroughputPoint) float64 { return secondsOrNaN(p.LatenessP99) }),
			line("Median", "good", func(p *v1.ThroughputPoint) float64 { return secondsOrNaN(p.LatenessP50) }),
		}},
		{Title: "Backlog", Summary: formatCount(latest.Backlog) + " ready to start", Series: []series{
			line("Ready executions", "accent", func(p *v1.ThroughputPoint) float64 { return float64(p.Backlog) }),
		}},
	}
	for i := range charts {
		charts[i].Start, charts[i].Step, charts[i].Zone = points[0].Time.AsTime(), step, r.zone
	}
	return charts
}

// secondsOrNaN returns a duration as a value of a series.
func secondsOrNaN(d *durationpb.Duration) float64 {
	if d == nil {
		return math.NaN()
	}
	return d.AsDuration().Seconds()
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
