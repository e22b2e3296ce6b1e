package convert

import (
	"bytes"
	"errors"
	"strings"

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
