package rpc

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/carillon-scheduler/carillon/internal/warning"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// These limits keep a response's headers within the 4 KiB that proxies commonly allow.
const (
	maxWarnings     = 5
	maxWarningBytes = 600
)

// callWarning is a warning that a call has collected.
type callWarning struct {
	*carillonv1.Warning
	// ofState is set if the warning depends on stored state, so that a retry of the call may not get it.
	ofState bool
}

func newWarning(ofState bool, code, format string, args []any) callWarning {
	text := fmt.Sprintf(format, args...)
	if len(text) > maxWarningBytes {
		text = text[:maxWarningBytes-len("...")] + "..."
	}
	return callWarning{&carillonv1.Warning{Code: code, Message: strings.ToValidUTF8(text, "")}, ofState}
}

// warn adds a warning that follows from the request alone. It is sent only if the call succeeds. Warnings are not redacted, so
// they must not quote payloads, headers or error text.
func warn(ctx context.Context, code, format string, args ...any) {
	c := callOf(ctx)
	c.warnings = append(c.warnings, newWarning(false, code, format, args))
}

// warnOfState is warn for a warning that depends on stored state.
func warnOfState(ctx context.Context, code, format string, args ...any) {
	c := callOf(ctx)
	c.warnings = append(c.warnings, newWarning(true, code, format, args))
}

// warn collects a warning during validation. Only finish passes it on to the call.
func (v *violations) warn(code, format string, args ...any) {
	v.warnings = append(v.warnings, newWarning(false, code, format, args))
}

// finish returns the violations as an error or, if there are none, adds the collected warnings to the call.
func (v *violations) finish(ctx context.Context) error {
	err := v.err()
	if err == nil && len(v.warnings) > 0 {
		c := callOf(ctx)
		c.warnings = append(c.warnings, v.warnings...)
	}
	return err
}

// sendWarnings puts the first warning of each code into the response's headers and, where that does not make the body differ
// between retries, into its warnings field.
func (c *call) sendWarnings(req, res proto.Message) {
	_, mustRepeat := req.(*carillonv1.CreateJobRequest)
	if keyed, ok := req.(interface{ GetIdempotencyKey() string }); ok && keyed.GetIdempotencyKey() != "" {
		mustRepeat = true
	}
	body := res.ProtoReflect()
	if wrapper, ok := res.(interface{ GetJob() *carillonv1.Job }); ok && warningsField(body) == nil && wrapper.GetJob() != nil {
		body = wrapper.GetJob().ProtoReflect()
	}
	var codes []string
	for _, w := range c.warnings {
		if len(codes) == maxWarnings || slices.Contains(codes, w.Code) {
			continue
		}
		codes = append(codes, w.Code)
		warning.Add(c.header, w.Warning)
		if field := warningsField(body); field != nil && (!w.ofState || !mustRepeat) {
			body.Mutable(field).List().Append(protoreflect.ValueOfMessage(w.ProtoReflect()))
		}
	}
}

func warningsField(m protoreflect.Message) protoreflect.FieldDescriptor {
	return m.Descriptor().Fields().ByName("warnings")
}
