package relay

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"
)

func TestWebhooksFollowTheProxyVariables(t *testing.T) {
	serve := func(name string) string {
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("Server", name) }))
		t.Cleanup(s.Close)
		return s.URL
	}
	t.Setenv("HTTP_PROXY", serve("proxy"))
	// 0.0.0.0 leads to the test's own server too, but unlike 127.0.0.1 it is not exempt from proxies.
	target := strings.Replace(serve("receiver"), "127.0.0.1", "0.0.0.0", 1)
	for exempt, want := range map[string]string{"other.test": "proxy", "0.0.0.0": "receiver"} {
		t.Setenv("NO_PROXY", exempt)
		res, err := newHTTPClient(Config{AllowPrivate: true}).Post(target, "", nil)
		if err != nil {
			t.Fatal(err)
		}
		if res.Body.Close(); res.Header.Get("Server") != want {
			t.Errorf("NO_PROXY=%s: the %s got the request", exempt, res.Header.Get("Server"))
		}
		if _, err := newHTTPClient(Config{}).Post(target, "", nil); err == nil || !strings.Contains(err.Error(), "is not public") {
			t.Errorf("NO_PROXY=%s, without AllowPrivate: %v", exempt, err)
		}
	}
}

func TestAPrivateProxyIsUsedOnlyForPublicReceivers(t *testing.T) {
	proxy := httptest.NewServer(http.NotFoundHandler())
	defer proxy.Close()
	t.Setenv("HTTP_PROXY", proxy.URL)
	t.Setenv("NO_PROXY", "other.test")
	// Nothing connects to these addresses: the proxy responds by itself.
	public, private := netip.MustParseAddr("1.2.3.4"), netip.MustParseAddr("10.0.0.1")
	for _, tc := range []struct {
		addresses []netip.Addr
		err       error
		allowed   bool
	}{{addresses: []netip.Addr{public}, allowed: true}, {addresses: []netip.Addr{public, private}}, {err: errors.New("no such host")}} {
		c := newHTTPClient(Config{})
		c.Transport.(*proxyRouter).lookup = func(context.Context, string, string) ([]netip.Addr, error) { return tc.addresses, tc.err }
		res, err := c.Post("http://hooks.test", "", nil)
		if err == nil {
			res.Body.Close()
		}
		if (err == nil) != tc.allowed || err != nil && !strings.Contains(err.Error(), "--allow-private") {
			t.Errorf("%v: %v", tc.addresses, err)
		}
	}
}

func TestNewWarnsWhenAProxyWeakensTheAddressCheck(t *testing.T) {
	proxy := receiver(t, http.NotFound)
	for _, tc := range []struct {
		exempt              string
		allowPrivate, warns bool
	}{{"other.test", false, true}, {"other.test", true, false}, {"hooks.test", false, false}} {
		t.Setenv("HTTP_PROXY", strings.Replace(proxy, "//", "//user:secret@", 1))
		t.Setenv("NO_PROXY", tc.exempt)
		var log strings.Builder
		to(t, "http://hooks.test", func(c *Config) { c.AllowPrivate, c.Logger = tc.allowPrivate, slog.New(slog.NewTextHandler(&log, nil)) })
		if strings.Contains(log.String(), "level=WARN") != tc.warns || strings.Contains(log.String(), "secret") {
			t.Errorf("%+v: logged %q", tc, log.String())
		}
	}
}
