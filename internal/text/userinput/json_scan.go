package userinput

import (
	"bytes"
	"encoding/json"
	"iter"
	"strings"
	"unicode/utf8"

	"github.com/carillon-scheduler/carillon/proto/codec"
)

// This file finds the values in a JSON text without decoding or copying them. It does not validate: it reads all valid JSON
// correctly, stops where it cannot go on, and leaves the verdict to protojson.

// span is a value in a JSON text, from the offset start up to end.
type span struct{ start, end int }

// member is an element of an array, or a member of an object.
type member struct {
	key   span // with its quotes; empty in an array
	value span
}

func skipSpace(data []byte, at int) int {
	for at < len(data) && (data[at] == ' ' || data[at] == '\n' || data[at] == '\t' || data[at] == '\r') {
		at++
	}
	return at
}

// stringEnd returns the offset after the string that begins at start, or len(data) if it has no end.
func stringEnd(data []byte, start int) int {
	for at := start + 1; ; {
		n := bytes.IndexByte(data[at:], '"')
		if n < 0 {
			return len(data)
		}
		at += n + 1
		backslashes := 0
		for data[at-2-backslashes] == '\\' {
			backslashes++
		}
		if backslashes%2 == 0 {
			return at
		}
	}
}

// valueEnd returns the offset after the value that begins at start, or len(data) if it has no end.
func valueEnd(data []byte, start int) int {
	at := start
	switch data[start] {
	case '"':
		return stringEnd(data, start)
	case '{', '[':
		for depth := 0; at < len(data); at++ {
			switch data[at] {
			case '"':
				at = stringEnd(data, at) - 1
			case '{', '[':
				depth++
			case '}', ']':
				if depth--; depth == 0 {
					return at + 1
				}
			}
		}
	default:
		for at < len(data) && strings.IndexByte(",}] \t\r\n", data[at]) < 0 {
			at++
		}
	}
	return at
}

// members iterates over the object or array that begins at start.
func members(data []byte, start int) iter.Seq[member] {
	return func(yield func(member) bool) {
		for at, more := start+1, true; more; at++ {
			m, ok := memberAt(data, at, data[start] == '{')
			if !ok || !yield(m) {
				return
			}
			at = skipSpace(data, m.value.end)
			more = at < len(data) && data[at] == ','
		}
	}
}

func memberAt(data []byte, at int, hasKey bool) (m member, ok bool) {
	if at = skipSpace(data, at); hasKey {
		if at == len(data) || data[at] != '"' {
			return m, false
		}
		m.key = span{at, stringEnd(data, at)}
		if at = skipSpace(data, m.key.end); at == len(data) || data[at] != ':' {
			return m, false
		}
		at = skipSpace(data, at+1)
	}
	if at == len(data) {
		return m, false
	}
	m.value = span{at, valueEnd(data, at)}
	return m, m.value.end > at
}

// unquote returns the content of a JSON string. ok is false for any other value, and for a string that is not valid text.
func unquote(raw []byte) (text string, ok bool) {
	if len(raw) < 2 || raw[0] != '"' || raw[len(raw)-1] != '"' || !utf8.Valid(raw) {
		return "", false
	}
	if bytes.IndexByte(raw, '\\') < 0 {
		return string(raw[1 : len(raw)-1]), true
	}
	var decoded string
	err := json.Unmarshal(raw, &decoded)
	return decoded, err == nil && codec.LoneSurrogate(raw) < 0
}

var quoteEscapes = strings.NewReplacer(`\`, `\\`, `"`, `\"`)

// quote returns a text without control characters as a JSON string.
func quote(text string) string { return `"` + quoteEscapes.Replace(text) + `"` }
