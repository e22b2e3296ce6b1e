package call

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/carillon-scheduler/carillon/internal/api/warning"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// These limits keep a response's headers within the 4 KiB that proxies commonly allow.
const (
	maxWarnings     = 5
	maxWarningBytes = 600
)

// Warning is a warning that a call has collected.
type Warning struct {
	*carillonv1.Warning
	// ofState is set if the warning depends on stored state, so that a retry of the call may not get it.
	ofState bool
}

func NewWarning(ofState bool, code, format string, args []any) Warning {
	text := fmt.Sprintf(format, args...)
	if len(text) > maxWarningBytes {
		text = text[:maxWarningBytes-len("...")] + "..."
	}
	return Warning{&carillonv1.Warning{Code: code, Message: strings.ToValidUTF8(text, "")}, ofState}
}

// Warn adds a warning that follows from the request alone. It is sent only if the call succeeds. Warnings are not redacted, so
// they must not quote payloads, headers or error text.
func Warn(ctx context.Context, code, format string, args ...any) {
	c := From(ctx)
	c.Warnings = append(c.Warnings, NewWarning(false, code, format, args))
}

// WarnOfState is warn for a warning that depends on stored state.
func WarnOfState(ctx context.Context, code, format string, args ...any) {
	c := From(ctx)
	c.Warnings = append(c.Warnings, NewWarning(true, code, format, args))
}

// WarnOfTrimmedEvents warns on the last page of a newest-first list if it lacks the items before knownFromMS, which may be 0.
func WarnOfTrimmedEvents(ctx context.Context, nextPageToken string, knownFromMS int64) {
	if nextPageToken == "" && knownFromMS != 0 {
		WarnOfState(ctx, "events_trimmed", "the newest-first order reaches back only to %s, where the event log ends "+
			"(after 24 hours by default); to see older ones, list again without that order", time.UnixMilli(knownFromMS).UTC().Format(time.RFC3339))
	}
}

// SendWarnings puts the first warning of each code into the response's headers and, where that does not make the body differ
// between retries, into its warnings field.
func (c *Call) SendWarnings(req, res proto.Message) {
	_, mustRepeat := req.(*carillonv1.CreateJobRequest)
	if keyed, ok := req.(interface{ GetIdempotencyKey() string }); ok && keyed.GetIdempotencyKey() != "" {
		mustRepeat = true
	}
	body := res.ProtoReflect()
	if wrapper, ok := res.(interface{ GetJob() *carillonv1.Job }); ok && warningsField(body) == nil && wrapper.GetJob() != nil {
		body = wrapper.GetJob().ProtoReflect()
	}
	var codes []string
	for _, w := range c.Warnings {
		if len(codes) == maxWarnings || slices.Contains(codes, w.Code) {
			continue
		}
		codes = append(codes, w.Code)
		warning.Add(c.Header, w.Warning)
		if field := warningsField(body); field != nil && (!w.ofState || !mustRepeat) {
			body.Mutable(field).List().Append(protoreflect.ValueOfMessage(w.ProtoReflect()))
		}
	}
}

func warningsField(m protoreflect.Message) protoreflect.FieldDescriptor {
	return m.Descriptor().Fields().ByName("warnings")
}
