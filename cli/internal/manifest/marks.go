package manifest

import (
	"bytes"
	"strings"
)

// A YAML stream that is cut short is usually still valid, so an export is enclosed in two comment lines. Other programs
// and earlier releases ignore them.
const (
	exportBegin = "# carillon export: begin"
	exportEnd   = "# carillon export: end"
	// exportFailed ends an export that is known to have failed. It is not valid YAML, so that every parser rejects the file.
	exportFailed = "@carillon export: failed, this file is incomplete"
)

// exportMarks finds out whether every export in a file is complete.
type exportMarks struct {
	lines   int    // complete lines so far
	current []byte // the start of the current line
	open    int    // the line of a begin mark that has no end mark yet
	broken  int    // the line of the first begin mark that was followed by another one
}

// scan takes the next part of the file.
func (m *exportMarks) scan(text []byte) {
	for _, c := range text {
		switch {
		case c == '\n':
			m.endLine()
		case c == 0 || c == '\r' || c >= 0x80: // lets the marks match with CRLF, a byte order mark and UTF-16
		case len(m.current) < 2*len(exportBegin):
			m.current = append(m.current, c)
		}
	}
}

func (m *exportMarks) endLine() {
	m.lines++
	switch string(bytes.TrimRight(m.current, " \t")) {
	case exportBegin:
		if m.broken == 0 {
			m.broken = m.open
		}
		m.open = m.lines
	case exportEnd:
		m.open = 0
	}
	m.current = m.current[:0]
}

// incomplete returns the first line of an export that has no end, or 0. It is called once, at the end of the file.
func (m *exportMarks) incomplete() int {
	if m.lines == 0 && len(m.current) > 0 && strings.HasPrefix(exportBegin, string(m.current)) {
		return 1
	}
	if m.endLine(); m.broken != 0 {
		return m.broken
	}
	return m.open
}
