package userinput

import (
	"bytes"
	"encoding/json/jsontext"
	"fmt"
	"iter"
	"regexp"
	"strings"
	"sync"
	"unicode/utf8"
)

// span is a value in a JSON text, from the offset start up to end.
type span struct{ start, end int }

// cursor reads a JSON text in place. It leaves repeated names and invalid text to protojson, and reads nothing after a syntax error.
type cursor struct {
	data   []byte
	unread bytes.Buffer
	in     jsontext.Decoder
	err    error
}

var cursors = sync.Pool{New: func() any { return new(cursor) }}

func openCursor(data []byte) *cursor {
	c := cursors.Get().(*cursor)
	c.data, c.unread, c.err = data, *bytes.NewBuffer(data), nil
	c.in.Reset(&c.unread, jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true))
	return c
}

func (c *cursor) close() { cursors.Put(c) }

func (c *cursor) offset() int { return int(c.in.InputOffset()) }

// nextOffset returns where the next token starts.
func (c *cursor) nextOffset() int {
	return len(c.data) - len(bytes.TrimLeft(c.data[c.offset():], " \t\r\n,:"))
}

// value reads the next value, and returns it as a part of data. It is empty after an error.
func (c *cursor) value() (raw []byte) {
	if c.err == nil {
		raw, c.err = c.in.ReadValue()
	}
	return c.data[c.offset()-len(raw) : c.offset()]
}

// members reads the object or array that comes next. It yields each name with its quotes, or nil in an array. The loop's body may read
// the member's value. Whatever it leaves is skipped, also after a break.
func (c *cursor) members() iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		open, _ := c.in.ReadToken() // the caller has seen the bracket
		isObject, isWanted := open.Kind() == '{', true
		for c.err == nil && c.in.PeekKind() != '}' && c.in.PeekKind() != ']' {
			var name []byte
			if isObject {
				name = c.value()
			}
			before := c.offset()
			isWanted = isWanted && c.err == nil && yield(name)
			if c.offset() == before {
				c.value()
			}
		}
		if c.err == nil {
			_, c.err = c.in.ReadToken()
		}
	}
}

// unquote returns the content of a JSON string. ok is false for any other value, and for a string that is not valid text.
func unquote(raw []byte) (text string, ok bool) {
	if len(raw) == 0 || raw[0] != '"' {
		return "", false
	}
	unquoted, err := jsontext.AppendUnquote(make([]byte, 0, 64), raw)
	if err != nil {
		return "", false
	}
	return string(unquoted), true
}

var quoteEscapes = strings.NewReplacer(`\`, `\\`, `"`, `\"`)

// quote returns a text without control characters as a JSON string.
func quote(text string) string { return `"` + quoteEscapes.Replace(text) + `"` }

// IsShallowJSON reports whether data is a JSON value whose strings are valid text, with at most maxDepth nested objects and arrays.
func IsShallowJSON(data []byte, maxDepth int) bool {
	if !jsontext.Value(data).IsValid(jsontext.AllowDuplicateNames(true)) {
		return false
	}
	c := openCursor(data)
	defer c.close()
	for c.err == nil && c.in.StackDepth() <= maxDepth && len(data) > 2*maxDepth {
		_, c.err = c.in.ReadToken()
	}
	return c.in.StackDepth() == 0
}

var surrogateEscape = regexp.MustCompile(`^\\u[dD][89a-fA-F][0-9a-fA-F]{2}`)

// DescribeBadCharacter explains a syntax error of package jsontext if its cause is an invalid character, and otherwise returns "".
// rest is the text from the error's offset on.
func DescribeBadCharacter(rest []byte) string {
	if r, size := utf8.DecodeRune(rest); r == utf8.RuneError && size == 1 {
		return "is not valid UTF-8"
	}
	if escape := surrogateEscape.Find(rest); escape != nil {
		return fmt.Sprintf("has %s, half of a surrogate pair without the other half", escape)
	}
	return ""
}
