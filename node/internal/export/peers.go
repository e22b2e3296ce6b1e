package export

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"connectrpc.com/connect"

	"github.com/carillon-scheduler/carillon/internal/base/httpserver"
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
	path, handler = clusterv1connect.NewExportServiceHandler(peerService{ss},
		connect.WithCodec(codec.Proto{}), connect.WithCompression("gzip", nil, nil), connect.WithReadMaxBytes(maxRequestBytes))
	return path, httpserver.Limit(handler, maxRequestBytes)
}

type peerService struct{ snapshots *Snapshots }

func (p peerService) ExportRows(
	ctx context.Context, req *connect.Request[clusterv1.ExportRowsRequest],
) (*connect.Response[clusterv1.ExportRowsResponse], error) {
	if req.Msg.Store != p.snapshots.Local.Store {
		return nil, connect.NewError(connect.CodeUnavailable, errors.New("another store has this address now"))
	}
	res, err := p.snapshots.Page(ctx, req.Msg)
	if err != nil {
		return nil, connect.NewError(connect.CodeUnavailable, err)
	}
	return connect.NewResponse(res), nil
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
	client := clusterv1connect.NewExportServiceClient(p.HTTP, "https://"+addr,
		connect.WithCodec(codec.Proto{}), connect.WithAcceptCompression("gzip", nil, nil), connect.WithReadMaxBytes(maxResponseBytes))
	res, err := client.ExportRows(ctx, connect.NewRequest(req))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", addr, err)
	}
	return res.Msg, nil
}
