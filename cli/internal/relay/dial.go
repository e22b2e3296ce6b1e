package relay

import (
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"syscall"
	"time"

	"golang.org/x/net/http/httpproxy"
)

// newHTTPClient returns a client that enforces the address and redirect rules in
// config. It follows the proxy variables of the environment.
func newHTTPClient(config Config) *http.Client {
	dialer := net.Dialer{Timeout: 10 * time.Second, KeepAlive: 15 * time.Second}
	router := &proxyRouter{
		proxied: newTransport(dialer), proxyFor: httpproxy.FromEnvironment().ProxyFunc(),
		allowPrivate: config.AllowPrivate, lookup: net.DefaultResolver.LookupNetIP,
	}
	router.proxied.Proxy = router.checkedProxy
	if !config.AllowPrivate {
		// Check after DNS resolution, so that a host name cannot lead to a private
		// address.
		dialer.Control = func(_, address string, _ syscall.RawConn) error { return checkPublic(address) }
	}
	router.direct = newTransport(dialer)
	return &http.Client{
		Transport: router,
		CheckRedirect: func(next *http.Request, via []*http.Request) error {
			last := via[len(via)-1]
			if len(via) > config.MaxRedirects || next.Method != last.Method || next.URL.Scheme != last.URL.Scheme && next.URL.Scheme != "https" {
				return http.ErrUseLastResponse
			}
			next.Header.Del("Referer") // the URL may contain a secret
			return nil
		},
	}
}

func newTransport(dialer net.Dialer) *http.Transport {
	return &http.Transport{
		DialContext:            dialer.DialContext,
		ForceAttemptHTTP2:      true,
		TLSHandshakeTimeout:    10 * time.Second,
		MaxIdleConnsPerHost:    100,
		IdleConnTimeout:        90 * time.Second,
		MaxResponseHeaderBytes: 64 << 10,
		// Store results as sent, and keep a small compressed body from expanding.
		DisableCompression: true,
		// A timed-out request leaves its HTTP/2 connection open. Without pings,
		// every probe would reuse the dead connection.
		HTTP2: &http.HTTP2Config{SendPingTimeout: 15 * time.Second, PingTimeout: 5 * time.Second},
	}
}

// checkPublic returns an error unless address, in the form "ip:port", is on the public
// Internet.
func checkPublic(address string) error {
	at, err := netip.ParseAddrPort(address)
	if err != nil {
		return fmt.Errorf("address %q: %w", address, err)
	}
	if !isPublic(at.Addr()) {
		return notPublic(at.Addr())
	}
	return nil
}

func notPublic(a netip.Addr) error {
	return fmt.Errorf("address %s is not public; use --allow-private to send requests to it", a)
}

// special lists the non-public ranges in IANA's special-purpose address registries,
// and the IPv6 ranges that embed IPv4 addresses.
var special = prefixes(
	"0.0.0.0/8", "10.0.0.0/8", "100.64.0.0/10", "127.0.0.0/8", "169.254.0.0/16", "172.16.0.0/12", "192.0.0.0/24",
	"192.0.2.0/24", "192.88.99.0/24", "192.168.0.0/16", "198.18.0.0/15", "198.51.100.0/24", "203.0.113.0/24",
	"224.0.0.0/4", "240.0.0.0/4",
	"::/96", "::ffff:0:0/96", "64:ff9b::/96", "64:ff9b:1::/48", "100::/64", "2001::/23", "2001:db8::/32", "2002::/16",
	"3fff::/20", "5f00::/16", "fc00::/7", "fe80::/10", "fec0::/10", "ff00::/8",
)

func prefixes(texts ...string) (list []netip.Prefix) {
	for _, text := range texts {
		list = append(list, netip.MustParsePrefix(text))
	}
	return list
}

func isPublic(a netip.Addr) bool {
	a = a.Unmap().WithZone("")
	for _, p := range special {
		if p.Contains(a) {
			return false
		}
	}
	return a.IsValid()
}
