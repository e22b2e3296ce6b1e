// Package jsonscan validates JSON (RFC 8259) and splits arrays for package workflows. Replicas of different builds must agree on
// every input, which a library does not promise, so a change of behaviour here needs a new level. Its functions are pure.
package jsonscan

import (
	"bytes"
	"strings"
	"unicode/utf8"
)

const (
	space  = " \t\r\n"
	digits = "0123456789"
	// MaxDepth limits the nesting of arrays and objects.
	MaxDepth = 1000
)

// Trim removes the white space around a value.
func Trim(text []byte) []byte { return bytes.Trim(text, space) }

// IsNullOrEmpty reports whether text is null or nothing, apart from white space.
func IsNullOrEmpty(text []byte) bool {
	text = Trim(text)
	return len(text) == 0 || string(text) == "null"
}

// Valid reports whether text is one JSON value.
func Valid(text []byte) bool {
	s := scanner{text: text}
	return utf8.Valid(text) && s.value(0) && s.at == len(text)
}

// Array returns the length of a JSON array, and the offset of its first element, which is never 0.
func Array(text []byte) (length, first int, ok bool) {
	s := scanner{text: text}
	if s.skip(space); !s.take("[") || !utf8.Valid(text) {
		return 0, 0, false
	}
	first = s.at
	length, ok = s.list("]", 1)
	if s.skip(space); !ok || s.at != len(text) {
		return 0, 0, false
	}
	return length, first, true
}

// Element returns the element at an offset of a valid array, and the offset of the next one.
func Element(array []byte, offset int) (element []byte, next int) {
	s := scanner{text: array, at: offset}
	s.value(1)
	return Trim(array[offset:s.at]), s.at + 1
}

// Count returns the non-negative integer in text, or most if it is larger.
func Count(text []byte, most int) (n int, ok bool) {
	s := scanner{text: Trim(text)}
	if !s.skip(digits) || s.at != len(s.text) {
		return 0, false
	}
	for _, digit := range s.text {
		n = min(10*n+int(digit-'0'), most)
	}
	return n, true
}

// scanner has a method for each part of the grammar, which consumes it and reports whether it was valid.
type scanner struct {
	text []byte
	at   int
}

// take consumes one byte of a set.
func (s *scanner) take(set string) bool {
	if s.at == len(s.text) || strings.IndexByte(set, s.text[s.at]) < 0 {
		return false
	}
	s.at++
	return true
}

// skip consumes one or more bytes of a set.
func (s *scanner) skip(set string) (ok bool) {
	for s.take(set) {
		ok = true
	}
	return ok
}

func (s *scanner) word(word string) bool {
	ok := bytes.HasPrefix(s.text[s.at:], []byte(word))
	if ok {
		s.at += len(word)
	}
	return ok
}

// value includes the white space around it. depth is the number of enclosing arrays and objects.
func (s *scanner) value(depth int) (ok bool) {
	switch s.skip(space); {
	case s.take("["):
		_, ok = s.list("]", depth+1)
	case s.take("{"):
		_, ok = s.list("}", depth+1)
	case s.take(`"`):
		ok = s.restOfString()
	default:
		ok = s.word("true") || s.word("false") || s.word("null") || s.number()
	}
	s.skip(space)
	return ok
}

// list is the rest of an array or an object.
func (s *scanner) list(end string, depth int) (length int, ok bool) {
	if depth > MaxDepth {
		return 0, false
	}
	for s.skip(space); !s.take(end); length++ {
		if length > 0 && !s.take(",") || end == "}" && !s.name() || !s.value(depth) {
			return 0, false
		}
	}
	return length, true
}

// name is the name of an object's member, with its colon.
func (s *scanner) name() bool {
	s.skip(space)
	ok := s.take(`"`) && s.restOfString()
	s.skip(space)
	return ok && s.take(":")
}

func (s *scanner) restOfString() bool {
	for s.at < len(s.text) {
		c := s.text[s.at]
		if s.at++; c == '"' || c < ' ' || c == '\\' && !s.restOfEscape() {
			return c == '"'
		}
	}
	return false
}

func (s *scanner) restOfEscape() bool {
	if !s.take("u") {
		return s.take(`"\/bfnrt`)
	}
	for range 4 {
		if !s.take(digits + "abcdefABCDEF") {
			return false
		}
	}
	return true
}

func (s *scanner) number() bool {
	s.take("-")
	if !s.take("0") && !s.skip(digits) || s.take(".") && !s.skip(digits) {
		return false
	}
	if s.take("eE") {
		s.take("+-")
		return s.skip(digits)
	}
	return true
}
