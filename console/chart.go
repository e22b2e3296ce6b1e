package console

import (
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/cron"
)

// chart is a time series chart. The part "chart" draws it as inline SVG.
type chart struct {
	Title string
	// Summary says in words what the chart shows. It is displayed beside the title, and replaces the picture for screen readers.
	Summary string
	// IsBars selects stacked bars instead of lines. IsTall suits a chart that has a row to itself.
	IsBars, IsTall bool
	// Start is when the first value's interval begins, and Step is the length of each.
	Start time.Time
	Step  time.Duration
	Zone  *cron.Zone
	// Series all have the same number of values.
	Series []series
	// Format writes a value. The default is formatNumber.
	Format func(float64) string
	// Notes, if not nil, has a further line for the tooltip of each interval.
	Notes []string
	// Incomplete, if not nil, marks the intervals whose values may be too low. They are shaded.
	Incomplete []bool
}

type series struct {
	Name string
	// Tone is the color: "accent", "good", "warn", "bad", "violet" or "neutral".
	Tone string
	// Values has NaN where there is no measurement.
	Values []float64
}

// drawing is the geometry of a chart. Shapes are in a box that is 100 units high and one unit wide for each interval, and is
// stretched to the chart's size. Labels are placed by percentages instead, so that their text is not stretched.
type drawing struct {
	Width            int
	Shapes           []shape
	XLabels, YLabels []axisLabel
	// Tooltips has the text for each interval.
	Tooltips []string
}

// shape is the path data of one series. Line is empty for bars. Dots marks the measurements that have no neighbor to draw a line to.
type shape struct{ Tone, Line, Area, Dots string }

type axisLabel struct{ Position, Text string }

// Draw lays the chart out.
func (c chart) Draw() drawing {
	if len(c.Series) == 0 || len(c.Series[0].Values) == 0 || c.Step <= 0 {
		return drawing{Width: 1}
	}
	if c.Format == nil {
		c.Format = formatNumber
	}
	d := drawing{Width: len(c.Series[0].Values)}
	top := axisTop(c.highest())
	for _, share := range []float64{0, 0.5, 1} {
		d.YLabels = append(d.YLabels, axisLabel{percent(1 - share), c.Format(top * share)})
	}
	d.XLabels = c.timeLabels(d.Width)
	stacked := make([]float64, d.Width)
	for _, s := range c.Series {
		if c.IsBars {
			d.Shapes = append(d.Shapes, barShape(s, stacked, top))
		} else {
			d.Shapes = append(d.Shapes, lineShape(s, top))
		}
	}
	for i := range d.Width {
		d.Tooltips = append(d.Tooltips, c.tooltip(i))
	}
	return d
}

// highest returns the largest value, or for bars the highest stack.
func (c chart) highest() (highest float64) {
	for i := range c.Series[0].Values {
		stack := 0.0
		for _, s := range c.Series {
			if value := s.Values[i]; !math.IsNaN(value) {
				stack += value
				highest = max(highest, value)
			}
		}
		if c.IsBars {
			highest = max(highest, stack)
		}
	}
	return highest
}

// axisTop returns a round number that is at least highest, and whose half is round too.
func axisTop(highest float64) float64 {
	if highest <= 0 {
		return 2
	}
	magnitude := math.Pow(10, math.Floor(math.Log10(highest)))
	for _, factor := range []float64{1, 2, 3, 4, 6, 8} {
		if highest <= factor*magnitude {
			return factor * magnitude
		}
	}
	return 10 * magnitude
}

func lineShape(s series, top float64) shape {
	var line, area, dots strings.Builder
	for from := 0; from < len(s.Values); from++ {
		var points []string
		to := from
		for ; to < len(s.Values) && !math.IsNaN(s.Values[to]); to++ {
			points = append(points, fmt.Sprintf("%d.5 %.1f", to, 100-100*s.Values[to]/top))
		}
		if points != nil {
			fmt.Fprintf(&line, "M%sL%s", points[0], strings.Join(points, " "))
			fmt.Fprintf(&area, "M%d.5 100L%sV100Z", from, strings.Join(points, " "))
		}
		if len(points) == 1 {
			fmt.Fprintf(&dots, "M%sh0", points[0])
		}
		from = to
	}
	return shape{Tone: s.Tone, Line: line.String(), Area: area.String(), Dots: dots.String()}
}

// barShape draws a series on top of stacked, which holds the heights of the bars so far, and adds it to them.
func barShape(s series, stacked []float64, top float64) shape {
	const minHeight = 0.8 // so that a small value remains visible beside a spike
	var area strings.Builder
	for i, value := range s.Values {
		if value > 0 {
			height := max(100*value/top, minHeight)
			fmt.Fprintf(&area, "M%d.1 %.1fh.8v-%.1fh-.8Z", i, 100-stacked[i], height)
			stacked[i] += height
		}
	}
	return shape{Tone: s.Tone, Area: area.String()}
}

var labelIntervals = []time.Duration{
	time.Minute, 2 * time.Minute, 5 * time.Minute, 10 * time.Minute, 15 * time.Minute, 30 * time.Minute,
	time.Hour, 2 * time.Hour, 3 * time.Hour, 6 * time.Hour, 12 * time.Hour, day,
}

// timeLabels returns a few labels at round times on the visitor's clock.
func (c chart) timeLabels(width int) (labels []axisLabel) {
	const maxLabels = 7
	span := c.Step * time.Duration(width)
	interval := day
	for _, candidate := range labelIntervals {
		if span <= (maxLabels-1)*candidate {
			interval = candidate
			break
		}
	}
	// Offsets are multiples of 15 minutes, so this visits every round time, also across a change of the offset.
	step := 15 * time.Minute
	if interval < step {
		step = time.Minute
	}
	for at := c.Start.Truncate(step); at.Before(c.Start.Add(span)); at = at.Add(step) {
		local := inZone(at, c.Zone)
		sinceMidnight := time.Duration(local.Hour())*time.Hour + time.Duration(local.Minute())*time.Minute
		share := float64(at.Sub(c.Start)) / float64(span)
		if sinceMidnight%interval != 0 || share < 0 || share > 0.97 {
			continue
		}
		layout := "15:04"
		if sinceMidnight == 0 && interval >= time.Hour {
			layout = "Mon 2"
		}
		labels = append(labels, axisLabel{percent(share), local.Format(layout)})
	}
	every := (len(labels) + maxLabels - 1) / maxLabels
	kept := labels[:0]
	for i := 0; i < len(labels); i += every {
		kept = append(kept, labels[i])
	}
	return kept
}

func (c chart) tooltip(i int) string {
	layout := "Mon 2 Jan 15:04"
	if c.Step < time.Minute {
		layout = time.TimeOnly
	}
	lines := []string{inZone(c.Start.Add(time.Duration(i)*c.Step), c.Zone).Format(layout)}
	for _, s := range c.Series {
		if !math.IsNaN(s.Values[i]) {
			lines = append(lines, s.Name+": "+c.Format(s.Values[i]))
		}
	}
	if c.Notes != nil && c.Notes[i] != "" {
		lines = append(lines, c.Notes[i])
	}
	if c.IsIncomplete(i) {
		lines = append(lines, "Runs may be missing")
	}
	return strings.Join(lines, "\n")
}

// IsIncomplete reports whether an interval is shaded.
func (c chart) IsIncomplete(i int) bool { return c.Incomplete != nil && c.Incomplete[i] }

func percent(share float64) string { return strconv.FormatFloat(100*share, 'f', 2, 64) + "%" }

// formatNumber writes a measurement with at most three significant digits, such as "0.25" or "12.5k".
func formatNumber(value float64) string {
	suffix := ""
	for _, larger := range []string{"k", "M", "G"} {
		if value >= 999.5 {
			value, suffix = value/1000, larger
		}
	}
	rounded, _ := strconv.ParseFloat(strconv.FormatFloat(value, 'g', 3, 64), 64) // it was just formatted
	return strconv.FormatFloat(rounded, 'f', -1, 64) + suffix
}
