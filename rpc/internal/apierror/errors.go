// Package apierror builds the errors of the API, and maps every other error to one of them. It has the only tables of error codes.
package apierror

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connectproto"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/internal/api/access"
	"github.com/carillon-scheduler/carillon/internal/api/rpcerror"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// connectCodes maps the state machine's rejection codes to API codes. It is the only such table; package client has its
// inverse.
var connectCodes = map[result.Code]connect.Code{
	result.InvalidArgument:    connect.CodeInvalidArgument,
	result.NotFound:           connect.CodeNotFound,
	result.AlreadyExists:      connect.CodeAlreadyExists,
	result.Aborted:            connect.CodeAborted,
	result.FailedPrecondition: connect.CodeFailedPrecondition,
	result.ResourceExhausted:  connect.CodeResourceExhausted,
	// The old leader applied nothing, so a retry reaches the new one safely.
	result.StaleTerm: connect.CodeUnavailable,
	result.Sealed:    connect.CodeUnavailable,
	// The row changed between lookup and proposal. A retry looks it up again.
	result.Moved: connect.CodeUnavailable,
}

// HTTPStatus maps API codes to the HTTP statuses of REST. It differs from Connect's mapping where HTTP has a more specific
// status.
var HTTPStatus = map[connect.Code]int{
	connect.CodeCanceled:           499,
	connect.CodeInvalidArgument:    http.StatusBadRequest,
	connect.CodeDeadlineExceeded:   http.StatusGatewayTimeout,
	connect.CodeUnauthenticated:    http.StatusUnauthorized,
	connect.CodePermissionDenied:   http.StatusForbidden,
	connect.CodeNotFound:           http.StatusNotFound,
	connect.CodeAlreadyExists:      http.StatusConflict,
	connect.CodeAborted:            http.StatusConflict,
	connect.CodeFailedPrecondition: http.StatusPreconditionFailed,
	connect.CodeOutOfRange:         http.StatusGone,
	connect.CodeResourceExhausted:  http.StatusTooManyRequests,
	connect.CodeUnavailable:        http.StatusServiceUnavailable,
	connect.CodeUnimplemented:      http.StatusNotImplemented,
	connect.CodeInternal:           http.StatusInternalServerError,
}

// MovedRetryAfter is the retry hint for a rejection that an immediate retry is likely to get past.
const MovedRetryAfter = 100 * time.Millisecond

// InvalidArgument returns an invalid_argument error with one detail per violation.
func InvalidArgument(list []*carillonv1.FieldViolation) error {
	first := list[0]
	text := first.Description
	if first.Field != "" {
		text = first.Field + " " + first.Description
	}
	if n := len(list) - 1; n > 0 {
		text = fmt.Sprintf("%s (and %d more)", text, n)
	}
	err := connect.NewError(connect.CodeInvalidArgument, text)
	for _, violation := range list {
		err = WithDetail(err, violation)
	}
	return err
}

// InvalidField is InvalidArgument for one field.
func InvalidField(field, format string, args ...any) error {
	return InvalidArgument([]*carillonv1.FieldViolation{NewViolation(field, format, args...)})
}

// NewViolation describes a problem with a field. field is a path of proto names, and is sanitized because a name from a query may
// hold any bytes.
func NewViolation(field, format string, args ...any) *carillonv1.FieldViolation {
	return &carillonv1.FieldViolation{Field: CutText(field, limits.MaxViolationBytes), Description: CutText(fmt.Sprintf(format, args...), limits.MaxViolationBytes)}
}

// NotFound returns a not_found error.
func NotFound(format string, args ...any) error {
	return rpcerror.Wrap(connect.CodeNotFound, fmt.Errorf(format, args...))
}

// WithDetail returns err with msg attached. It panics if msg cannot be marshaled, which cannot happen for the API's own messages.
func WithDetail(err *connect.Error, msg proto.Message) *connect.Error {
	detail, detailErr := connectproto.NewErrorDetail(msg)
	if detailErr != nil {
		panic(fmt.Sprintf("marshal error detail %T: %v", msg, detailErr))
	}
	return err.WithDetail(detail)
}

func withRetryHint(err *connect.Error, after time.Duration) *connect.Error {
	return WithDetail(err, &carillonv1.RetryHint{RetryAfter: durationpb.New(after)})
}

// Header returns the HTTP header that accompanies err, or empty strings if there is none.
func Header(err *connect.Error) (name, value string) {
	if err.Code() == connect.CodeUnauthenticated {
		return "WWW-Authenticate", `Bearer realm="carillon"`
	}
	for _, detail := range rpcerror.Details(err) {
		if hint, ok := detail.(*carillonv1.RetryHint); ok {
			seconds := max(1, int64(math.Ceil(hint.RetryAfter.AsDuration().Seconds())))
			return "Retry-After", strconv.FormatInt(seconds, 10)
		}
	}
	return "", ""
}

// FromRefusal converts a rejection by the state machine to an API error.
func FromRefusal(r *result.Refusal) error {
	code, ok := connectCodes[r.Code]
	if !ok {
		return fmt.Errorf("refusal with unknown code %d: %s", r.Code, r.Message)
	}
	if code == connect.CodeInvalidArgument {
		return InvalidField(r.Field, "%s", r.Message)
	}
	err := connect.NewError(code, r.Message)
	switch code {
	case connect.CodeAlreadyExists:
		err = WithDetail(err, &carillonv1.IdempotencyConflict{Fields: r.Fields})
	case connect.CodeAborted:
		err = WithDetail(err, &carillonv1.VersionConflict{CurrentVersion: r.Version})
	case connect.CodeFailedPrecondition:
		if r.Field != "" {
			err = WithDetail(err, &carillonv1.FieldViolation{Field: r.Field, Description: r.Message})
		}
	case connect.CodeUnavailable:
		err = withRetryHint(err, MovedRetryAfter)
	case connect.CodeResourceExhausted:
		// An exhausted quota has no retry hint, because it lasts until the tenant's work finishes. Clients use the missing
		// hint to distinguish it from overload.
		if backend.IsDiskReserve(r) {
			err = withRetryHint(err, backend.DiskReserveRetryAfter)
		}
	}
	return err
}

// WithJobPrefix prefixes the field of an invalid_argument rejection with "job.", to match its path in the request.
func WithJobPrefix(r *result.Refusal) *result.Refusal {
	if r.Code != result.InvalidArgument || r.Field == "" {
		return r
	}
	out := *r
	out.Field = "job." + r.Field
	return &out
}

// From converts any handler error to a *connect.Error. If the error is unexpected, known is false and the result is a
// generic internal error; the original text belongs only in the log.
func From(err error) (apiErr *connect.Error, known bool) {
	if errors.As(err, &apiErr) {
		return rpcerror.PassOn(apiErr), true
	}
	var (
		unavailable *shard.Unavailable
		overloaded  *shard.Overloaded
		limited     *access.Limited
		refused     *shard.Refused
		corrupt     *shard.CorruptError
	)
	switch {
	case errors.As(err, &unavailable) && unavailable.Ambiguous:
		// A retry hint would promise that nothing was applied.
		return rpcerror.Wrap(connect.CodeUnavailable,
			fmt.Errorf("%w; it may have been applied: retry with the same identity (id or idempotency key)", unavailable)), true
	case unavailable != nil:
		return withRetryHint(rpcerror.Wrap(connect.CodeUnavailable, unavailable), unavailable.RetryAfter), true
	case errors.As(err, &overloaded):
		return withRetryHint(rpcerror.Wrap(connect.CodeResourceExhausted, overloaded), overloaded.RetryAfter), true
	case errors.As(err, &limited):
		return withRetryHint(rpcerror.Wrap(connect.CodeResourceExhausted, limited), limited.RetryAfter), true
	case errors.As(err, &refused):
		if errors.As(FromRefusal(refused.Refusal), &apiErr) {
			return apiErr, true
		}
	case errors.As(err, &corrupt):
		return rpcerror.Wrap(connect.CodeInternal, corrupt), true
	case errors.Is(err, context.Canceled):
		return connect.NewError(connect.CodeCanceled, "the caller cancelled the request or disconnected"), true
	case errors.Is(err, context.DeadlineExceeded):
		return connect.NewError(connect.CodeDeadlineExceeded,
			"the deadline passed; the outcome is unknown: retry with the same identity (id or idempotency key)"), true
	}
	return connect.NewError(connect.CodeInternal, "internal error"), false
}

// WithPrefix returns the API's form of err, with text before its message.
func WithPrefix(text string, err error) error {
	apiErr, _ := From(err)
	prefixed := connect.NewError(apiErr.Code(), text+apiErr.Message())
	for _, detail := range rpcerror.Details(apiErr) {
		prefixed = WithDetail(prefixed, detail)
	}
	return prefixed
}

// Item converts an error to the result of one batch item.
func Item(err error) *carillonv1.ItemError {
	apiErr, _ := From(err)
	item := &carillonv1.ItemError{Code: apiErr.Code().String(), Message: apiErr.Message()}
	for _, detail := range rpcerror.Details(apiErr) {
		switch value := detail.(type) {
		case *carillonv1.FieldViolation:
			if item.Field == "" {
				item.Field = value.Field
			}
		case *carillonv1.IdempotencyConflict:
			if len(value.Fields) > 0 {
				item.Field = value.Fields[0]
			}
		case *carillonv1.RetryHint:
			item.RetryAfter = value.RetryAfter
		}
	}
	return item
}

// CutText returns s as valid UTF-8 of at most limit bytes, without NULs. It is for text that must be repaired rather than
// rejected, such as a worker's error message.
func CutText(s string, limit int) string {
	if !utf8.ValidString(s) {
		s = strings.ToValidUTF8(s, "�")
	}
	s = strings.ReplaceAll(s, "\x00", "�")
	if len(s) <= limit {
		return s
	}
	for limit > 0 && !utf8.RuneStart(s[limit]) {
		limit--
	}
	return s[:limit]
}
