package route

import (
	"net/http"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	"github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1/clusterv1connect"
	"github.com/carillon-scheduler/carillon/proto/codec"
)

// NewClient returns a client for the node at addr (host:port), with no circuit breaker or timeout of its own. It serves
// calls made before a Router exists: Probe and Join. Between nodes, scheme is "https".
func NewClient(client *http.Client, scheme, addr string) clusterv1connect.NodeServiceClient {
	return clusterv1connect.NewNodeServiceClient(connect.NewClient(connecthttp.NewTransport(client, scheme+"://"+addr,
		connecthttp.WithCodecs(codec.Proto{}),
		// Within one network, compression costs more than it saves.
		connecthttp.WithCompressors(),
		connecthttp.WithReadMaxBytes(maxMessageBytes),
	)))
}
