package transport

import (
	"bytes"
	"encoding/json/jsontext"
	"regexp"
	"unicode/utf8"
)

// reportText matches the JSON pointers of a worker's error texts and log lines.
var reportText = regexp.MustCompile(`^(/items/\d+)?/((failed|failure)/error(Type|_type|Location|_location)?|logs/\d+/text)$`)

// repairReport replaces invalid UTF-8 and unpaired surrogates with U+FFFD in the error texts and log lines of a JSON request, as the
// handlers do for the binary encoding. It stops at any other fault, which the decoder reports.
func repairReport(data []byte) []byte {
	if utf8.Valid(data) && !bytes.Contains(data, []byte(`\ud`)) && !bytes.Contains(data, []byte(`\uD`)) {
		return data
	}
	var repaired []byte
	in, copied := jsontext.NewDecoder(bytes.NewBuffer(data), jsontext.AllowInvalidUTF8(true)), 0
	for err := error(nil); err == nil; {
		if in.PeekKind() != '"' {
			_, err = in.ReadToken()
			continue
		}
		var quoted, text []byte
		if quoted, err = in.ReadValue(); err != nil {
			break
		}
		if text, err = jsontext.AppendUnquote(nil, quoted); err != nil && reportText.MatchString(string(in.StackPointer())) {
			end := int(in.InputOffset())
			repaired, err = jsontext.AppendQuote(append(repaired, data[copied:end-len(quoted)]...), text) // text has been repaired
			copied = end
		}
	}
	if repaired == nil {
		return data
	}
	return append(repaired, data[copied:]...)
}
