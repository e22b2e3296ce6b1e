package relay

import (
	"errors"
	"fmt"
	"time"

	"github.com/sony/gobreaker/v2"
)

// outageMemory is how long an outage is reported after the next request was possible. Without it, a relay whose executions other
// relays have delivered would never recover.
const outageMemory = 2 * time.Minute

type outage struct {
	err   error
	until time.Time
}

// Err returns why the relay cannot deliver as configured, or nil: a secret file is unusable, or a recent request could not connect or
// left the circuit breaker open. The error has neither the URL's path nor a response's body.
func (r *Relay) Err() error {
	if o := r.outage.Load(); o != nil && time.Now().Before(o.until) {
		return o.err
	}
	_, err := r.secrets.current()
	return err
}

// recordHealth notes a response whose verdict the breaker has received.
func (r *Relay) recordHealth(a response, verdict error) {
	cause := a.err
	switch {
	case verdict == nil:
		r.outage.Store(nil)
		return
	case errors.Is(verdict, errInterrupted), a.sent && r.breaker.states.State() == gobreaker.StateClosed:
		return
	case a.status != 0:
		cause = fmt.Errorf("status %d", a.status)
	case a.sent: // the error may quote what the host sent
		cause = errors.New("no valid response")
	}
	r.outage.Store(&outage{fmt.Errorf("post to %s: %w", r.url.Host, cause), time.Now().Add(max(r.config.Pause, a.retryAfter) + outageMemory)})
}
