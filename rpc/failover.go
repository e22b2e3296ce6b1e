package rpc

import (
	"net/http"

	"github.com/carillon-scheduler/carillon/proto/carillon/v1/carillonv1connect"
)

// NewFailoverHandler returns a handler for a node that is starting or fenced. It serves RegionService.FailOver as NewHandler would, and
// passes every other request to others. Of the required options, it needs only Failover.
func NewFailoverHandler(opts Options, others http.Handler) (http.Handler, error) {
	api, err := NewHandler(opts)
	if err != nil {
		return nil, err
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if path := r.URL.EscapedPath(); path == carillonv1connect.RegionServiceFailOverProcedure || path == "/v1/cluster/regions/failover" {
			api.ServeHTTP(w, r)
		} else {
			others.ServeHTTP(w, r)
		}
	}), nil
}
