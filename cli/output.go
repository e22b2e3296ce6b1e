package cli

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"iter"
	"maps"
	"slices"
	"strings"
	"text/tabwriter"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/urfave/cli/v2"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/cli/manifest"
	"github.com/carillon-scheduler/carillon/internal/userinput"
)

// printer prints responses as a table or as one JSON document, as selected by --output. It is not safe for concurrent use.
type printer struct {
	w    io.Writer
	json bool
}

func newPrinter(c *cli.Context, w io.Writer) (*printer, error) {
	switch format := c.String("output"); format {
	case "table":
		return &printer{w: w}, nil
	case "json":
		return &printer{w: jsonWriter{w}, json: true}, nil
	default:
		return nil, usage(c, "--output must be table or json, is %q", format)
	}
}

// message prints m as JSON, or else prints the table that rows returns.
func (p *printer) message(m proto.Message, rows func() [][]string) error {
	if !p.json {
		return p.table(rows())
	}
	body, err := marshal(m, "")
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(p.w, "%s\n", body)
	return err
}

// marshal encodes m as indented JSON in the REST format, without the random whitespace that protojson adds.
func marshal(m proto.Message, prefix string) ([]byte, error) {
	body, err := protojson.Marshal(m)
	if err != nil {
		return nil, fmt.Errorf("encode response: %w", err)
	}
	var b bytes.Buffer
	if err := json.Indent(&b, body, prefix, "  "); err != nil {
		return nil, fmt.Errorf("indent response: %w", err)
	}
	return b.Bytes(), nil
}

// table prints rows in columns, with every cell escaped.
func (p *printer) table(rows [][]string) error {
	t := tabwriter.NewWriter(p.w, 0, 0, 2, ' ', 0)
	for _, row := range rows {
		cells := make([]string, len(row))
		for i, cell := range row {
			cells[i] = escape(cell)
		}
		if _, err := fmt.Fprintln(t, strings.TrimRight(strings.Join(cells, "\t"), "\t")); err != nil {
			return err
		}
	}
	return t.Flush()
}

// tableBlock is how many rows share their column widths; it bounds what a long list keeps in memory.
const tableBlock = 1000

// list prints up to limit items, or all if limit is 0, as {"name":[...]} or as a table under header. It reports whether further
// items exist.
func list[T proto.Message](
	p *printer, name string, items iter.Seq2[T, error], limit int, header []string, row func(T) []string,
) (more bool, err error) {
	block := [][]string{header}
	n := 0
	for item, err := range items {
		if err != nil {
			return false, withProgress(err, "the list is incomplete after %d results", n)
		}
		if limit > 0 && n == limit {
			more = true
			break
		}
		n++
		if !p.json {
			if block = append(block, row(item)); len(block) > tableBlock {
				if err := p.table(block); err != nil {
					return false, err
				}
				block = block[:0]
			}
			continue
		}
		body, err := marshal(item, "    ")
		if err != nil {
			return false, err
		}
		if _, err := fmt.Fprintf(p.w, "%s\n    %s", opening(name, n), body); err != nil {
			return false, err
		}
	}
	if !p.json {
		return more, p.table(block)
	}
	if n == 0 {
		_, err = fmt.Fprintf(p.w, "{\n  %q: []\n}\n", name)
		return more, err
	}
	_, err = fmt.Fprint(p.w, "\n  ]\n}\n")
	return more, err
}

// opening returns the JSON text that precedes the nth item of a list, counting from 1.
func opening(name string, n int) string {
	if n == 1 {
		return fmt.Sprintf("{\n  %q: [", name)
	}
	return ","
}

// limitFlag returns the --limit flag of list commands.
func limitFlag() cli.Flag {
	return &cli.IntFlag{Name: "limit", Value: 100, Usage: "Print at most `N` results; 0 means all"}
}

// printTruncated prints a note on standard error if a list was truncated.
func (p *program) printTruncated(c *call, more bool) error {
	if !more {
		return nil
	}
	_, err := fmt.Fprintf(p.stderr, "There are more than %d results; raise --limit to see them.\n", c.Int("limit"))
	return err
}

// instant formats a timestamp for a table cell, or returns "-" for nil.

func instant(t *timestamppb.Timestamp) string {
	if t == nil {
		return "-"
	}
	return t.AsTime().Format("2006-01-02T15:04:05.999Z07:00")
}

// instantOf formats t, omitting the date if it is the same as that of other.
func instantOf(other, t *timestamppb.Timestamp) string {
	text, day := instant(t), instant(other)
	if len(text) > 11 && len(day) > 11 && text[:11] == day[:11] {
		return text[11:]
	}
	return text
}

// localColumn adds a LOCAL column with times in the job's time zone. It is shown only if some local time differs from UTC.
type localColumn struct{ shown bool }

func (l *localColumn) see(t *timestamppb.Timestamp, local string) {
	l.shown = l.shown || local != "" && local != instant(t)
}

func (l *localColumn) header(name string) []string {
	if !l.shown {
		return []string{name}
	}
	return []string{name, "LOCAL"}
}

func (l *localColumn) cells(t *timestamppb.Timestamp, local string) []string {
	if !l.shown {
		return []string{instant(t)}
	}
	return []string{instant(t), orDash(local)}
}

func length(d *durationpb.Duration) string {
	if d == nil {
		return "-"
	}
	return short(d.AsDuration())
}

// short formats a duration rounded to milliseconds, or to microseconds if it is less than a millisecond.
func short(d time.Duration) string {
	unit := time.Microsecond
	if d >= time.Millisecond {
		unit = time.Millisecond
	}
	return manifest.FormatDuration(d.Round(unit))
}

func orDash(s string) string {
	if s == "" {
		return "-"
	}
	return s
}

// firstLine returns the first line of s, truncated to fit a table cell.
func firstLine(s string) string {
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
	return orDash(line)
}

// data formats opaque bytes as text if they are printable, and otherwise as their length.
func data(b []byte) string {
	if isText(b) {
		return firstLine(strings.TrimRight(string(b), "\n"))
	}
	return fmt.Sprintf("%d bytes", len(b))
}

func isText(b []byte) bool {
	return utf8.Valid(b) && !bytes.ContainsFunc(b, func(r rune) bool { return !unicode.IsPrint(r) && !unicode.IsSpace(r) })
}

// enum returns the short name of an enum value, such as "dead" for EXECUTION_STATE_DEAD.
func enum(s interface{ String() string }, prefix string) string {
	return strings.ToLower(strings.ReplaceAll(strings.TrimPrefix(s.String(), prefix), "_", "-"))
}

// parseEnum reads a flag that names a value of an enum, whose names begin with prefix. It returns 0 if the flag is empty.
func parseEnum(c *cli.Context, flag, prefix string, values map[string]int32) (int32, error) {
	text := c.String(flag)
	if text == "" {
		return 0, nil
	}
	var known []string
	for _, name := range slices.SortedFunc(maps.Keys(values), func(a, b string) int { return cmp.Compare(values[a], values[b]) }) {
		if values[name] == 0 {
			continue
		}
		if userinput.NamesEnumValue(text, prefix, name) {
			return values[name], nil
		}
		known = append(known, strings.ToLower(strings.ReplaceAll(strings.TrimPrefix(name, prefix), "_", "-")))
	}
	return 0, usage(c, "--%s: unknown value %q; valid values are %s", flag, text, strings.Join(known, ", "))
}
