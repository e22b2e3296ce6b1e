package relay

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/api/errorinfo"
	"github.com/carillon-scheduler/carillon/internal/base/truncate"
)

// response is the result of one HTTP request.
type response struct {
	// err is set if the response is missing or incomplete.
	err error
	// sent means that the host may have received the request.
	sent bool
	// status is the HTTP status code, or 0 if there was no response. text is the
	// status line.
	status         int
	text, location string
	body           []byte
	retryAfter     time.Duration
}

// What a response says about the host, as the breaker's error. nil means that the host works, even if it rejects this execution.
var (
	errUnavailable = errors.New("host is unavailable")
	// errEndpointDown is for the endpoint error that brings the consecutive count to
	// Config.Failures, and errEndpointStillDown for each one after that.
	errEndpointDown      = errors.New("endpoint rejects every request")
	errEndpointStillDown = fmt.Errorf("%w (repeated)", errEndpointDown)
	// errInterrupted and errThrottled say nothing new about the host. errThrottled is the response to a request that was already
	// in flight when the host asked for a pause.
	errInterrupted = errors.New("interrupted")
	errThrottled   = errors.New("host is throttled")
)

// endpointError reports whether a status may be about the URL, which all executions share, rather than about one execution.
func endpointError(status int) bool {
	switch status {
	case http.StatusForbidden, http.StatusNotFound, http.StatusMethodNotAllowed:
		return true
	}
	return status >= 300 && status < 400
}

// throttles reports whether the response asks for a pause in all requests to the host.
func (a response) throttles() bool {
	return a.retryAfter > 0 && (a.status == http.StatusTooManyRequests || a.status == http.StatusServiceUnavailable)
}

// judge updates the throttle and the count of consecutive endpoint errors for a
// response, and returns what it says about the host.
func (r *Relay) judge(ctx context.Context, a response) error {
	switch {
	case a.err != nil && ctx.Err() != nil:
		return errInterrupted
	case a.throttles():
		if r.throttle.extend(a.retryAfter) {
			return errThrottled
		}
		r.config.Logger.Warn("host is throttled by Retry-After", "status", a.status, "for", a.retryAfter)
		return errUnavailable
	case a.err != nil || retryable(a.status):
		return errUnavailable
	case !endpointError(a.status):
		r.endpointErrors.Store(0)
		return nil
	}
	switch run, limit := r.endpointErrors.Add(1), int64(r.config.Failures); {
	case run > limit:
		return errEndpointStillDown
	case run == limit:
		return errEndpointDown
	}
	return nil
}

// retryable reports whether a status says that the same request may succeed later. 401 is about the secret, which all executions share.
func retryable(status int) bool {
	switch status {
	case http.StatusUnauthorized, http.StatusRequestTimeout, http.StatusTooEarly, http.StatusTooManyRequests:
		return true
	}
	return status >= 500
}

// outcome converts a response to a handler's return values.
func (r *Relay) outcome(ctx context.Context, e *client.Execution, a response, verdict error) ([]byte, error) {
	switch {
	case errors.Is(verdict, errInterrupted) && errors.Is(context.Cause(ctx), client.ErrAttemptTimeout):
		return nil, fmt.Errorf("%w: no complete response", client.ErrAttemptTimeout)
	case errors.Is(verdict, errInterrupted) && !a.sent:
		return nil, errorinfo.Unstarted(fmt.Errorf("stopped, %w", context.Cause(ctx)))
	case errors.Is(verdict, errInterrupted):
		return nil, fmt.Errorf("stopped, %w", context.Cause(ctx))
	case a.err != nil && !a.sent:
		return nil, errorinfo.Unstarted(fmt.Errorf("%w: nothing was sent: %w", client.SnoozeFor(r.config.Pause), a.err))
	case a.err != nil:
		return nil, a.err
	case a.status >= 200 && a.status < 300:
		return truncate.End(a.body), nil
	case a.status < 400:
		return nil, a.failure(fmt.Sprintf(": redirect to %q is not followed", a.location))
	}
	err := a.failure(bodyExcerpt(a.body))
	switch {
	case !retryable(a.status):
		return nil, client.NonRetryable(err)
	case a.retryAfter > e.Backoff:
		return nil, client.RetryAfter(err, a.retryAfter)
	}
	return nil, err
}

// failure returns an error that begins with the status line, and whose type is the status.
func (a response) failure(detail string) error {
	return errorinfo.WithType(errors.New(a.text+detail), fmt.Sprint("HTTP ", a.status))
}

// bodyExcerpt formats the start of a response body as a one-line suffix for an error.
func bodyExcerpt(body []byte) string {
	const most = 512
	text := strings.ToValidUTF8(string(body[:min(len(body), most)]), "")
	text = strings.Join(strings.FieldsFunc(text, func(r rune) bool { return unicode.IsSpace(r) || unicode.IsControl(r) }), " ")
	if text == "" {
		return ""
	}
	return ": " + text
}

// retryAfter parses the Retry-After header and caps it at limit. The header holds
// seconds or a date. A date is taken relative to the response's Date header, if there
// is one, so that clock skew does not matter.
func retryAfter(h http.Header, now time.Time, limit time.Duration) (time.Duration, bool) {
	text := strings.TrimSpace(h.Get("Retry-After"))
	if seconds, err := strconv.ParseUint(text, 10, 63); err == nil || errors.Is(err, strconv.ErrRange) {
		if seconds > uint64(limit/time.Second) {
			return limit, true
		}
		return time.Duration(seconds) * time.Second, true
	}
	at, err := http.ParseTime(text)
	if err != nil {
		return 0, false
	}
	if theirs, err := http.ParseTime(h.Get("Date")); err == nil {
		now = theirs
	}
	return max(0, min(limit, at.Sub(now))), true
}
