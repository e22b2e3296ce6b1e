package route

import (
	"context"
	"net/http"

	"github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1/clusterv1connect"

	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
)

// Asker calls nodes by address, for use before their store ids are known.
type Asker struct {
	HTTP *http.Client
	// Scheme is the URL scheme. Default: "https".
	Scheme string
}

// Probe asks the node at addr (host:port) for its identity.
func (a Asker) Probe(ctx context.Context, addr string, req *clusterv1.ProbeRequest) (*clusterv1.ProbeResponse, error) {
	return a.client(addr).Probe(ctx, req)
}

// Join asks the node at addr to admit this one.
func (a Asker) Join(ctx context.Context, addr string, req *clusterv1.JoinRequest) (*clusterv1.JoinResponse, error) {
	return a.client(addr).Join(ctx, req)
}

func (a Asker) client(addr string) clusterv1connect.NodeServiceClient {
	scheme := a.Scheme
	if scheme == "" {
		scheme = "https"
	}
	return NewClient(a.HTTP, scheme, addr)
}
