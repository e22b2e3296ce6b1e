// Package truncate shortens the oversized results of handlers, programs and webhooks, and recognizes the outcome. Its functions are pure.
//
// A line that begins with "[carillon:" takes the place of what was omitted. That line is valid neither inside nor outside a JSON string,
// so a truncated result never parses as JSON. The other SDKs write and recognize the same lines.
package truncate

import (
	"bytes"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"unicode/utf8"
)

const (
	// MaxResult is the size of the largest result that a server stores.
	MaxResult = 256 << 10
	// KeptPerEnd is how much of each end Middle keeps. The rest of MaxResult is for the line between them.
	KeptPerEnd = MaxResult/2 - 64
	// briefPerEnd is the most that Brief keeps of each end.
	briefPerEnd = 1 << 10
)

var (
	middleMark = regexp.MustCompile(`\n\[carillon: output truncated, (\d+) of (\d+) bytes omitted\]\n`)
	endMark    = fmt.Appendf(nil, "\n[carillon: response truncated, it has more than %d bytes]\n", MaxResult)
)

// Middle returns the result for an output of total bytes that begins with head and ends with tail. If both are empty it is only the mark,
// which is not a valid protobuf message either: its first two bytes announce a field that is longer than the rest.
func Middle(head, tail []byte, total int64) []byte {
	return join(First(head, KeptPerEnd), Last(tail, KeptPerEnd), total)
}

// Brief returns a short form of a result that a proxy has refused, whose limit is unknown. Text keeps a little of each end, and other
// data only the mark. If Middle has shortened the result before, the mark still counts the bytes of the original.
func Brief(result []byte, isText bool) []byte {
	kept := 0
	if isText {
		kept = min(briefPerEnd, len(result)/8)
	}
	return join(First(result, kept), Last(result, kept), max(int64(len(result)), originalSize(result)))
}

func join(first, last []byte, total int64) []byte {
	omitted := total - int64(len(first)+len(last))
	return slices.Concat(first, fmt.Appendf(nil, "\n[carillon: output truncated, %d of %d bytes omitted]\n", omitted, total), last)
}

// End returns the result for a response that was not read to its end. A body within MaxResult is unchanged.
func End(body []byte) []byte {
	if len(body) <= MaxResult {
		return body
	}
	return slices.Concat(First(body, MaxResult-len(endMark)), endMark)
}

// IsMarked reports whether Middle, Brief or End has shortened a result. The size must agree with the mark, so a result may quote one.
// The state machine calls it, so a change to what it recognizes needs a new level.
func IsMarked(result []byte) bool {
	return originalSize(result) > 0 || len(result) > MaxResult-utf8.UTFMax && bytes.HasSuffix(result, endMark)
}

// originalSize returns the size of a result before Middle or Brief shortened it, or 0 if neither did.
func originalSize(result []byte) int64 {
	for _, match := range middleMark.FindAllSubmatch(result, -1) {
		omitted, _ := strconv.ParseInt(string(match[1]), 10, 64) // a number out of range does not agree with the size
		total, _ := strconv.ParseInt(string(match[2]), 10, 64)
		if omitted > 0 && total-omitted == int64(len(result)-len(match[0])) {
			return total
		}
	}
	return 0
}

// First returns at most the first n bytes of b, without splitting a UTF-8 character.
func First(b []byte, n int) []byte {
	end := min(n, len(b))
	for end < len(b) && end > n-utf8.UTFMax+1 && !utf8.RuneStart(b[end]) {
		end--
	}
	return b[:end]
}

// Last returns at most the last n bytes of b, without splitting a UTF-8 character.
func Last(b []byte, n int) []byte {
	start := max(0, len(b)-n)
	for start > 0 && start < len(b) && len(b)-start > n-utf8.UTFMax+1 && !utf8.RuneStart(b[start]) {
		start++
	}
	return b[start:]
}
