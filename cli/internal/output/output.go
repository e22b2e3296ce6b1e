// Package output prints the results and notices of the command groups. Nothing in it is safe for concurrent use unless it says so.
//
// Stored text, file names and server messages can contain anything, so they reach a terminal only through this package: tables escape
// every cell, Linef every other line, and JSONWriter what JSON allows unescaped.
package output

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"iter"
	"slices"
	"strings"
	"text/tabwriter"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
)

// Printer prints responses as a table or as one JSON document, as selected by --output. It is not safe for concurrent use.
type Printer struct {
	// Out is standard output. For JSON, it escapes what a terminal would act on.
	Out  io.Writer
	JSON bool
	// IsTerminal means that a person reads Out, and not a script.
	IsTerminal bool
	Notices
}

// Message prints m as JSON, or else the tables.
func (p *Printer) Message(m proto.Message, tables ...[][]string) error {
	if !p.JSON {
		return p.tables(tables...)
	}
	body, err := marshal(m, "")
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(p.Out, "%s\n", body)
	return err
}

// Change is Message for a change of settings. It also lists on standard error the shards that have not applied it yet.
func (p *Printer) Change(m proto.Message, rows [][]string, pending []uint32) error {
	if err := p.Message(m, rows); err != nil {
		return err
	}
	return p.NotePending(pending)
}

// Report prints a value that is not an API message as JSON, or else the tables.
func (p *Printer) Report(value any, tables ...[][]string) error {
	if !p.JSON {
		return p.tables(tables...)
	}
	e := json.NewEncoder(p.Out)
	e.SetIndent("", "  ")
	return e.Encode(value)
}

// tables prints tables with an empty line between them, which also ends their columns.
func (p *Printer) tables(tables ...[][]string) error {
	rows := tables[0]
	for _, next := range tables[1:] {
		rows = slices.Concat(rows, [][]string{nil}, next)
	}
	return p.Table(rows)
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

// Table prints rows in columns, with every cell escaped.
func (p *Printer) Table(rows [][]string) error {
	t := tabwriter.NewWriter(p.Out, 0, 0, 2, ' ', 0)
	for _, row := range rows {
		cells := make([]string, len(row))
		for i, cell := range row {
			cells[i] = Escape(cell)
		}
		if _, err := fmt.Fprintln(t, strings.TrimRight(strings.Join(cells, "\t"), "\t")); err != nil {
			return err
		}
	}
	return t.Flush()
}

// tableBlock is how many rows share their column widths; it bounds what a long list keeps in memory.
const tableBlock = 1000

// List prints up to limit items, or all if limit is 0, as {"name":[...]} or as a table under header. It reports whether further
// items exist.
func List[T proto.Message](
	p *Printer, name string, items iter.Seq2[T, error], limit int, header []string, row func(T) []string,
) (more bool, err error) {
	return ListNamed(p, name, items, limit, header, Names[T]{}, row)
}

// ListNamed is List with a column of names.
func ListNamed[T proto.Message](
	p *Printer, name string, items iter.Seq2[T, error], limit int, header []string, names Names[T], row func(T) []string,
) (more bool, err error) {
	table := namedTable[T]{Names: names, rows: [][]string{header}, names: []string{names.Heading}}
	document, n := JSONList{Out: p.Out, Name: name}, 0
	for item, err := range items {
		if err != nil {
			return false, exit.WithProgress(err, "the list is incomplete after %d results", n)
		}
		if more = limit > 0 && n == limit; more {
			break
		}
		n++
		if p.JSON {
			err = document.Add(item)
		} else if table.add(item, row(item)); len(table.rows) > tableBlock {
			err = table.flush(p)
		}
		if err != nil {
			return false, err
		}
	}
	if p.JSON {
		return more, document.End("")
	}
	return more, table.flush(p)
}

// JSONList prints {"Name": [...]} one item at a time. It prints nothing before the first item or the end.
type JSONList struct {
	Out   io.Writer
	Name  string
	begun bool
}

// Add prints an item.
func (l *JSONList) Add(item proto.Message) error {
	body, err := marshal(item, "    ")
	if err == nil {
		_, err = fmt.Fprintf(l.Out, "%s\n    %s", l.openingOr(","), body)
	}
	return err
}

// End ends the list and the document. trailer is the JSON text between the two.
func (l *JSONList) End(trailer string) error {
	_, err := fmt.Fprintf(l.Out, "%s]%s\n}\n", l.openingOr("\n  "), trailer)
	return err
}

// EndWith ends the list, and ends the document with the fields of m, which must have some.
func (l *JSONList) EndWith(m proto.Message) error {
	body, err := marshal(m, "")
	if err != nil {
		return err
	}
	return l.End("," + strings.TrimSuffix(strings.TrimPrefix(string(body), "{"), "\n}"))
}

func (l *JSONList) openingOr(separator string) string {
	if l.begun {
		return separator
	}
	l.begun = true
	return fmt.Sprintf("{\n  %q: [", l.Name)
}

// Items returns the items of a response without pages in the form that List takes.
func Items[T any](items []T) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		for _, item := range items {
			if !yield(item, nil) {
				return
			}
		}
	}
}

// JSONLine encodes m as one line of JSON, with its line break and without the random whitespace that protojson adds.
func JSONLine(m proto.Message) ([]byte, error) {
	var line bytes.Buffer
	body, err := protojson.Marshal(m)
	if err == nil {
		err = json.Compact(&line, body)
	}
	return append(line.Bytes(), '\n'), err
}
