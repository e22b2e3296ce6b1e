package node

import (
	"net/http"
	"net/http/httptest"
	"testing"
)

func TestWithTLSAnyHostNameIsServedButNoForeignOrigin(t *testing.T) {
	cfg := DefaultConfig()
	cfg.Listen, cfg.Security.TLSCertFile = "0.0.0.0:7070", "server.pem"
	handler := guarded(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}), &cfg, func() bool { return true })
	for origin, want := range map[string]int{"": http.StatusOK, "https://other.example": http.StatusForbidden} {
		r, w := httptest.NewRequest(http.MethodGet, "https://scheduler.example/v1/jobs", nil), httptest.NewRecorder()
		r.Header.Set("Origin", origin)
		if handler.ServeHTTP(w, r); w.Code != want {
			t.Errorf("origin %q: status %d, want %d", origin, w.Code, want)
		}
	}
}
