package admission

import "fmt"

// A RateLimiter limits the calls that one node serves for an address, an identity or a tenant, and raises alarms when one caller causes a
// burst of denials or not-found responses. The API calls it through [access.Limiter] on every request.
//
// All state is in memory, local to the node and bounded. A RateLimiter is safe for concurrent use.

// maxRate is the highest limit that can be set, in calls per second.
const maxRate = 10_000_000

// RateLimits are a node's rate limits in calls per second. Zero means no limit.
type RateLimits struct {
	Address, Identity, Tenant int
	// TrustedProxies lists the addresses and CIDR ranges whose X-Forwarded-For header is used.
	TrustedProxies []string
}

// Validate checks the limits. An error starts with the name of the flag at fault.
func (l RateLimits) Validate() error {
	for flag, rate := range map[string]int{"address": l.Address, "identity": l.Identity, "tenant": l.Tenant} {
		if rate < 0 || rate > maxRate {
			return fmt.Errorf("rate-limit-%s: must be between 0 and %d, got %d", flag, maxRate, rate)
		}
	}
	_, err := parseProxies(l.TrustedProxies)
	return err
}
