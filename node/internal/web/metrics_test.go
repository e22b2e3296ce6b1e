package web

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"

	"github.com/prometheus/client_golang/prometheus"
)

// stalledScraper reads no response until resumed is closed.
type stalledScraper struct {
	*httptest.ResponseRecorder
	resumed chan struct{}
}

func (s stalledScraper) Write(p []byte) (int, error) {
	<-s.resumed
	return len(p), nil
}

func scrape(page http.Handler) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	page.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/metrics", nil))
	return w
}

func TestScrapersThatStopReadingAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		registry := prometheus.NewRegistry()
		registry.MustRegister(prometheus.NewCounter(prometheus.CounterOpts{Name: "calls_total"}))
		page, resumed := Metrics(registry), make(chan struct{})
		defer close(resumed)
		for stalled := range maxScrapes {
			if got := scrape(page).Code; got != http.StatusOK {
				t.Fatalf("beside %d stalled scrapers, the status is %d", stalled, got)
			}
			go page.ServeHTTP(stalledScraper{httptest.NewRecorder(), resumed}, httptest.NewRequest(http.MethodGet, "/metrics", nil))
			synctest.Wait()
		}
		if got := scrape(page).Code; got != http.StatusServiceUnavailable {
			t.Errorf("beyond the limit, the status is %d", got)
		}
	})
}
