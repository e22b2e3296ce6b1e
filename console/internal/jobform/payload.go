package jobform

import (
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/carillon-scheduler/carillon/internal/text/userinput"
)

// showPayload returns a text and a format from which parsePayload restores every byte, even after a browser has changed the text's
// line endings.
func showPayload(payload []byte) (text, format string) {
	text, format = string(payload), formatText
	if n := strings.Count(text, "\r\n"); n > 0 && n == strings.Count(text, "\n") {
		text, format = strings.ReplaceAll(text, "\r\n", "\n"), formatCRLF
	}
	switch {
	case !utf8.ValidString(text), strings.ContainsFunc(text, func(r rune) bool { return unicode.IsControl(r) && r != '\n' && r != '\t' }):
		return base64.StdEncoding.EncodeToString(payload), formatBase64
	case format == formatText && json.Valid(payload):
		return text, formatJSON
	}
	return text, format
}

// parsePayload converts a text whose lines end in LF.
func parsePayload(text, format string) ([]byte, error) {
	switch format {
	case formatText:
	case formatCRLF:
		text = strings.ReplaceAll(text, "\n", "\r\n")
	case formatBase64:
		data, ok := userinput.ParseBase64(strings.TrimSpace(text))
		if !ok {
			return nil, errors.New("this is not base64; correct it, or choose another payload format")
		}
		return data, nil
	case formatJSON:
		var syntax *json.SyntaxError
		if errors.As(json.Unmarshal([]byte(text), new(json.RawMessage)), &syntax) {
			return nil, fmt.Errorf("this is not valid JSON (%s); correct it, or choose the payload format Text", describeSyntax(syntax, text))
		}
	default:
		return nil, errors.New("choose a payload format")
	}
	return []byte(text), nil
}

func describeSyntax(syntax *json.SyntaxError, text string) string {
	return fmt.Sprintf("line %d: %v", lineOf(syntax, text), syntax)
}

// lineOf returns the number of the line of text that has a syntax error.
func lineOf(syntax *json.SyntaxError, text string) int {
	return 1 + strings.Count(text[:max(syntax.Offset-1, 0)], "\n")
}
