package etcdplane

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"
)

// withoutProbes responds to etcd's health probes itself, and sends all other requests. etcd probes each peer twice every four
// seconds, once with a new TLS handshake, and has no option to stop that. The results feed only its warnings and metrics. A node
// learns the health and the clocks of its peers from its own heartbeats.
type withoutProbes struct{ http.RoundTripper }

func (t withoutProbes) RoundTrip(req *http.Request) (*http.Response, error) {
	if req.URL.Path != rafthttp.ProbingPrefix {
		return t.RoundTripper.RoundTrip(req)
	}
	health := fmt.Sprintf(`{"OK":true,"Now":%q}`, time.Now().Format(time.RFC3339Nano))
	return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader(health)), Request: req}, nil
}
