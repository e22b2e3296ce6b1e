package convert

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/carillon-scheduler/carillon/internal/text/usertext"
)

var lineEnds = strings.NewReplacer("\r\n", "\n", "\r", "\n")

// decode returns the content of a file with plain line feeds. It leaves bytes that are not UTF-8 as they are.
func decode(content []byte) (string, error) {
	if bytes.HasPrefix(content, []byte("PK\x03\x04")) {
		return "", errors.New("the file is a spreadsheet or an archive; save the table as CSV")
	}
	text, err := usertext.Decode(content)
	return lineEnds.Replace(string(text)), err
}

// checkUTF8 names the first line that is not UTF-8.
func checkUTF8(text string) error {
	number := 0
	for line := range strings.Lines(text) {
		if number++; !utf8.ValidString(line) {
			return fmt.Errorf(`line %d is not valid UTF-8; save the file as UTF-8, or in Excel as "CSV UTF-8"`, number)
		}
	}
	return nil
}
