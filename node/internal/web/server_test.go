package web

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

// The API receives every path other than those of health checks unchanged, because "." and ".." are valid ids.
func TestPathsReachTheAPIAsTheyAre(t *testing.T) {
	var got string
	api := http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { got = r.URL.EscapedPath() })
	h := Routes(api, func() []string { return []string{"it starts"} }, func() []string { return nil }, "")
	ask := func(method, path string) int {
		w := httptest.NewRecorder()
		got = "nothing"
		h.ServeHTTP(w, httptest.NewRequest(method, path, nil))
		return w.Code
	}
	for _, path := range []string{"/v1/jobs/.", "/v1/jobs/..", "/v1/jobs/%2e%2E", "/v1/jobs/../pause", "/v1//jobs", "/healthz/", "/metrics", "/"} {
		if code := ask(http.MethodGet, path); code != http.StatusOK || got != path {
			t.Errorf("%s: %d, the API got %s", path, code, got)
		}
	}
	if ask(http.MethodPost, "/healthz"); got != "/healthz" {
		t.Errorf("a POST is no health check, but the API got %s", got)
	}
	for path, want := range map[string]int{"/healthz": 200, "/readyz": 503, "/readyz?shards=all": 503, "/readyz?shards=any": 200, "/readyz?shards=some": 400} {
		if code := ask(http.MethodGet, path); code != want || got != "nothing" {
			t.Errorf("%s: %d, want %d; the API got %s", path, code, want, got)
		}
	}
}

// A starting node reports that it is alive, why it is not ready, and that calls may be retried.
func TestAStartingNodeSaysWhatItWaitsFor(t *testing.T) {
	front := &Server{}
	ask := func(path string) (int, string) {
		w := httptest.NewRecorder()
		front.ServeHTTP(w, httptest.NewRequest(http.MethodGet, path, nil))
		return w.Code, w.Body.String()
	}
	if code, _ := ask("/healthz"); code != http.StatusOK {
		t.Errorf("healthz: %d", code)
	}
	front.WaitFor("n3 at c:1 does not answer")
	for _, path := range []string{"/readyz", "/v1/jobs", "/metrics"} {
		if code, body := ask(path); code != http.StatusServiceUnavailable || !strings.Contains(body, "n3 at c:1 does not answer") {
			t.Errorf("%s: %d %s", path, code, body)
		}
	}
	front.Open(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusTeapot) }))
	if code, _ := ask("/v1/jobs"); code != http.StatusTeapot {
		t.Errorf("once it serves: %d", code)
	}
}
