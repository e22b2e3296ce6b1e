// Package cell formats values for the cells of tables, which package output escapes and prints. The command groups call it. It keeps
// no state.
package cell

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/cli/internal/manifest"
	"github.com/carillon-scheduler/carillon/internal/text/statename"
)

// Time formats a timestamp for a table cell, or returns "-" for nil.
func Time(t *timestamppb.Timestamp) string {
	if t == nil {
		return "-"
	}
	return t.AsTime().Format("2006-01-02T15:04:05.999Z07:00")
}

// TimeOnDay formats t, omitting the date if it is the same as that of other.
func TimeOnDay(other, t *timestamppb.Timestamp) string {
	text, day := Time(t), Time(other)
	if len(text) > 11 && len(day) > 11 && text[:11] == day[:11] {
		return text[11:]
	}
	return text
}

// LocalColumn adds a LOCAL column with times in the job's time zone. It is shown only if some local time differs from UTC.
type LocalColumn struct{ shown bool }

// See considers one row's time. Call it for every row before Header and Cells.
func (l *LocalColumn) See(t *timestamppb.Timestamp, local string) {
	l.shown = l.shown || local != "" && local != Time(t)
}

// Header returns the headings of the time column and, if it is shown, the local one.
func (l *LocalColumn) Header(name string) []string {
	if !l.shown {
		return []string{name}
	}
	return []string{name, "LOCAL"}
}

// Cells returns a row's cells under those headings.
func (l *LocalColumn) Cells(t *timestamppb.Timestamp, local string) []string {
	if !l.shown {
		return []string{Time(t)}
	}
	return []string{Time(t), OrDash(local)}
}

// Duration is Rounded for a duration of the API. It returns "-" for nil.
func Duration(d *durationpb.Duration) string {
	if d == nil {
		return "-"
	}
	return Rounded(d.AsDuration())
}

// Between formats the time from start to end, or returns "-" if either is nil.
func Between(start, end *timestamppb.Timestamp) string {
	if start == nil || end == nil {
		return "-"
	}
	return Rounded(max(0, end.AsTime().Sub(start.AsTime())))
}

// Rounded formats a duration rounded to milliseconds, or to microseconds if it is less than a millisecond.
func Rounded(d time.Duration) string {
	unit := time.Microsecond
	if d >= time.Millisecond {
		unit = time.Millisecond
	}
	return manifest.FormatDuration(d.Round(unit))
}

// OrDash returns s, or "-" if s is empty.
func OrDash(s string) string { return cmp.Or(s, "-") }

// FirstLine returns the first line of s, truncated to fit a table cell.
func FirstLine(s string) string {
	const most = 60
	line, _, cut := strings.Cut(s, "\n")
	if cut {
		line = strings.TrimSuffix(line, "\r")
	}
	if runes := []rune(line); len(runes) > most {
		line, cut = string(runes[:most]), true
	}
	if cut {
		line += "…"
	}
	return OrDash(line)
}

// Data formats opaque bytes as text if they are printable, and otherwise as their length.
func Data(b []byte) string {
	if IsText(b) {
		return FirstLine(strings.TrimRight(string(b), "\n"))
	}
	return fmt.Sprintf("%d bytes", len(b))
}

// IsText reports whether b is printable UTF-8.
func IsText(b []byte) bool {
	return utf8.Valid(b) && !bytes.ContainsFunc(b, func(r rune) bool { return !unicode.IsPrint(r) && !unicode.IsSpace(r) })
}

// PresentRows removes the rows of a name and a value whose value is absent.
func PresentRows(rows [][]string) [][]string {
	return slices.DeleteFunc(rows, func(row []string) bool { return row[1] == "" || row[1] == "-" })
}

// SkipReason formats the reason why occurrences were skipped, using the same words as the table of occurrences.
func SkipReason(why string) string { return strings.ReplaceAll(why, "_", " ") }

// Count formats a count, with a plus sign if it is only a lower bound.
func Count(n uint64, isMore bool) string {
	if isMore {
		return fmt.Sprintf("%d+", n)
	}
	return fmt.Sprint(n)
}

// Size formats a byte count in the largest binary unit that it reaches.
func Size(n uint64) string {
	for i, unit := range []string{"TiB", "GiB", "MiB", "KiB"} {
		if bytes := uint64(1) << (40 - 10*i); n >= bytes {
			return strings.TrimSuffix(fmt.Sprintf("%.1f", float64(n)/float64(bytes)), ".0") + unit
		}
	}
	return fmt.Sprint(n, "B")
}

// Hidden stands for a value that the server left out because the caller may not read it.
const Hidden = "(hidden)"

// HiddenRow returns the row that replaces the protected fields of a redacted job or execution.
func HiddenRow(fields, reason string) []string {
	return []string{"hidden", fields + " (" + reason + ")"}
}

// Error formats error text for a table. In a redacted item, it is unknown whether there is any.
func Error(text string, redacted bool) string {
	if redacted {
		return Hidden
	}
	return FirstLine(text)
}

// EnumOrDash formats a value of an API enum, or returns "-" if it is unspecified.
func EnumOrDash(e protoreflect.Enum) string {
	if e.Number() == 0 {
		return "-"
	}
	return statename.Of(e)
}

// Pairs formats labels or headers as sorted key=value pairs.
func Pairs(m map[string]string) string {
	var pairs []string
	for _, k := range slices.Sorted(maps.Keys(m)) {
		pairs = append(pairs, k+"="+FirstLine(m[k]))
	}
	return strings.Join(pairs, " ")
}
