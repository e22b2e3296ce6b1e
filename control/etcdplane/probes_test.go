package etcdplane

import (
	"encoding/json"
	"net/http"
	"testing"
	"time"

	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"
)

func TestHealthProbesSucceedWithoutLeavingTheProcess(t *testing.T) {
	n := newNode(t, "n1", "aaaaaaaaaaaaaaaa")
	var err error
	n.server, err = OpenServer(t.Context(), n.config(""))
	must(t, err)
	n.serve(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { t.Errorf("the peer received %s", r.URL.Path) }))
	for _, field := range []string{"r.transport.pipelineProber.tr", "r.transport.streamProber.tr"} {
		transport, err := serverField[http.RoundTripper](n.server.etcd.Server, field)
		must(t, err)
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, n.url()+rafthttp.ProbingPrefix, nil)
		must(t, err)
		began := time.Now()
		res, err := transport.RoundTrip(req)
		must(t, err)
		var health struct {
			OK  bool
			Now time.Time
		}
		must(t, json.NewDecoder(res.Body).Decode(&health))
		must(t, res.Body.Close())
		if res.StatusCode != http.StatusOK || !health.OK || health.Now.Before(began) {
			t.Errorf("%s: got status %d and %+v, for which etcd would log a warning", field, res.StatusCode, health)
		}
	}
}
