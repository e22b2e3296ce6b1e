package repair

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	"connectrpc.com/connect"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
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

// Diagnoser runs fsm.Diagnose on the node that has the replica, because it reads every row.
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
	client := clusterv1connect.NewDiagnosisServiceClient(d.http, "https://"+addr, connect.WithReadMaxBytes(maxDiagnosisBytes))
	res, err := client.Diagnose(ctx, connect.NewRequest(&clusterv1.DiagnoseRequest{Store: storeID, Shard: shard}))
	if err != nil {
		return nil, err
	}
	if res.Msg.Diagnosis == nil {
		return nil, fmt.Errorf("store %s returned no diagnosis", storeID)
	}
	return res.Msg.Diagnosis, nil
}

// Handler returns the path and handler of the service that other nodes call.
func (d *Diagnoser) Handler() (string, http.Handler) {
	return clusterv1connect.NewDiagnosisServiceHandler(diagnosisService{d}, connect.WithReadMaxBytes(maxRequestBytes))
}

type diagnosisService struct{ diagnoser *Diagnoser }

func (s diagnosisService) Diagnose(
	ctx context.Context, req *connect.Request[clusterv1.DiagnoseRequest],
) (*connect.Response[clusterv1.DiagnoseResponse], error) {
	if own := s.diagnoser.local.Store; req.Msg.Store != own {
		return nil, connect.NewError(connect.CodeFailedPrecondition, fmt.Errorf("this is store %s, not %s", own, req.Msg.Store))
	}
	diagnosis, err := s.diagnoser.diagnoseLocal(ctx, req.Msg.Shard)
	if err != nil {
		return nil, err
	}
	return connect.NewResponse(&clusterv1.DiagnoseResponse{Diagnosis: diagnosis}), nil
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
	diagnosis := fsm.Diagnose(&cancellableReader{Reader: rows, ctx: ctx})
	if err := errors.Join(rows.Err(), ctx.Err()); err != nil {
		return nil, err
	}
	return diagnosis, nil
}

// cancellableReader ends its scans once its context has ended.
type cancellableReader struct {
	fsm.Reader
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
