package convert

import (
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"unicode"
)

// maxTitleRows is how many rows may come before the header, not counting blank lines.
const maxTitleRows = 50

// column is what a column of a table means. Its value is the name that messages use.
type column string

const (
	columnID          column = "id"
	columnName        column = "name"
	columnTenant      column = "tenant"
	columnQueue       column = "queue"
	columnCron        column = "cron"
	columnEvery       column = "every"
	columnAt          column = "at"
	columnTime        column = "time"
	columnZone        column = "zone"
	columnStart       column = "start"
	columnEnd         column = "end"
	columnPayload     column = "payload"
	columnPayloadJSON column = "payload json"
	columnCommand     column = "command"
	columnPriority    column = "priority"
	columnAttempts    column = "max attempts"
	columnRetries     column = "retries"
	columnTimeout     column = "timeout"
	columnOverlap     column = "overlap"
	columnLabels      column = "labels"
	columnEnabled     column = "enabled"
	columnSuspended   column = "suspended"
)

// columnNames lists the headings of each column, in lower case and with letters only.
var columnNames = map[column][]string{
	columnID:          {"id", "jobid", "taskid"},
	columnName:        {"name", "job", "jobname", "task", "taskname"},
	columnTenant:      {"tenant"},
	columnQueue:       {"queue", "queuename"},
	columnCron:        {"cron", "cronexpression", "cronexpr", "cronschedule", "cronline", "crontab", "schedule", "scheduleexpression", "expression"},
	columnEvery:       {"every", "interval"},
	columnAt:          {"at", "runat", "when", "date", "datetime", "rundate", "due", "duedate"},
	columnTime:        {"time"},
	columnZone:        {"zone", "timezone", "tz"},
	columnStart:       {"start", "startdate", "starttime"},
	columnEnd:         {"end", "enddate", "endtime", "until"},
	columnPayload:     {"payload", "payloadtext", "body"},
	columnPayloadJSON: {"payloadjson", "json"},
	columnCommand:     {"command", "cmd"},
	columnPriority:    {"priority"},
	columnAttempts:    {"maxattempts", "attempts"},
	columnRetries:     {"retries", "maxretries"},
	columnTimeout:     {"timeout", "attempttimeout"},
	columnOverlap:     {"overlap", "concurrencypolicy"},
	columnLabels:      {"labels", "label"},
	columnEnabled:     {"enabled", "active", "isenabled", "isactive", "status", "state"},
	columnSuspended:   {"suspended", "suspend", "paused", "disabled"},
}

var columnByName = func() map[string]column {
	byName := map[string]column{}
	for c, names := range columnNames {
		for _, name := range names {
			byName[name] = c
		}
	}
	return byName
}()

// columnOf returns the column that a heading names, or "".
func columnOf(heading string) column {
	return columnByName[strings.Map(func(r rune) rune {
		if !unicode.IsLetter(r) && !unicode.IsDigit(r) {
			return -1
		}
		return unicode.ToLower(r)
	}, heading)]
}

func isScheduleColumn(c column) bool {
	return c == columnCron || c == columnEvery || c == columnAt || c == columnTime
}

// header is the row that names a table's columns.
type header struct {
	separator rune
	line      int
	headings  []string
	// columns has "" for a heading that is not known.
	columns    []column
	known      int
	hasEnabled bool
	// tooWide reports a row with too many cells. It may be set even if no header was found, since that row may be the header.
	tooWide error
}

// separatorLine matches the first line that Excel reads as the name of the separator, such as sep=;.
var separatorLine = regexp.MustCompile(`^"?(?i:sep)=([,;|\t])"?[,;\t ]*\n`)

func newCSVReader(text string, separator rune) *csv.Reader {
	// Keep the line, so that line numbers stay right.
	r := csv.NewReader(strings.NewReader(separatorLine.ReplaceAllString(text, "\n")))
	r.Comma, r.FieldsPerRecord, r.TrimLeadingSpace = separator, -1, separator != '\t'
	return r
}

// findHeader finds the separator and the row with the most known headings, of which one must be for a schedule.
func findHeader(text string) (best header, found bool) {
	separators := ",;\t|"
	if m := separatorLine.FindStringSubmatch(text); m != nil {
		separators = m[1]
	}
	for _, separator := range separators {
		narrow, wide := cutAtWideRow(text, separator)
		if best.known == 0 && wide != nil {
			best.tooWide = wide
		}
		r := newCSVReader(narrow, separator)
		for range maxTitleRows + 1 {
			cells, err := r.Read()
			if err != nil || len(cells) < 2 {
				continue
			}
			h := header{separator: separator, headings: cells, tooWide: wide}
			h.line, _ = r.FieldPos(0)
			for _, cell := range cells {
				c := columnOf(cell)
				if h.columns = append(h.columns, c); c != "" {
					h.known++
				}
			}
			if h.known > max(best.known, 1) && slices.ContainsFunc(h.columns, isScheduleColumn) {
				best = h
			}
		}
	}
	best.hasEnabled = slices.Contains(best.columns, columnEnabled)
	return best, best.known > 0
}

// row holds the cells of a row that are not empty.
type row map[column]string

func (c *conversion) readCSV(text string) error {
	h, ok := findHeader(text)
	if h.tooWide != nil {
		return h.tooWide
	}
	if !ok {
		return fmt.Errorf("the table has no header in its first %d rows; add one that names a schedule column (cron, every or at) and "+
			"others, such as id,queue,cron,zone,payload", maxTitleRows+1)
	}
	if err := c.checkHeader(h); err != nil {
		return err
	}
	for r := newCSVReader(text, h.separator); c.overLimit() == nil; {
		cells, err := r.Read()
		var broken *csv.ParseError
		switch {
		case errors.Is(err, io.EOF):
			return nil
		case errors.As(err, &broken) && broken.StartLine < h.line:
			c.note(broken.StartLine, "this row comes before the header and is ignored")
		case broken != nil:
			c.add(broken.StartLine, nil, fmt.Errorf(`a quote is misplaced in the row that ends in line %d; put a cell with quotes in quotes, `+
				`and write "" for each quote inside it`, broken.Line))
		case err != nil:
			return fmt.Errorf("read the table: %w", err)
		default:
			line, _ := r.FieldPos(0)
			c.readRow(line, h, cells)
		}
	}
	return nil
}

// checkHeader rejects two columns with the same meaning, and notes those that have none.
func (c *conversion) checkHeader(h header) error {
	seen := map[column]string{}
	for i, heading := range h.headings {
		first, twice := seen[h.columns[i]]
		switch {
		case h.columns[i] != "" && twice:
			return fmt.Errorf("line %d: the columns %.64q and %.64q both mean %s; rename or remove one", h.line, first, heading, h.columns[i])
		case h.columns[i] != "":
			seen[h.columns[i]] = heading
		case strings.TrimSpace(heading) != "":
			c.note(h.line, "the column %.64q is not carried over", heading)
		}
	}
	return nil
}

func (c *conversion) readRow(line int, h header, cells []string) {
	switch all := strings.TrimSpace(strings.Join(cells, "")); {
	case all == "" || slices.Equal(cells, h.headings):
		return
	case line < h.line:
		c.note(line, "this row comes before the header and is ignored")
		return
	case all[0] == '#' && !slices.ContainsFunc(cells[1:], func(cell string) bool { return strings.TrimSpace(cell) != "" }):
		c.note(line, "this comment is ignored")
		return
	case all[0] == '#':
		c.add(line, nil, errors.New("the row begins with # and may be commented out; remove the # to convert it"))
		return
	}
	r := row{}
	for i, untrimmed := range cells {
		switch cell := strings.TrimSpace(untrimmed); {
		case cell == "":
		case i >= len(h.columns):
			c.add(line, nil, fmt.Errorf("the row has more cells than the header; put a cell that contains %q in quotes", h.separator))
			return
		case h.columns[i] == columnPayload && cell != untrimmed:
			c.note(line, "the white space around the payload is removed")
			r[columnPayload] = cell
		case h.columns[i] != "":
			r[h.columns[i]] = cell
		case strings.TrimSpace(h.headings[i]) == "":
			c.noteOnce(line, "column %d has no heading and is not carried over", i+1)
		}
	}
	notes := len(c.result.Notes)
	if r[columnEnabled] == "" && h.hasEnabled {
		c.note(line, "the row does not say whether it is enabled, so the job is active")
	}
	job, err := c.jobOfRow(line, r)
	if err != nil {
		c.dropNotes(notes)
	}
	c.add(line, job, err)
}
