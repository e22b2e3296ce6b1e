package command

import (
	"bufio"
	"bytes"
	"errors"
	"io"

	"github.com/carillon-scheduler/carillon/client"
)

const (
	// maxLine limits the bytes of standard error in one log record. Longer lines are
	// split.
	maxLine = 4 << 10
	// maxStderrTail limits the bytes of standard error included in an attempt's error.
	maxStderrTail = 2 << 10
)

// result collects standard output up to client.MaxResult. It counts and discards the
// rest, so that the program never blocks on a write.
type result struct {
	kept  []byte
	total int
}

// Write implements io.Writer.
func (r *result) Write(b []byte) (int, error) {
	r.total += len(b)
	r.kept = append(r.kept, b[:min(len(b), client.MaxResult-len(r.kept))]...)
	return len(b), nil
}

// stderrTail keeps the last maxStderrTail bytes of the lines added to it.
type stderrTail struct{ text []byte }

func (l *stderrTail) add(line []byte) {
	l.text = append(append(l.text, line...), '\n')
	if over := len(l.text) - maxStderrTail; over > 0 {
		l.text = append(l.text[:0], l.text[over:]...)
	}
}

func (l *stderrTail) String() string { return string(l.text) }

// readLines calls each for every line of r, without the line ending. The slice is
// valid only during the call.
func readLines(r io.Reader, each func(line []byte)) error {
	b := bufio.NewReaderSize(r, maxLine)
	for {
		line, err := b.ReadSlice('\n')
		if len(line) > 0 {
			each(bytes.TrimRight(line, "\r\n"))
		}
		switch {
		case err == nil, errors.Is(err, bufio.ErrBufferFull):
		case errors.Is(err, io.EOF):
			return nil
		default:
			return err
		}
	}
}
