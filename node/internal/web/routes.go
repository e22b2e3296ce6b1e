package web

import (
	"net/http"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/carillon-scheduler/carillon/internal/base/httpserver"
)

// Routes returns a handler that serves /healthz and /readyz to anyone, and passes every other request to api. ready returns the
// reasons why the node is not ready, and anyShard those for /readyz?shards=any. note is added to both health responses.
//
// It does not use http.ServeMux, which redirects paths that contain "." or "..", because both are valid job ids.
func Routes(api http.Handler, ready, anyShard func() []string, note string) http.Handler {
	probes := map[string]http.Handler{
		"/healthz": http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { writeHealth(w, nil, note) }),
		"/readyz": http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			switch r.URL.Query().Get("shards") {
			case "", "all":
				writeHealth(w, ready(), note)
			case "any":
				writeHealth(w, anyShard(), note)
			default:
				http.Error(w, "shards must be all or any", http.StatusBadRequest)
			}
		}),
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if probe := probes[r.URL.Path]; probe != nil && (r.Method == http.MethodGet || r.Method == http.MethodHead) {
			httpserver.Limit(probe, maxProbeBytes).ServeHTTP(w, r)
			return
		}
		api.ServeHTTP(w, r) // it applies the limits of each method itself
	})
}

// maxScrapes limits the concurrent requests for /metrics, each of which holds all samples in memory until its caller has read them.
const maxScrapes = 32

// Metrics returns the handler of /metrics. It does not check the caller, so it must be served through the API's handler.
func Metrics(registry prometheus.Gatherer) http.Handler {
	return promhttp.HandlerFor(registry, promhttp.HandlerOpts{ErrorHandling: promhttp.ContinueOnError, MaxRequestsInFlight: maxScrapes})
}
