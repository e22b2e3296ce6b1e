package manifest

import (
	"bytes"
	"io"
)

// readSize is the most that a parser gets in one read, and so how far it can be ahead of the unit that it is parsing.
const readSize = 4 << 10

// source is the text of one file on its way to a parser. It enforces the size limits and remembers recent text, from which
// line numbers and hints are made.
type source struct {
	in     io.Reader
	budget *budget
	marks  exportMarks
	// err is why reading stopped early. Parsers reword the errors of their readers, so it is kept here.
	err error

	// window is the text that was read and not yet consumed. It starts at offset, in line.
	window []byte
	offset int64
	line   int

	// unitLine is where the current unit starts; the counts are of what was read since.
	unitLine       int
	unitBytes      int64
	unitIndicators int
	isYAML         bool
}

func newSource(in io.Reader, b *budget) *source {
	return &source{in: in, budget: b, line: 1, unitLine: 1}
}

// Read implements io.Reader.
func (s *source) Read(p []byte) (int, error) {
	if s.err != nil {
		return 0, s.err
	}
	n, err := s.in.Read(p[:min(len(p), readSize)])
	if err != nil && err != io.EOF {
		s.err = err
	} else if over := s.count(p[:n]); over != nil {
		s.err = over
	}
	if s.err != nil {
		return 0, s.err
	}
	s.window = append(s.window, p[:n]...)
	s.marks.scan(p[:n])
	return n, err
}

// count charges text to the limits. A parser reads ahead, so a unit gets one read more than its limit.
func (s *source) count(text []byte) *syntaxError {
	const remedy = "put each job in a document of its own, and large payloads in a payloadFile"
	if s.unitBytes += int64(len(text)); s.unitBytes > s.budget.unitBytes+readSize {
		return overLimit(s.unitLine, "has a document of more than %d bytes; %s", s.budget.unitBytes, remedy)
	}
	if s.isYAML {
		for _, c := range []byte(",:-?[{") {
			s.unitIndicators += bytes.Count(text, []byte{c})
		}
		if s.unitIndicators > s.budget.unitIndicators+readSize {
			return overLimit(s.unitLine, "has a document with more than %d of the characters ,:-?[{; %s", s.budget.unitIndicators, remedy)
		}
	}
	return s.budget.spendBytes(len(text))
}

// startUnit resets the limits of a unit.
func (s *source) startUnit() {
	s.unitLine, s.unitBytes, s.unitIndicators = s.line, 0, 0
}

// consume drops the text before an offset in the file from the window, and returns it.
func (s *source) consume(offset int64) []byte {
	n := int(max(0, offset-s.offset))
	text := s.window[:n]
	s.window, s.offset, s.line = s.window[n:], s.offset+int64(n), s.line+bytes.Count(text, []byte("\n"))
	return text
}

// consumeLines drops the lines before a line from the window.
func (s *source) consumeLines(line int) {
	for s.line < line {
		end := bytes.IndexByte(s.window, '\n')
		if end < 0 {
			s.consume(s.offset + int64(len(s.window))) // line ends that only YAML knows must not make the window grow
			return
		}
		s.consume(s.offset + int64(end) + 1)
	}
}
