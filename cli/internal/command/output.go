package command

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"strings"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/base/truncate"
)

// maxLine limits the bytes of output in one log record. Longer lines are split.
const maxLine = 4 << 10

// These limit the output in an attempt's error. Together they leave room for the exit
// status within the 4,096 bytes that the server stores.
const (
	maxSummary    = 256
	maxStderrTail = 2 << 10
	maxStdoutTail = 1536
)

// tail is a writer that keeps at least the last limit bytes.
type tail struct {
	limit int
	data  []byte
}

// Write implements io.Writer.
func (t *tail) Write(b []byte) (int, error) {
	t.data = append(t.data, b...)
	if keep := t.limit + 1; len(t.data) > 2*keep { // the extra byte shows truncate.Last that there was more
		t.data = append(t.data[:0], t.data[len(t.data)-keep:]...)
	}
	return len(b), nil
}

// text returns the end of the output as at most n bytes of text that an error can hold.
func (t *tail) text(n int) string {
	text := bytes.TrimRight(t.data, " \t\r\n")
	text = bytes.ToValidUTF8(truncate.Last(text, n), []byte("\uFFFD"))
	return string(truncate.Last(bytes.ReplaceAll(text, []byte{0}, []byte("\uFFFD")), n))
}

// result collects standard output. Beyond client.MaxResult it keeps only the beginning
// and the end, so that the program never blocks on a write.
type result struct {
	head  []byte
	tail  tail
	total int64
}

// Write implements io.Writer.
func (r *result) Write(b []byte) (int, error) {
	r.total += int64(len(b))
	r.head = append(r.head, b[:min(len(b), client.MaxResult-len(r.head))]...)
	return r.tail.Write(b)
}

func (r *result) truncated() bool { return r.total > client.MaxResult }

// bytes returns the output, with a line in place of whatever was omitted.
func (r *result) bytes() []byte {
	if !r.truncated() {
		return r.head
	}
	return truncate.Middle(r.head, r.tail.data, r.total)
}

// withOutput returns the error text of a failed program. Its first line is status and the
// last line of output, preferably from standard error. The end of each stream follows,
// unless that line was all of it.
func withOutput(status, stdout, stderr string) string {
	source := stderr
	if source == "" {
		source = stdout
	}
	if source == "" {
		return status
	}
	summary := string(truncate.First([]byte(source[strings.LastIndexAny(source, "\r\n")+1:]), maxSummary))
	text := status + ": " + summary
	if stdout != "" && stdout != summary {
		text += "\nstandard output:\n" + stdout
	}
	if stderr != "" && stderr != summary {
		text += "\nstandard error:\n" + stderr
	}
	return text
}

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
