// Package validate checks the fields that the requests of several services have in common, and converts them to their stored form.
// A handler collects all problems with its request in one Violations.
package validate

import (
	"context"
	"fmt"
	"strings"
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/apierror"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
)

// Violations collects up to limits.MaxViolations problems with a request. Its methods check one field each, and many also return
// the field's stored form. The zero value is ready to use.
type Violations struct {
	List     []*carillonv1.FieldViolation
	Warnings []call.Warning
	// ifNew are the violations of rules that do not apply to a repeated request.
	ifNew []*carillonv1.FieldViolation
}

// AddIfNew records a violation of a rule that an earlier release did not have. Validation continues, so that the request can be
// hashed and recognized if it was accepted before.
func (v *Violations) AddIfNew(field, format string, args ...any) {
	if len(v.ifNew) < limits.MaxViolations {
		v.ifNew = append(v.ifNew, apierror.NewViolation(field, format, args...))
	}
}

// TakeIfNew removes the violations of AddIfNew, which Err otherwise reports, and returns them.
func (v *Violations) TakeIfNew() (taken []*carillonv1.FieldViolation) {
	taken, v.ifNew = v.ifNew, nil
	return taken
}

// Add records a violation.
func (v *Violations) Add(field, format string, args ...any) {
	if len(v.List) < limits.MaxViolations {
		v.List = append(v.List, apierror.NewViolation(field, format, args...))
	}
}

// Err is nil, or an invalid_argument with a detail for each violation.
func (v *Violations) Err() error {
	if len(v.List) > 0 {
		return apierror.InvalidArgument(v.List)
	}
	if len(v.ifNew) > 0 {
		return apierror.InvalidArgument(v.ifNew)
	}
	return nil
}

// IsNameByte reports whether c is allowed in an id or name. The separator in execution ids and the terminator in storage keys
// are not.
func IsNameByte(c byte) bool {
	switch {
	case 'a' <= c && c <= 'z', 'A' <= c && c <= 'Z', '0' <= c && c <= '9':
		return true
	}
	switch c {
	case '.', '_', ':', '@', '+', '{', '}', '-':
		return true
	}
	return false
}

// Name checks a required id or name.
func (v *Violations) Name(field, s string) {
	if s == "" {
		v.Add(field, "is required: 1 to %d characters of [A-Za-z0-9._:@+{}-]", limits.MaxIDBytes)
		return
	}
	for i := range len(s) {
		if !IsNameByte(s[i]) {
			v.Add(field, "has %q at position %d; allowed characters are [A-Za-z0-9._:@+{}-]", characterAt(s, i), i)
			return
		}
	}
	if len(s) > limits.MaxIDBytes {
		v.Add(field, "has %d characters; at most %d are allowed", len(s), limits.MaxIDBytes)
	}
}

// characterAt returns the character that begins at byte i, or only that byte if it is not UTF-8.
func characterAt(s string, i int) string {
	_, size := utf8.DecodeRuneInString(s[i:])
	return s[i : i+size]
}

// OptionalName checks an id or a name that may be empty.
func (v *Violations) OptionalName(field, s string) {
	if s != "" {
		v.Name(field, s)
	}
}

// Key checks an idempotency key, request id or claim id, which may be empty.
func (v *Violations) Key(field, s string) { v.Printable(field, s, limits.MaxKeyBytes) }

// Printable checks a text of printable ASCII that may be empty.
func (v *Violations) Printable(field, s string, limit int) {
	if len(s) > limit {
		v.Add(field, "has %d bytes; at most %d are allowed", len(s), limit)
		return
	}
	for i := range len(s) {
		if s[i] < 0x20 || s[i] > 0x7e {
			v.Add(field, "has %q at position %d; only printable ASCII is allowed", characterAt(s, i), i)
			return
		}
	}
}

// Text checks a text of at most limit bytes, valid UTF-8 without NUL, that may be empty.
func (v *Violations) Text(field, s string, limit int) {
	switch {
	case len(s) > limit:
		v.Add(field, "has %d bytes; at most %d are allowed", len(s), limit)
	case !utf8.ValidString(s):
		v.Add(field, "is not valid UTF-8")
	case strings.IndexByte(s, 0) >= 0:
		v.Add(field, "contains a NUL character")
	}
}

// Size checks the length of opaque bytes.
func (v *Violations) Size(field string, n, limit int) {
	if n > limit {
		v.Add(field, "has %d bytes; at most %d are allowed", n, limit)
	}
}

// Duration returns d in milliseconds, rounded up, or def when d is unset. It must be within [low, high].
func (v *Violations) Duration(field string, d *durationpb.Duration, def, low, high time.Duration) int64 {
	if d == nil {
		return def.Milliseconds()
	}
	ms, ok := durationMS(d)
	if !ok || ms < low.Milliseconds() || ms > high.Milliseconds() {
		v.Add(field, "is %s; it must be %s to %s", ShowDuration(d), limits.ShowSpan(low), limits.ShowSpan(high))
		return 0
	}
	return ms
}

// Instant returns t in milliseconds since 1970, rounded up so that nothing is early, and 0 when t is unset.
func (v *Violations) Instant(field string, t *timestamppb.Timestamp, nowMS int64) int64 {
	if t == nil {
		return 0
	}
	if t.CheckValid() != nil {
		v.Add(field, "is not a valid timestamp")
		return 0
	}
	ms := t.Seconds*1000 + (int64(t.Nanos)+999_999)/1_000_000
	switch {
	case ms <= 0:
		v.Add(field, "is %s; it must be after 1970-01-01T00:00:00Z", t.AsTime().Format(time.RFC3339))
		return 0
	case ms > nowMS+limits.Horizon.Milliseconds():
		v.Add(field, "is %s; it must be at most 100 years ahead", t.AsTime().Format(time.RFC3339))
		return 0
	}
	return ms
}

// PageSize returns the size of a page.
func (v *Violations) PageSize(n int32) int {
	switch {
	case n == 0:
		return limits.DefaultPageSize
	case n < 0 || n > limits.MaxPageSize:
		v.Add("page_size", "is %d; it must be 1 to %d, or 0 for the default of %d", n, limits.MaxPageSize, limits.DefaultPageSize)
	}
	return int(n)
}

// durationMS converts d to milliseconds, rounding away from zero so that nothing runs early and a negative duration stays
// negative. It returns false if d is malformed or too large for a time.Duration.
func durationMS(d *durationpb.Duration) (int64, bool) {
	// An int64 of nanoseconds ends after 292 years; d.AsDuration would saturate silently.
	const most = 290 * 366 * 24 * 3600
	if d.CheckValid() != nil || d.Seconds > most || d.Seconds < -most {
		return 0, false
	}
	ns := int64(d.Nanos)
	switch {
	case ns > 0:
		ns += 999_999
	case ns < 0:
		ns -= 999_999
	}
	return d.Seconds*1000 + ns/1_000_000, true
}

func ShowDuration(d *durationpb.Duration) string {
	if _, ok := durationMS(d); !ok {
		return fmt.Sprintf("%d s", d.Seconds)
	}
	return d.AsDuration().String()
}

// Warn collects a warning during validation. Only finish passes it on to the call.
func (v *Violations) Warn(code, format string, args ...any) {
	v.Warnings = append(v.Warnings, call.NewWarning(false, code, format, args))
}

// Finish returns the violations as an error or, if there are none, adds the collected warnings to the call.
func (v *Violations) Finish(ctx context.Context) error {
	err := v.Err()
	if err == nil && len(v.Warnings) > 0 {
		c := call.From(ctx)
		c.Warnings = append(c.Warnings, v.Warnings...)
	}
	return err
}
