package client

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"syscall"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/carillon-scheduler/carillon/client/internal/transport"
	"github.com/carillon-scheduler/carillon/internal/api/rpcerror"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// Sentinel errors for failed calls. Test for them with [errors.Is], and use
// [errors.As] with an [*Error] for the details.
var (
	// ErrInvalid means that a field is malformed or out of range (see
	// [Error.Violations]), or that the request is too large for a proxy.
	ErrInvalid = errors.New("invalid argument")
	// ErrNotFound means that the job, execution, queue or tenant does not exist.
	ErrNotFound = errors.New("not found")
	// ErrAlreadyExists means that the id or idempotency key was already used for a
	// different request. See [Error.Fields].
	ErrAlreadyExists = errors.New("already exists")
	// ErrVersionConflict means that the expected version is not the current one. See
	// [Error.CurrentVersion].
	ErrVersionConflict = errors.New("version conflict")
	// ErrFailedPrecondition means that the current state does not allow the operation.
	ErrFailedPrecondition = errors.New("failed precondition")
	// ErrStaleLease means that a lease token is no longer valid, because the execution
	// has ended or was delivered again. It also matches [ErrFailedPrecondition].
	ErrStaleLease = fmt.Errorf("stale lease: %w", ErrFailedPrecondition)
	// ErrOverloaded means that the server is shedding load or is short of disk space, a
	// rate limit is exceeded or the tenant's quota is full. The last try was not applied. A full quota
	// is not retried and has no [Error.RetryAfter], because capacity returns only when some
	// of the tenant's work ends.
	ErrOverloaded = errors.New("overloaded")
	// ErrUnavailable means that no node could serve the call and there was no time
	// left to retry. A try that was still running at the deadline gives
	// [context.DeadlineExceeded] instead. In both cases the call may have been
	// applied, unless [Error.NotApplied] is set, so repeat it with the same
	// idempotency key.
	ErrUnavailable = errors.New("unavailable")
	// ErrUnauthenticated means that credentials are missing or were not accepted.
	ErrUnauthenticated = errors.New("unauthenticated")
	// ErrPermissionDenied means that the credentials do not allow the operation.
	ErrPermissionDenied = errors.New("permission denied")
)

// ErrTLS means that the server's certificate could not be verified, that the server
// refused the client's, or that only one side uses TLS. A call fails with it as soon as
// every address has had such a failure, because waiting would not help. It also matches
// [ErrUnavailable].
var ErrTLS = fmt.Errorf("TLS failure: %w", ErrUnavailable)

// ErrCreateDeadline means that the deadline of [WithCreateBefore] has passed, and the
// server has no receipt for the create. An earlier try can have succeeded only if it was
// more than 24 hours ago. It also matches [ErrFailedPrecondition].
var ErrCreateDeadline = fmt.Errorf("create deadline passed: %w", ErrFailedPrecondition)

// kinds maps API codes to sentinel errors; it is the inverse of the server's table.
// The deadline is sent to the server, which may notice its expiry first, so that code
// maps to the context's error.
var kinds = map[connect.Code]error{
	connect.CodeInvalidArgument:    ErrInvalid,
	connect.CodeNotFound:           ErrNotFound,
	connect.CodeAlreadyExists:      ErrAlreadyExists,
	connect.CodeAborted:            ErrVersionConflict,
	connect.CodeFailedPrecondition: ErrFailedPrecondition,
	connect.CodeResourceExhausted:  ErrOverloaded,
	connect.CodeUnavailable:        ErrUnavailable,
	connect.CodeDeadlineExceeded:   context.DeadlineExceeded,
	connect.CodeUnauthenticated:    ErrUnauthenticated,
	connect.CodePermissionDenied:   ErrPermissionDenied,
}

// Error describes why a call, or one item of a batch, failed. It matches the package's
// sentinel errors with [errors.Is].
type Error struct {
	// Code is the Connect status code.
	Code connect.Code
	// Message is a human-readable description.
	Message string
	// Violations lists the invalid fields for [ErrInvalid], and for
	// [ErrFailedPrecondition] if a field caused it.
	Violations []Violation
	// Fields lists, for [ErrAlreadyExists], the fields in which this request differs
	// from the earlier one, as far as the server can tell.
	Fields []string
	// CurrentVersion is the stored version, for [ErrVersionConflict].
	CurrentVersion uint64
	// RetryAfter is the minimum time to wait before retrying, or 0 if the server gave
	// no hint.
	RetryAfter time.Duration
	// NotApplied is true if every try is known to have had no effect. If it is false,
	// the call may or may not have been applied.
	NotApplied bool

	// kind is a sentinel error to match in addition to the code's own, or nil.
	kind error
	// fromServer is true if the server sent the error, and false if it arose in
	// transport.
	fromServer bool
	// isolated is true if the node reported that it cannot reach a majority.
	isolated bool
	// hinted is true if the server sent a retry hint.
	hinted bool
	// refused is true if the server refused a create, and no earlier try may have been applied.
	refused bool
	// ofItem is true if the error is that of one item in a batch.
	ofItem bool
	cause  error
}

// Violation names a field of a request and what is wrong with it.
type Violation struct {
	Field, Description string
}

// Error returns the code, the message and any offending fields.
func (e *Error) Error() string {
	var b strings.Builder
	code := e.Code.String()
	b.WriteString(code)
	if e.Message != "" && e.Message != code {
		// Some of the server's messages begin with their code.
		b.WriteString(": " + strings.TrimPrefix(e.Message, code+": "))
	}
	for _, v := range e.Violations {
		// Leave out violations that the message already covers, as it always does for
		// a failed precondition.
		if e.Code != connect.CodeFailedPrecondition && (!strings.Contains(e.Message, v.Description) || !strings.Contains(e.Message, v.Field)) {
			fmt.Fprintf(&b, "; %s: %s", v.Field, v.Description)
		}
	}
	if len(e.Fields) > 0 {
		fmt.Fprintf(&b, " (differs in %s)", strings.Join(e.Fields, ", "))
	}
	if version := fmt.Sprintf("version %d", e.CurrentVersion); e.CurrentVersion > 0 && !strings.Contains(e.Message, version) {
		fmt.Fprintf(&b, " (current version is %d)", e.CurrentVersion)
	}
	return b.String()
}

// Is reports whether e matches one of the package's sentinel errors.
func (e *Error) Is(target error) bool {
	if target == ErrCreateDeadline {
		return e.Code == connect.CodeFailedPrecondition && len(e.Violations) > 0 && e.Violations[0].Field == "create_before"
	}
	if target == ErrEarlierItemFailed {
		return e.ofItem && e.Code == connect.CodeFailedPrecondition && len(e.Violations) > 0 && strings.HasSuffix(e.Violations[0].Field, "sequence_key")
	}
	return target == kinds[e.Code] || e.kind != nil && errors.Is(e.kind, target)
}

// Unwrap returns the underlying Connect, transport or context error, if any.
func (e *Error) Unwrap() error { return e.cause }

// newError converts the error of a Connect call to an *Error.
func newError(err error) *Error {
	e := &Error{Code: connect.CodeOf(err), Message: err.Error(), cause: err}
	e.NotApplied = transport.IsDialError(err) || errors.Is(err, transport.ErrTooLarge)
	if why := transport.ExplainTLS(err); why != "" {
		e.Code, e.Message, e.NotApplied, e.kind = connect.CodeUnavailable, why, true, ErrTLS
		return e
	}
	var connectErr *connect.Error
	if !errors.As(err, &connectErr) {
		switch {
		case errors.Is(err, context.Canceled):
			e.Code = connect.CodeCanceled
		case errors.Is(err, context.DeadlineExceeded):
			e.Code = connect.CodeDeadlineExceeded
		}
		return e
	}
	if e.Code == connect.CodeCanceled && (errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)) {
		e.Code = connect.CodeUnavailable // Connect reports a broken connection as a server would see it
	}
	e.Message = connectErr.Message()
	for _, detail := range rpcerror.Details(connectErr) {
		switch d := detail.(type) {
		case *carillonv1.FieldViolation:
			e.Violations = append(e.Violations, Violation{Field: d.GetField(), Description: d.GetDescription()})
		case *carillonv1.IdempotencyConflict:
			e.Fields = d.GetFields()
		case *carillonv1.VersionConflict:
			e.CurrentVersion = d.GetCurrentVersion()
		case *carillonv1.RetryHint:
			e.RetryAfter, e.NotApplied, e.hinted = d.GetRetryAfter().AsDuration(), true, true
		}
	}
	return e
}

// newItemError converts the error of one batch item. A code that this library does not
// know becomes CodeUnknown.
func newItemError(item *carillonv1.ItemError) *Error {
	e := &Error{Code: connect.CodeUnknown, Message: item.GetMessage(), fromServer: true, ofItem: true}
	if err := e.Code.UnmarshalText([]byte(item.GetCode())); err != nil {
		e.Code, e.Message = connect.CodeUnknown, item.GetCode()+": "+item.GetMessage()
	}
	if item.GetRetryAfter() != nil {
		e.RetryAfter, e.NotApplied, e.hinted = item.GetRetryAfter().AsDuration(), true, true
	}
	switch field := item.GetField(); {
	case field == "":
	case e.Code == connect.CodeInvalidArgument, e.Code == connect.CodeFailedPrecondition:
		e.Violations = []Violation{{Field: field, Description: item.GetMessage()}}
	case e.Code == connect.CodeAlreadyExists:
		e.Fields = []string{field}
	}
	return e
}

// ofLease marks a failed precondition as ErrStaleLease, which is what it means for a
// heartbeat or completion.
func (e *Error) ofLease() *Error {
	if e.Code == connect.CodeFailedPrecondition {
		e.kind = ErrStaleLease
	}
	return e
}

// CreatedNothing reports, for an error of [Client.BatchCreateJobs] or one of its items,
// whether no try can have created a job. Unlike NotApplied, it also covers final refusals
// such as an invalid field or a full quota.
func (e *Error) CreatedNothing() bool { return e.NotApplied || e.refused }

// ofCreate records whether the server has refused one try of a create.
func (e *Error) ofCreate() *Error {
	e.refused = e.isRefusal()
	return e
}

// isRefusal reports whether the server has declined the last try of a create.
func (e *Error) isRefusal() bool {
	switch e.Code {
	case connect.CodeInvalidArgument, connect.CodeAlreadyExists, connect.CodeFailedPrecondition,
		connect.CodeResourceExhausted, connect.CodeUnauthenticated, connect.CodePermissionDenied:
		return e.fromServer
	default:
		return false
	}
}

// shouldFailOver reports whether the call might succeed on another node.
func (e *Error) shouldFailOver() bool {
	switch e.Code {
	case connect.CodeUnavailable, connect.CodeDeadlineExceeded:
		return true
	case connect.CodeUnknown, connect.CodeInternal, connect.CodeCanceled:
		return !e.fromServer
	default:
		return false
	}
}

// overload reports whether the server shed the call or was too slow for it, so that a retry would add to its load.
// A rate limit is not overload: the server is healthy, and its hint paces the retries.
func (e *Error) overload() bool {
	return e.Code == connect.CodeResourceExhausted && !strings.Contains(e.Message, "rate limit") || e.Code == connect.CodeDeadlineExceeded
}

// needsCredentials reports whether err could be cured by another token or other grants.
// The denial of one item in a worker's report could not: it is about that lease.
func needsCredentials(err error) bool {
	var failed *Error
	return errors.As(err, &failed) &&
		(failed.Code == connect.CodeUnauthenticated || failed.Code == connect.CodePermissionDenied && !failed.ofItem)
}

// retryable reports whether the call may be sent again. A call that is not idempotent
// is retried only if it is known not to have been applied.
func (e *Error) retryable(idempotent bool) bool {
	if !idempotent && !e.NotApplied {
		return false
	}
	switch e.Code {
	case connect.CodeUnavailable, connect.CodeDeadlineExceeded:
		return true
	case connect.CodeResourceExhausted:
		// Without a retry hint, the cause is a quota or a message size limit, and a
		// retry would fail in the same way.
		return e.hinted
	case connect.CodeUnknown, connect.CodeInternal, connect.CodeCanceled:
		// The connection broke, or the server reset it, while the response was being
		// read.
		return !e.fromServer
	default:
		return false
	}
}
