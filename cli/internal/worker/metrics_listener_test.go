package worker

import (
	"net/http"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/internal/testutil/testserver"
)

// The listener of work and relay has the same limits as a node's.
func TestTheMetricsListenerIsBounded(t *testing.T) {
	address := testserver.Addr(t)
	err := WithMetrics(address, nil, func() error {
		for size, want := range map[int]int{1: http.StatusOK, 64 << 10: http.StatusRequestHeaderFieldsTooLarge} {
			req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+address+"/metrics", nil)
			if err != nil {
				return err
			}
			req.Close = true
			req.Header.Set("Padding", strings.Repeat("x", size))
			res, err := http.DefaultClient.Do(req)
			if err != nil {
				return err
			}
			_ = res.Body.Close()
			if res.StatusCode != want {
				t.Errorf("%d bytes of headers: status %d, want %d", size, res.StatusCode, want)
			}
		}
		return nil
	})
	if err != nil {
		t.Error(err)
	}
}
