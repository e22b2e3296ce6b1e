package repair

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	"github.com/carillon-scheduler/carillon/fsm/check"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	"github.com/carillon-scheduler/carillon/node/internal/peerrpc"
	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
	"github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1/clusterv1connect"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/store"
)

const (
	maxRequestBytes = 1 << 10
	// maxDiagnosisBytes is more than the most rows and losses need, with the longest keys.
	maxDiagnosisBytes = 128 << 20
	// cancelCheckRows is how many rows are read between two checks of the context.
	cancelCheckRows = 1000
)

// Diagnoser runs check.Diagnose on the node that has the replica, because it reads every row.
type Diagnoser struct {
	local *hosted.Shards
	addr  func(store string) (string, bool)
	http  *http.Client
	// running admits one diagnosis at a time, which bounds the memory and the CPU that they take.
	running chan struct{}
}

// NewDiagnoser returns a Diagnoser that calls other nodes with client, at the addresses that addr returns.
func NewDiagnoser(local *hosted.Shards, addr func(store string) (string, bool), client *http.Client) *Diagnoser {
	return &Diagnoser{local: local, addr: addr, http: client, running: make(chan struct{}, 1)}
}

// Diagnose examines the replica of a shard on a store, which may be this node's.
func (d *Diagnoser) Diagnose(ctx context.Context, storeID string, shard uint32) (*storagev1.Diagnosis, error) {
	if storeID == d.local.Store {
		return d.diagnoseLocal(ctx, shard)
	}
	addr, ok := d.addr(storeID)
	if !ok {
		return nil, fmt.Errorf("store %s has no address", storeID)
	}
	client := clusterv1connect.NewDiagnosisServiceClient(peerrpc.Client(d.http, addr, connecthttp.WithReadMaxBytes(maxDiagnosisBytes)))
	res, err := client.Diagnose(ctx, &clusterv1.DiagnoseRequest{Store: storeID, Shard: shard})
	if err != nil {
		return nil, err
	}
	if res.Diagnosis == nil {
		return nil, fmt.Errorf("store %s returned no diagnosis", storeID)
	}
	return res.Diagnosis, nil
}

// Handler returns the path and handler of the service that other nodes call.
func (d *Diagnoser) Handler() (string, http.Handler) {
	server := peerrpc.NewServer()
	clusterv1connect.RegisterDiagnosisServiceHandler(server, diagnosisService{d})
	return peerrpc.Handler(server, connecthttp.WithReadMaxBytes(maxRequestBytes))
}

type diagnosisService struct{ diagnoser *Diagnoser }

func (s diagnosisService) Diagnose(ctx context.Context, req *clusterv1.DiagnoseRequest) (*clusterv1.DiagnoseResponse, error) {
	if own := s.diagnoser.local.Store; req.Store != own {
		return nil, connect.Errorf(connect.CodeFailedPrecondition, "this is store %s, not %s", own, req.Store)
	}
	diagnosis, err := s.diagnoser.diagnoseLocal(ctx, req.Shard)
	if err != nil {
		return nil, err
	}
	return &clusterv1.DiagnoseResponse{Diagnosis: diagnosis}, nil
}

func (d *Diagnoser) diagnoseLocal(ctx context.Context, shard uint32) (_ *storagev1.Diagnosis, err error) {
	select {
	case d.running <- struct{}{}:
		defer func() { <-d.running }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	// The snapshot must include the commands of the previous round.
	if err := d.local.Host.Read(ctx, shard, false); err != nil {
		return nil, err
	}
	// Shards.View would keep its iterators open throughout, and with them the engine's memtables.
	snapshot, err := d.local.Engine.NewSnapshot()
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, snapshot.Close()) }()
	rows := store.NewReader(snapshot, shard)
	diagnosis := check.Diagnose(&cancellableReader{Reader: rows, ctx: ctx})
	if err := errors.Join(rows.Err(), ctx.Err()); err != nil {
		return nil, err
	}
	return diagnosis, nil
}

// cancellableReader ends its scans once its context has ended.
type cancellableReader struct {
	rows.Reader
	ctx  context.Context
	rows int
}

func (r *cancellableReader) Scan(start, end []byte, fn func(key, value []byte) bool) {
	if r.ctx.Err() != nil {
		return
	}
	r.Reader.Scan(start, end, func(key, value []byte) bool {
		r.rows++
		return (r.rows%cancelCheckRows != 0 || r.ctx.Err() == nil) && fn(key, value)
	})
}
