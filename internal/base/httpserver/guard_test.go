package httpserver

import (
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
)

func TestGuardRefusesWebPages(t *testing.T) {
	ok := http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})
	closed := Guard(ok, nil, nil)
	listed := Guard(ok, []string{"Jobs.example", "10.0.0.5:7070", "fd00::1"}, []string{"https://console.example", "https://*.apps.example"})
	open := Guard(ok, nil, []string{"*"})
	const local = "localhost:7070"
	for _, c := range []struct {
		guard              http.Handler
		host, origin, site string
		// remedy is empty for a request that must pass.
		remedy string
	}{
		{guard: closed, host: local},
		{guard: closed, host: "LOCALHOST."},
		{guard: closed, host: "jobs.localhost:80"},
		{guard: closed, host: "127.0.0.1:7070"},
		{guard: closed, host: "127.8.9.1"},
		{guard: closed, host: "[::1]:7070"},
		{guard: closed, host: "[::1]"},
		{guard: closed, host: "0.0.0.0:7070"},
		{guard: closed, host: ""},
		{guard: closed, host: local, site: "none"},
		{guard: closed, host: local, origin: "http://" + local, site: "same-origin"},

		{guard: closed, host: "page.example:7070", remedy: "--allowed-host page.example"},
		{closed, "page.example:7070", "http://page.example:7070", "same-origin", "--allowed-host page.example"},
		{guard: closed, host: "localhost.page.example", remedy: "--allowed-host"},
		{guard: closed, host: "127.0.0.1.page.example", remedy: "--allowed-host"},
		{guard: closed, host: "10.0.0.5:7070", remedy: "--allowed-host 10.0.0.5"},
		{guard: closed, host: local, origin: "https://page.example", remedy: "--cors-origin https://page.example"},
		{guard: closed, host: local, origin: "http://localhost:3000", remedy: "--cors-origin http://localhost:3000"},
		{guard: closed, host: local, origin: "null", remedy: "serve the page from an origin"},
		{guard: closed, host: "", origin: "null", remedy: "--cors-origin"},
		{guard: closed, host: local, site: "cross-site", remedy: "--cors-origin"},
		{guard: closed, host: local, site: "same-site", remedy: "--cors-origin"},

		{guard: listed, host: "jobs.example:443"},
		{guard: listed, host: "10.0.0.5"},
		{guard: listed, host: "[fd00::1]:7070"},
		{guard: listed, host: "jobs.example", origin: "https://jobs.example"},
		{guard: listed, host: local, origin: "https://console.example", site: "cross-site"},
		{guard: listed, host: local, origin: "https://one.apps.example", site: "cross-site"},
		{guard: listed, host: local, origin: "http://console.example", remedy: "--cors-origin"},
		{guard: listed, host: "page.example", origin: "https://console.example", remedy: "--allowed-host"},

		{guard: open, host: local, origin: "https://page.example", site: "cross-site"},
		{guard: open, host: "page.example", remedy: "--allowed-host"},
	} {
		for _, kind := range []string{"", "application/json", "application/grpc", "application/grpc-web+proto"} {
			r, w := httptest.NewRequest(http.MethodPost, "/v1/jobs/j/pause", nil), httptest.NewRecorder()
			r.Host = c.host
			r.Header = http.Header{"Origin": {c.origin}, "Sec-Fetch-Site": {c.site}, "Content-Type": {kind}}
			c.guard.ServeHTTP(w, r)
			message := w.Body.String()
			if strings.Contains(kind, "grpc") {
				message, _ = url.PathUnescape(w.Header().Get("Grpc-Message"))
			}
			if refused := w.Code == http.StatusForbidden; refused != (c.remedy != "") || !strings.Contains(message, c.remedy) {
				t.Errorf("host %q, origin %q, site %q, type %q: %d %s", c.host, c.origin, c.site, kind, w.Code, message)
			}
		}
	}
}

func TestAllowedHostsAreNamesOrAddresses(t *testing.T) {
	for host, valid := range map[string]bool{
		"jobs.example": true, "jobs": true, "10.0.0.5": true, "fd00::1": true, "[fd00::1]": true,
		"": false, "*": false, "*.example": false, "jobs.example:443": false, "https://jobs.example": false, "a b": false,
	} {
		if err := CheckHost(host); (err == nil) != valid {
			t.Errorf("%q: %v", host, err)
		}
	}
}

func TestGuardLetsOtherSitesLinkToPagesAndNothingMore(t *testing.T) {
	isPage := func(r *http.Request) bool { return r.URL.Path == "/page" }
	guard := GuardSite(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}), nil, nil, CannotBeRebound, isPage, "http://public.example")
	for _, c := range []struct {
		name, method, url, origin, site, mode, dest string
		isAllowed                                   bool
	}{
		{"a link to a page", "GET", "http://localhost/page", "", "cross-site", "navigate", "document", true},
		{"a page's form behind a proxy", "POST", "http://localhost/page", "https://proxy.example", "same-origin", "navigate", "document", true},
		{"a form from the public origin", "POST", "http://localhost/page", "http://public.example", "", "", "", true},
		{"an API call from the public origin", "POST", "http://localhost/v1/jobs", "http://public.example", "", "", "", false},
		{"a link to the API", "GET", "http://localhost/v1/jobs", "", "cross-site", "navigate", "document", false},
		{"a frame", "GET", "http://localhost/page", "", "cross-site", "navigate", "iframe", false},
		{"an image", "GET", "http://localhost/page", "", "cross-site", "no-cors", "image", false},
		{"another site's form", "POST", "http://localhost/page", "https://page.example", "cross-site", "navigate", "document", false},
		{"another host name", "GET", "http://page.example/page", "", "same-origin", "navigate", "document", false},
	} {
		r, w := httptest.NewRequest(c.method, c.url, nil), httptest.NewRecorder()
		r.Header = http.Header{"Origin": {c.origin}, "Sec-Fetch-Site": {c.site}, "Sec-Fetch-Mode": {c.mode}, "Sec-Fetch-Dest": {c.dest}}
		if guard.ServeHTTP(w, r); (w.Code == http.StatusOK) != c.isAllowed {
			t.Errorf("%s: %d %s", c.name, w.Code, w.Body)
		}
	}
}

func TestABrowserIsRefusedWithAnEscapedPage(t *testing.T) {
	r, w := httptest.NewRequest(http.MethodGet, "/", nil), httptest.NewRecorder()
	r.Header.Set("Accept", "text/html,application/xhtml+xml,*/*;q=0.8")
	if Forbid(w, r, "<b>"); !strings.HasPrefix(w.Header().Get("Content-Type"), "text/html") || !strings.Contains(w.Body.String(), "&lt;b&gt;") {
		t.Errorf("%v %s", w.Header(), w.Body)
	}
}
