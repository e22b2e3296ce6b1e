package node

import (
	"net/http"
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
				{"page.example", "", true},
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
				if refused := res.StatusCode == http.StatusForbidden; refused != (c.foreign && !insecure) {
					t.Errorf("%s with %+v, insecure %t: %d", route, c, insecure, res.StatusCode)
				}
			}
		}
		n.stop()
	}
}
