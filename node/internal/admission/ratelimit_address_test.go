package admission

import (
	"net/http"
	"net/netip"
	"testing"
)

var testProxies = RateLimits{TrustedProxies: []string{"10.0.0.0/8", "2001:db8::1", "::ffff:172.16.0.0/108"}}

func forwarded(peer string, lines ...string) *http.Request {
	return &http.Request{RemoteAddr: peer, Header: http.Header{"X-Forwarded-For": lines}}
}

func TestAddressIsTheRightmostUntrustedHop(t *testing.T) {
	l := newLimiter(t, testProxies)
	for name, c := range map[string]struct {
		request *http.Request
		want    string
	}{
		"untrusted peer":         {forwarded("192.0.2.1:80", "198.51.100.1"), "192.0.2.1"},
		"untrusted IPv6 peer":    {forwarded("[2001:db8::2]:80", "198.51.100.1"), "2001:db8::2"},
		"proxy without a header": {forwarded("10.0.0.1:80"), "10.0.0.1"},
		"one proxy":              {forwarded("10.0.0.1:80", "192.0.2.1"), "192.0.2.1"},
		"IPv6 proxy":             {forwarded("[2001:db8::1]:80", "192.0.2.1"), "192.0.2.1"},
		"mapped range":           {forwarded("172.16.0.9:80", "192.0.2.1"), "192.0.2.1"},
		"forged entries":         {forwarded("10.0.0.1:80", "junk, 198.51.100.1, 192.0.2.1,\t10.0.0.2"), "192.0.2.1"},
		"several lines":          {forwarded("10.0.0.1:80", "198.51.100.1", "192.0.2.1", "10.0.0.2"), "192.0.2.1"},
		"empty elements":         {forwarded("10.0.0.1:80", ",192.0.2.1, ,", ""), "192.0.2.1"},
		"only proxies":           {forwarded("10.0.0.1:80", "10.0.0.3, 10.0.0.2"), "10.0.0.3"},
		"malformed hop":          {forwarded("10.0.0.1:80", "198.51.100.1, unknown, 10.0.0.2"), "10.0.0.2"},
		"port":                   {forwarded("10.0.0.1:80", "192.0.2.1:4711"), "192.0.2.1"},
		"brackets":               {forwarded("10.0.0.1:80", "[2001:DB8::7]"), "2001:db8::7"},
		"zone":                   {forwarded("10.0.0.1:80", "fe80::1%\x1b[2J"), "fe80::1"},
		"mapped hop":             {forwarded("10.0.0.1:80", "::ffff:192.0.2.1, ::ffff:10.0.0.2"), "192.0.2.1"},
		"in-process connection":  {forwarded("pipe", "192.0.2.1"), "pipe"},
	} {
		if got := l.Address(c.request); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
	if got := newLimiter(t, RateLimits{}).Address(forwarded("127.0.0.1:80", "192.0.2.1")); got != "127.0.0.1" {
		t.Errorf("without trusted proxies: got %q, want the peer", got)
	}
}

// Whatever a caller writes in the header, the result is a plain IP address, and it cannot override what a trusted proxy appends.
func FuzzForwardedFor(f *testing.F) {
	for _, seed := range []string{"", ",", "192.0.2.9, 10.0.0.2", "[::1]:80", "[", "[]", "fe80::1%a,b", "::ffff:10.0.0.1", "unknown"} {
		f.Add(seed)
	}
	l := newLimiter(f, testProxies)
	f.Fuzz(func(t *testing.T, header string) {
		got := l.Address(forwarded("10.0.0.1:80", header))
		if addr, err := netip.ParseAddr(got); err != nil || addr.Zone() != "" || addr.Is4In6() {
			t.Errorf("%q is not a plain IP address", got)
		}
		for _, r := range []*http.Request{
			forwarded("192.0.2.1:80", header), forwarded("10.0.0.1:80", header+", 192.0.2.1"), forwarded("10.0.0.1:80", header, "192.0.2.1"),
		} {
			if got := l.Address(r); got != "192.0.2.1" {
				t.Errorf("%s with %q: got %s", r.RemoteAddr, r.Header, got)
			}
		}
	})
}
