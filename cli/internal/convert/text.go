package convert

import (
	"bytes"
	"errors"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

var lineEnds = strings.NewReplacer("\r\n", "\n", "\r", "\n")

// decode returns the content of a file as UTF-8 with plain line feeds. Content that is neither UTF-8 nor UTF-16 with a byte order
// mark is read as Windows-1252, which is what Excel writes in western countries.
func (c *conversion) decode(content []byte) (string, error) {
	text, err := decodeUnicode(content)
	if err != nil || utf8.ValidString(text) {
		return text, err
	}
	c.note(0, "the file is not UTF-8 and was read as Windows-1252; check the accented letters in the output")
	return charmap.Windows1252.NewDecoder().String(text)
}

// decodeUnicode is like decode, but leaves bytes that are not UTF-8 as they are.
func decodeUnicode(content []byte) (string, error) {
	content, _, err := transform.Bytes(unicode.BOMOverride(transform.Nop), content)
	switch {
	case bytes.HasPrefix(content, []byte("PK\x03\x04")):
		return "", errors.New("the file is a spreadsheet or an archive; save the table as CSV")
	case err != nil || bytes.IndexByte(content, 0) >= 0:
		return "", errors.New("the file is binary, or UTF-16 without a byte order mark; save it as UTF-8 text")
	}
	return lineEnds.Replace(string(content)), nil
}
