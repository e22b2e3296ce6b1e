// Package attemptlog defines how much of an attempt's log is kept, and how its lines are shown. The Go SDK, the server, the
// command line and the console share it. Its functions are safe for concurrent use, but a Buffer is not.
package attemptlog

import (
	"slices"
	"sort"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	// MaxLineBytes limits the text of one line.
	MaxLineBytes = 4 << 10
	// HeadBytes and TailBytes are how much of the start and of the end of a log is kept at least.
	HeadBytes = 16 << 10
	TailBytes = 48 << 10
	// LineOverhead is what a line counts in addition to its text. It exceeds what the server needs to store the other fields.
	LineOverhead = 32
)

// Line is a line in a Buffer. Its Text is valid UTF-8 of at most MaxLineBytes.
type Line struct {
	Number uint64
	Time   time.Time
	Level  carillonv1.LogLevel
	Stream carillonv1.LogStream
	Text   string
}

// Size returns what the line counts towards HeadBytes and TailBytes.
func (l *Line) Size() int { return len(l.Text) + LineOverhead }

// Message converts the line for a request.
func (l *Line) Message() *carillonv1.LogLine {
	return &carillonv1.LogLine{Number: l.Number, Time: timestamppb.New(l.Time), Level: l.Level, Stream: l.Stream, Text: l.Text}
}

// Buffer holds the lines of one attempt that are not stored yet. If there are too many, it drops those that the server would
// not keep either: the oldest that are not part of the log's head. The zero value is an empty buffer.
type Buffer struct {
	head, tail []Line
	// headBytes counts all lines that were ever in head, and tailBytes those that are in tail now.
	headBytes, tailBytes int
}

// Add appends a line, whose number must exceed that of the previous one.
func (b *Buffer) Add(line Line) {
	if b.headBytes < HeadBytes {
		b.head, b.headBytes = append(b.head, line), b.headBytes+line.Size()
		return
	}
	b.tail, b.tailBytes = append(b.tail, line), b.tailBytes+line.Size()
	for b.tailBytes-b.tail[0].Size() >= TailBytes {
		b.dropOldestOfTail()
	}
}

func (b *Buffer) dropOldestOfTail() {
	b.tailBytes -= b.tail[0].Size()
	b.tail[0] = Line{}
	b.tail = b.tail[1:]
}

// IsEmpty reports whether the buffer has no lines.
func (b *Buffer) IsEmpty() bool { return len(b.head)+len(b.tail) == 0 }

// Lines returns a copy of the lines, oldest first.
func (b *Buffer) Lines() []Line { return slices.Concat(b.head, b.tail) }

// RemoveThrough removes the lines up to and including the one with the given number.
func (b *Buffer) RemoveThrough(number uint64) {
	b.head = slices.Delete(b.head, 0, sort.Search(len(b.head), func(i int) bool { return b.head[i].Number > number }))
	for len(b.tail) > 0 && b.tail[0].Number <= number {
		b.dropOldestOfTail()
	}
}
