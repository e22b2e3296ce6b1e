package console

import (
	"fmt"
	"html/template"
	"reflect"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/cron"
	"github.com/carillon-scheduler/carillon/internal/api/attemptlog"
	"github.com/carillon-scheduler/carillon/internal/text/jobtitle"
	"github.com/carillon-scheduler/carillon/internal/text/statename"
)

const timeLayout = "2006-01-02 15:04:05"

var templateFuncs = template.FuncMap{
	"asset":    assetAddress,
	"badge":    badgeOf,
	"behind":   statename.Behind,
	"blocked":  statename.BlockedJobs,
	"bytes":    func(n any) string { return formatBytes(reflect.ValueOf(n).Convert(reflect.TypeFor[int64]()).Int()) },
	"count":    formatCount,
	"duration": func(d *durationpb.Duration) string { return formatDuration(d.AsDuration()) },
	"enum":     formatEnum,
	"jobName":  newJobName,
	"labels":   labelChips,
	"line":     jobtitle.Line,
	"plain":    attemptlog.Plain,
	"plural":   plural,
	"rough":    formatMeasured,
	"runName":  newRunName,
	"sentence": sentence,
	"share":    formatShare,
	"stateOf":  executionState,
	"truncate": truncate,
}

// executeHTML returns the output of a template, which has escaped its data.
func executeHTML(t *template.Template, data any) (template.HTML, error) {
	var out strings.Builder
	err := t.Execute(&out, data)
	return template.HTML(out.String()), err
}

// inZone returns t with the offset that zone has at that time.
func inZone(t time.Time, zone *cron.Zone) time.Time {
	_, offset := zone.Local(t)
	return t.In(time.FixedZone(zone.Name(), offset))
}

// formatTime writes t in the visitor's time zone, which the layout names.
func (r *request) formatTime(t time.Time) string { return inZone(t, r.zone).Format(timeLayout) }

// formatRelative writes the distance of t from now, such as "5 min ago" or "in 2 h 10 min".
func (r *request) formatRelative(t time.Time) string {
	switch d := t.Sub(r.now).Round(time.Second); {
	case d > 0:
		return "in " + formatRoughDuration(d)
	case d < 0:
		return formatRoughDuration(d.Abs()) + " ago"
	}
	return "now"
}

const day = 24 * time.Hour

var durationUnits = []struct {
	size time.Duration
	name string
}{{day, "d"}, {time.Hour, "h"}, {time.Minute, "min"}, {time.Second, "s"}, {time.Millisecond, "ms"}}

// formatDuration writes d to the millisecond, such as "1 h 30 min".
func formatDuration(d time.Duration) string {
	if d < 0 {
		return "-" + formatDuration(d.Abs())
	}
	var parts []string
	for _, unit := range durationUnits {
		if n := d / unit.size; n > 0 {
			parts, d = append(parts, fmt.Sprintf("%d %s", n, unit.name)), d%unit.size
		}
	}
	if parts == nil {
		return "0 s"
	}
	return strings.Join(parts, " ")
}

// formatRoughDuration writes a measured duration with two or three significant digits, such as "1.5 s" or "2 h 10 min".
func formatRoughDuration(d time.Duration) string {
	switch size := d.Abs(); {
	case size >= 10*day:
		d = d.Round(day)
	case size >= day, size >= 10*time.Hour:
		d = d.Round(time.Hour)
	case size >= 10*time.Minute:
		d = d.Round(time.Minute)
	case size >= 10*time.Second:
		d = d.Round(time.Second)
	case size >= time.Second:
		return strconv.FormatFloat(d.Round(100*time.Millisecond).Seconds(), 'f', -1, 64) + " s"
	}
	return formatDuration(d)
}

// formatMeasured is formatRoughDuration for a field of a response. It writes a dash for nil.
func formatMeasured(d *durationpb.Duration) string {
	if d == nil {
		return "–"
	}
	return formatRoughDuration(d.AsDuration())
}

// formatCount writes an integer of any type with commas between the thousands.
func formatCount(n any) string {
	digits := fmt.Sprintf("%d", n)
	for i := len(digits) - 3; i > 0 && digits[i-1] != '-'; i -= 3 {
		digits = digits[:i] + "," + digits[i:]
	}
	return digits
}

// plural writes a count with a noun that forms its plural with "s".
func plural(n any, noun string) string {
	count := formatCount(n)
	if count == "1" {
		return "1 " + noun
	}
	return count + " " + noun + "s"
}

func formatBytes(n int64) string {
	size, unit := float64(n), "bytes"
	for _, larger := range []string{"KiB", "MiB", "GiB", "TiB"} {
		if size >= 1024 {
			size, unit = size/1024, larger
		}
	}
	return strings.TrimSuffix(strconv.FormatFloat(size, 'f', 1, 64), ".0") + " " + unit
}

// formatEnum writes an enum value as lower-case words, such as "dead letters" for RELEASE_MODE_DEAD_LETTERS.
func formatEnum(e protoreflect.Enum) string { return wordSeparators.Replace(statename.Of(e)) }

// truncate shortens text to at most limit characters, and marks the cut with an ellipsis.
func truncate(limit int, text string) string {
	count, cut := 0, 0
	for i := range text {
		if count++; count == limit {
			cut = i
		} else if count > limit {
			return text[:cut] + "…"
		}
	}
	return text
}
