package admission

import (
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
)

// ipv6NetworkBits is the size of the IPv6 network that counts as one caller. A single host usually controls a whole /64.
const ipv6NetworkBits = 64

// proxies are the networks whose X-Forwarded-For header is trusted.
type proxies []netip.Prefix

func parseProxies(texts []string) (proxies, error) {
	parsed := make(proxies, len(texts))
	for i, text := range texts {
		prefix, err := netip.ParsePrefix(text)
		if addr, addrErr := netip.ParseAddr(text); addrErr == nil {
			prefix, err = netip.PrefixFrom(addr, addr.BitLen()), nil
		}
		if err != nil {
			return nil, fmt.Errorf("trusted-proxy: %q is not an IP address or a CIDR range such as 10.0.0.0/8", text)
		}
		// Callers' addresses are unmapped before they are compared, so ::ffff:10.0.0.0/104 must become 10.0.0.0/8.
		if bits := prefix.Bits() - 96; prefix.Addr().Is4In6() && bits >= 0 {
			prefix = netip.PrefixFrom(prefix.Addr().Unmap(), bits)
		}
		parsed[i] = prefix
	}
	return parsed, nil
}

func (p proxies) contain(addr netip.Addr) bool {
	return slices.ContainsFunc(p, func(prefix netip.Prefix) bool { return prefix.Contains(addr) })
}

// origin returns the IP address that r comes from.
func (p proxies) origin(r *http.Request) string {
	if len(p) > 0 {
		if peer, ok := parseHop(r.RemoteAddr); ok && p.contain(peer) {
			return p.forwardedFor(peer, r.Header.Values("X-Forwarded-For")).String()
		}
	}
	host, _, err := net.SplitHostPort(r.RemoteAddr)
	if err != nil {
		return r.RemoteAddr // an in-process connection has no port
	}
	return host
}

// forwardedFor returns the rightmost address in the X-Forwarded-For lines that is not a trusted proxy. Each proxy appends the address
// of its peer, so anything further left was written by the caller. If the list ends or is malformed before such an address, the
// result is the last proxy that was reached, starting with peer.
func (p proxies) forwardedFor(peer netip.Addr, lines []string) netip.Addr {
	for _, line := range slices.Backward(lines) {
		for line != "" {
			comma := strings.LastIndexByte(line, ',')
			entry := strings.Trim(line[comma+1:], " \t")
			line = line[:max(comma, 0)]
			if entry == "" {
				continue // HTTP allows empty list elements
			}
			hop, ok := parseHop(entry)
			if !ok {
				return peer
			}
			if !p.contain(hop) {
				return hop
			}
			peer = hop
		}
	}
	return peer
}

// parseHop parses an IP address, which some proxies write with a port or in brackets. It drops an IPv6 zone, which is arbitrary text.
func parseHop(text string) (netip.Addr, bool) {
	if withPort, err := netip.ParseAddrPort(text); err == nil {
		return withPort.Addr().Unmap().WithZone(""), true
	}
	if strings.HasPrefix(text, "[") && strings.HasSuffix(text, "]") {
		text = text[1 : len(text)-1]
	}
	addr, err := netip.ParseAddr(text)
	return addr.Unmap().WithZone(""), err == nil
}

// networkOf returns the name under which an address is limited: the address itself for IPv4, and its /64 for IPv6.
func networkOf(address string) string {
	if !strings.Contains(address, ":") {
		return address
	}
	addr, ok := parseHop(address)
	switch {
	case !ok:
		return address
	case addr.Is4() || addr.IsLoopback():
		return addr.String()
	}
	return netip.PrefixFrom(addr, ipv6NetworkBits).Masked().String()
}
