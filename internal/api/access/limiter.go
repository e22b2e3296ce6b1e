package access

import (
	"net/http"
	"time"
)

// Caller is the origin of a call.
type Caller struct {
	// Identity is the principal's name, or Anonymous.
	Identity string
	// Address is the result of Limiter.Address.
	Address string
}

// Limited is the error for a call that exceeds a rate limit. Nothing was done.
type Limited struct {
	// Reason names the limit, such as `tenant "acme" exceeds 100 calls per second`.
	Reason     string
	RetryAfter time.Duration
}

func (e *Limited) Error() string { return "rate limited: " + e.Reason }

// Incident is a response that, in large numbers, suggests a misconfigured or probing caller.
type Incident uint8

const (
	// Unauthenticated is a call without valid credentials, and Denied one without permission.
	Unauthenticated Incident = iota + 1
	Denied
	// WouldDeny is either of those on a call that was served because the mode is Report.
	WouldDeny
	// NotFound is a call for something that does not exist.
	NotFound
)

// Limiter applies one node's rate limits. It is safe for concurrent use and never blocks. Its errors are *Limited.
type Limiter interface {
	// Address returns the IP address that r comes from. It uses X-Forwarded-For only if r comes through a trusted proxy.
	Address(r *http.Request) string
	// TakeCaller charges n calls to the caller's address and, unless the caller is anonymous, to its identity.
	TakeCaller(c Caller, n int) error
	// TakeTenant charges n calls to a tenant.
	TakeTenant(tenant string, n int) error
	// TakeFailure charges a failed authentication to an address. Valid credentials from that address are not affected.
	TakeFailure(address string) error
	// Observe counts an incident toward the metrics and the alarms for bursts.
	Observe(c Caller, incident Incident)
}
