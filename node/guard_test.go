package node

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestWebPagesCannotOperateTheNode(t *testing.T) {
	for _, insecure := range []bool{false, true} {
		n := runNode(t, t.TempDir(), func(c *Config) {
			c.Insecure, c.AllowedHosts, c.CORSOrigins = insecure, []string{"jobs.example"}, []string{"https://console.example"}
		})
		for _, route := range []string{
			"POST /v1/jobs/j/pause", "GET /v1/jobs", "GET /healthz", "GET /readyz", "GET /metrics", "OPTIONS /v1/jobs",
			"POST /carillon.v1.JobService/PauseJob", "POST /grpc.health.v1.Health/Check",
		} {
			for _, c := range []struct {
				host, origin string
				foreign      bool
			}{
				{n.addr, "", false},
				{"jobs.example", "", false},
				{n.addr, "https://console.example", false},
				{n.addr, "https://page.example", true},
				{"page.example", "http://page.example", true},
			} {
				method, path, _ := strings.Cut(route, " ")
				req, err := http.NewRequestWithContext(t.Context(), method, "http://"+n.addr+path, nil)
				if err != nil {
					t.Fatal(err)
				}
				req.Host, req.Close = c.host, true
				req.Header.Set("Origin", c.origin)
				res, err := http.DefaultClient.Do(req)
				if err != nil {
					t.Fatal(err)
				}
				_ = res.Body.Close()
				if refused := res.StatusCode == http.StatusForbidden; refused != c.foreign {
					t.Errorf("%s with %+v, insecure %t: %d", route, c, insecure, res.StatusCode)
				}
			}
		}
		n.stop()
	}
}

func TestAnInsecureNodeServesProgramsUnderAnyNameButNoReboundPage(t *testing.T) {
	cfg := DefaultConfig()
	cfg.Listen, cfg.Insecure, cfg.Security.TLSCertFile = "0.0.0.0:7070", true, "server.pem"
	for _, c := range []struct {
		request, origin     string
		enforces, isRefused bool
	}{
		{request: "GET http://localhost:7070/console/"},
		{request: "GET http://10.1.2.3:7070/readyz"},
		{request: "GET http://[fd00::1]:7070/readyz"},
		{request: "GET http://carillon:7070/metrics"},
		{request: "POST http://jobs.example:7070/carillon.v1.WorkerService/Claim"},
		{request: "GET https://jobs.example:7070/v1/jobs"},
		{request: "GET http://carillon.jobs.svc:7070/v1/jobs", enforces: true},
		{request: "GET http://page.example:7070/v1/jobs", isRefused: true},
		{request: "POST http://page.example:7070/v1/jobs", origin: "http://page.example:7070", isRefused: true},
		{request: "POST http://carillon:7070/v1/jobs", origin: "http://page.example", isRefused: true},
		{request: "POST http://10.1.2.3:7070/v1/jobs", origin: "http://page.example", enforces: true, isRefused: true},
	} {
		method, url, _ := strings.Cut(c.request, " ")
		r, w := httptest.NewRequest(method, url, nil), httptest.NewRecorder()
		r.Header.Set("Origin", c.origin)
		guarded(http.NotFoundHandler(), &cfg, func() bool { return c.enforces }).ServeHTTP(w, r)
		if isRefused := w.Code == http.StatusForbidden; isRefused != c.isRefused {
			t.Errorf("%+v: status %d", c, w.Code)
		}
	}
}
