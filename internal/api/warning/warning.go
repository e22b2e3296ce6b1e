// Package warning defines how warnings travel in response headers. Package rpc writes them and package client reads them. Its
// functions are safe for concurrent use.
package warning

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"unicode/utf16"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// Header is the response header that holds one warning, as a JSON object in printable ASCII.
const Header = "Carillon-Warning"

// FeaturesHeader is in every response to GetClock. The value is the highest state machine level that the server supports.
const FeaturesHeader = "Carillon-Max-Level"

// PayloadWithheld is the code of the warning that a response is redacted because the audit log is unavailable, and not for lack of
// permission.
const PayloadWithheld = "payload_withheld"

// wire is the JSON form of a warning.
type wire struct {
	Code    string `json:"code"`
	Message string `json:"message"`
}

// Add appends a warning to the headers.
func Add(h http.Header, w *carillonv1.Warning) {
	h.Add(Header, `{"code":`+quote(w.Code)+`,"message":`+quote(w.Message)+`}`)
}

// quote returns text as a JSON string in printable ASCII, which is all that a header can safely hold.
func quote(text string) string {
	var b strings.Builder
	b.WriteByte('"')
	for _, r := range text {
		switch {
		case r == '"' || r == '\\':
			b.WriteString(`\` + string(r))
		case r >= ' ' && r <= '~':
			b.WriteRune(r)
		default:
			for _, unit := range utf16.AppendRune(nil, r) {
				fmt.Fprintf(&b, `\u%04x`, unit)
			}
		}
	}
	return b.String() + `"`
}

// Read returns the warnings in the headers, also if a proxy has joined them with commas. It ignores malformed values.
func Read(h interface{ Values(name string) []string }) (warnings []*carillonv1.Warning) {
	for _, value := range h.Values(Header) {
		var list []wire
		if json.Unmarshal([]byte("["+value+"]"), &list) != nil {
			continue
		}
		for _, w := range list {
			warnings = append(warnings, &carillonv1.Warning{Code: w.Code, Message: w.Message})
		}
	}
	return warnings
}
