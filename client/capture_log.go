package client

import (
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/carillon-scheduler/carillon/internal/api/attemptlog"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// A capturedLog collects what an attempt logs until its worker has sent it. The worker creates one for each attempt, and gives handlers a
// slog.Handler or a writer for it. A log and its handlers are safe for concurrent use, and never block.

// capturedLog numbers the lines of one attempt, and holds those that the server has not acknowledged.
type capturedLog struct {
	// onUnsent is called, without the lock, when lines arrive in an empty buffer.
	onUnsent func()

	mu       sync.Mutex
	buffer   attemptlog.Buffer
	last     uint64
	isClosed bool
	isMuted  bool
}

// newCapturedLog returns an empty log. It calls onUnsent whenever it gets lines while it has none.
func newCapturedLog(onUnsent func()) *capturedLog { return &capturedLog{onUnsent: onUnsent} }

// SetMuted sets whether new lines are discarded, as they are while a replay repeats an earlier attempt. l may be nil.
func (l *capturedLog) SetMuted(isMuted bool) {
	if l == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.isMuted = isMuted
}

// add appends each line of text, which has no final line break, with the other fields of like. A line that is too long
// continues in the next.
func (l *capturedLog) add(like attemptlog.Line, text string) {
	text = strings.ToValidUTF8(strings.ReplaceAll(text, "\x00", "\uFFFD"), "\uFFFD")
	l.mu.Lock()
	if l.isClosed || l.isMuted {
		l.mu.Unlock()
		return
	}
	wasEmpty := l.buffer.IsEmpty()
	for line := range strings.SplitSeq(text, "\n") {
		for line, more := strings.TrimSuffix(line, "\r"), true; more; more = line != "" {
			l.last++
			n := cutPoint(line)
			like.Number, like.Text, line = l.last, line[:n], line[n:]
			l.buffer.Add(like)
		}
	}
	l.mu.Unlock()
	if wasEmpty {
		l.onUnsent()
	}
}

// cutPoint returns how much of text fits in one line without splitting a character.
func cutPoint[T string | []byte](text T) int {
	if len(text) <= attemptlog.MaxLineBytes {
		return len(text)
	}
	n := attemptlog.MaxLineBytes
	for n > attemptlog.MaxLineBytes-utf8.UTFMax && !utf8.RuneStart(text[n]) {
		n--
	}
	return n
}

// Unsent returns the lines that have not been acknowledged, and their size.
func (l *capturedLog) Unsent() (lines []*carillonv1.LogLine, size int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return messages(l.buffer.Lines())
}

// Acknowledge forgets the lines up to and including number, and reports whether others remain.
func (l *capturedLog) Acknowledge(number uint64) (hasUnsent bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.buffer.RemoveThrough(number)
	return !l.buffer.IsEmpty()
}

// Close hands over the unsent lines. Later ones are discarded.
func (l *capturedLog) Close() []*carillonv1.LogLine {
	l.mu.Lock()
	defer l.mu.Unlock()
	lines, _ := messages(l.buffer.Lines())
	l.buffer, l.isClosed = attemptlog.Buffer{}, true
	return lines
}

func messages(lines []attemptlog.Line) (out []*carillonv1.LogLine, size int) {
	for i := range lines {
		out, size = append(out, lines[i].Message()), size+lines[i].Size()
	}
	return out, size
}

// lineAt returns the fields of a line that is written now.
func lineAt(level carillonv1.LogLevel, stream carillonv1.LogStream) attemptlog.Line {
	return attemptlog.Line{Time: time.Now(), Level: level, Stream: stream}
}
