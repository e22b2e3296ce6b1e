package export

import (
	"context"
	"fmt"
	"net/http"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	"github.com/carillon-scheduler/carillon/internal/api/rpcerror"
	"github.com/carillon-scheduler/carillon/internal/base/httpserver"
	"github.com/carillon-scheduler/carillon/node/internal/peerrpc"
	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
	"github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1/clusterv1connect"
	"github.com/carillon-scheduler/carillon/proto/codec"
)

const (
	// peerTimeout is how long another node may take for a page.
	peerTimeout = 4 * time.Second
	// maxRequestBytes is enough for the longest key, and maxResponseBytes for a page that ends with the largest row.
	maxRequestBytes  = 64 << 10
	maxResponseBytes = 16 << 20
)

// Handler returns the handler through which other nodes read the snapshots, and its path.
func (ss *Snapshots) Handler() (path string, handler http.Handler) {
	server := peerrpc.NewServer()
	clusterv1connect.RegisterExportServiceHandler(server, peerService{ss})
	path, handler = peerrpc.Handler(server,
		connecthttp.WithCodecs(codec.Proto{}), connecthttp.WithCompressors(), connecthttp.WithReadMaxBytes(maxRequestBytes))
	return path, httpserver.Limit(handler, maxRequestBytes)
}

type peerService struct{ snapshots *Snapshots }

func (p peerService) ExportRows(ctx context.Context, req *clusterv1.ExportRowsRequest) (*clusterv1.ExportRowsResponse, error) {
	if req.Store != p.snapshots.Local.Store {
		return nil, connect.NewError(connect.CodeUnavailable, "another store has this address now")
	}
	res, err := p.snapshots.Page(ctx, req)
	if err != nil {
		return nil, rpcerror.Wrap(connect.CodeUnavailable, err)
	}
	return res, nil
}

// Peers reads the snapshots of other nodes.
type Peers struct {
	// Addr returns the address of a store.
	Addr func(store string) (string, bool)
	HTTP *http.Client
}

// page is Snapshots.Page on the node of req.Store.
func (p Peers) page(ctx context.Context, req *clusterv1.ExportRowsRequest) (*clusterv1.ExportRowsResponse, error) {
	addr, ok := p.Addr(req.Store)
	if !ok {
		return nil, fmt.Errorf("store %q is unknown", req.Store)
	}
	ctx, cancel := context.WithTimeout(ctx, peerTimeout)
	defer cancel()
	client := clusterv1connect.NewExportServiceClient(peerrpc.Client(p.HTTP, addr,
		connecthttp.WithCodecs(codec.Proto{}), connecthttp.WithCompressors(), connecthttp.WithReadMaxBytes(maxResponseBytes)))
	res, err := client.ExportRows(ctx, req)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", addr, err)
	}
	return res, nil
}
