package relay

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"maps"
	"mime"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/client"
)

// sign adds the Standard Webhooks headers: the id, the timestamp and, for each secret,
// a signature of both and the body.
func sign(h http.Header, secrets [][]byte, id string, now time.Time, body []byte) {
	at := strconv.FormatInt(now.Unix(), 10)
	h.Set("Webhook-Id", id)
	h.Set("Webhook-Timestamp", at)
	signatures := make([]string, len(secrets))
	for i, secret := range secrets {
		mac := hmac.New(sha256.New, secret)
		fmt.Fprintf(mac, "%s.%s.", id, at)
		mac.Write(body)
		signatures[i] = "v1," + base64.StdEncoding.EncodeToString(mac.Sum(nil))
	}
	if len(signatures) > 0 {
		h.Set("Webhook-Signature", strings.Join(signatures, " "))
	}
}

// setHeaders adds the headers that describe an execution.
func setHeaders(h http.Header, e *client.Execution) {
	contentType := e.ContentType
	if contentType == "" {
		contentType = "application/octet-stream"
	}
	h.Set("Content-Type", contentType)
	h.Set("User-Agent", "carillon-relay")
	// HTTP merges names that differ only in case, so add them in a fixed order.
	for _, name := range slices.Sorted(maps.Keys(e.Headers)) {
		if isToken(name) {
			h.Add("Carillon-Header-"+name, headerText(e.Headers[name]))
		}
	}
	// Receivers expect trace context under its standard names.
	for _, name := range []string{"traceparent", "tracestate"} {
		if value := e.Headers[name]; value != "" {
			h.Set(name, headerText(value))
		}
	}
	set := func(name, value string) { h.Set("Carillon-"+name, headerText(value)) }
	number := func(name string, n uint64) { set(name, strconv.FormatUint(n, 10)) }
	set("Execution-Id", e.ID)
	set("Job-Id", e.JobID)
	number("Job-Version", e.JobVersion)
	set("Tenant", e.Tenant)
	set("Queue", e.Queue)
	set("Kind", e.KindName())
	number("Priority", uint64(e.Priority))
	number("Attempt", uint64(e.Attempt))
	number("Max-Attempts", uint64(e.MaxAttempts))
	set("Nominal-Time", e.NominalTime.UTC().Format(time.RFC3339Nano))
	number("Fencing", e.FencingNumber)
	if e.Step != "" {
		set("Step", e.Step)
	}
	if e.Item != nil {
		number("Item", uint64(*e.Item))
	}
	if e.PayloadRef != "" {
		set("Payload-Ref", e.PayloadRef)
	}
}

// headerText returns s unchanged if it is printable ASCII, and otherwise encodes it as
// RFC 2047 specifies.
func headerText(s string) string { return mime.QEncoding.Encode("utf-8", s) }

// isToken reports whether s is valid in an HTTP header name.
func isToken(s string) bool {
	for _, r := range s {
		switch {
		case r >= 'a' && r <= 'z', r >= 'A' && r <= 'Z', r >= '0' && r <= '9', strings.ContainsRune("!#$%&'*+-.^_`|~", r):
		default:
			return false
		}
	}
	return s != ""
}
