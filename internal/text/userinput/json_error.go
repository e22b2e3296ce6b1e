package userinput

import (
	"bytes"
	"encoding/json"
	"errors"
	"strconv"
	"strings"
	"unicode/utf8"
)

// DescribeJSONError returns the message of a syntax error in text. Package json quotes only the first byte of a character, so that
// a typographic quotation mark would be shown as 'â'.
func DescribeJSONError(err error, text []byte) string {
	const prefix = "invalid character '"
	before, rest, _ := strings.Cut(err.Error(), prefix)
	quoted, after, _ := strings.Cut(rest, "'")
	lead, _, _, unquoteErr := strconv.UnquoteChar(quoted, '\'')
	if unquoteErr != nil || lead < utf8.RuneSelf || lead > 0xff {
		return err.Error()
	}
	// Only Unmarshal reports the offset reliably. If text is a part of a stream, it may stop elsewhere.
	if syntax, ok := errors.AsType[*json.SyntaxError](json.Unmarshal(text, new(json.RawMessage))); ok && syntax.Offset > 0 {
		text = text[syntax.Offset-1:]
	}
	r, _ := utf8.DecodeRune(text[max(0, bytes.IndexByte(text, byte(lead))):])
	if r < utf8.RuneSelf || r == utf8.RuneError {
		return err.Error()
	}
	return before + "invalid character " + strconv.QuoteRune(r) + after
}
