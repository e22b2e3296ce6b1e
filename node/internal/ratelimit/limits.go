// Package ratelimit limits the calls that one node serves for an address, an identity or a tenant.
package ratelimit

import (
	"fmt"
	"net/netip"
)

// MaxRate is the highest limit that can be set, in calls per second.
const MaxRate = 10_000_000

// Limits are a node's rate limits in calls per second. Zero means no limit.
type Limits struct {
	Address, Identity, Tenant int
	// TrustedProxies lists the addresses and CIDR ranges whose X-Forwarded-For header is believed.
	TrustedProxies []string
}

// Validate checks the limits. An error starts with the name of the flag at fault.
func (l Limits) Validate() error {
	for flag, rate := range map[string]int{"address": l.Address, "identity": l.Identity, "tenant": l.Tenant} {
		if rate < 0 || rate > MaxRate {
			return fmt.Errorf("rate-limit-%s: must be between 0 and %d, got %d", flag, MaxRate, rate)
		}
	}
	_, err := parseProxies(l.TrustedProxies)
	return err
}

func parseProxies(texts []string) ([]netip.Prefix, error) {
	proxies := make([]netip.Prefix, len(texts))
	for i, text := range texts {
		var err error
		if addr, addrErr := netip.ParseAddr(text); addrErr == nil {
			proxies[i] = netip.PrefixFrom(addr.Unmap(), addr.Unmap().BitLen())
		} else if proxies[i], err = netip.ParsePrefix(text); err != nil {
			return nil, fmt.Errorf("trusted-proxy: %q is not an IP address or a CIDR range such as 10.0.0.0/8", text)
		}
	}
	return proxies, nil
}
