package splitter

import (
	"context"
	"fmt"
	"net/http"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/node/internal/cluster"
	"github.com/carillon-scheduler/carillon/node/internal/datadir"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	"github.com/carillon-scheduler/carillon/node/internal/peerrpc"
	"github.com/carillon-scheduler/carillon/node/split"
	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
	"github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1/clusterv1connect"
	"github.com/carillon-scheduler/carillon/store"
)

const maxMessageBytes = 1 << 20

// Reporter describes this node's replica of a parent, and requests the same from other nodes. All fields are required.
type Reporter struct {
	Local *hosted.Shards
	Peers *cluster.Peers
	Disk  func() datadir.SpaceStatus
	// Verification returns the result of a local check, and keeps a pending one running.
	Verification func(context.Context, *clusterv1.VerificationRequest) (*clusterv1.VerificationResponse, error)
}

// Handler returns the path and handler of the service that other nodes call.
func (r *Reporter) Handler() (string, http.Handler) {
	server := peerrpc.NewServer()
	clusterv1connect.RegisterSplitServiceHandler(server, r)
	return peerrpc.Handler(server, connecthttp.WithReadMaxBytes(maxMessageBytes))
}

// request returns the report of a store, which may be this node's.
func (r *Reporter) request(ctx context.Context, req *clusterv1.ReportSplitRequest) (*split.Report, error) {
	var service clusterv1connect.SplitServiceClient = r
	if req.Store != r.Local.Store {
		addr, ok := r.Peers.Addr(req.Store)
		if !ok {
			return nil, fmt.Errorf("store %s has no address", req.Store)
		}
		service = clusterv1connect.NewSplitServiceClient(peerrpc.Client(r.Peers.Client, addr, connecthttp.WithReadMaxBytes(maxMessageBytes)))
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	return service.ReportSplit(ctx, req)
}

// ReportSplit implements clusterv1connect.SplitServiceHandler.
func (r *Reporter) ReportSplit(ctx context.Context, req *clusterv1.ReportSplitRequest) (_ *split.Report, err error) {
	if req.Store != r.Local.Store {
		return nil, connect.Errorf(connect.CodeFailedPrecondition, "this is store %s, not %s", r.Local.Store, req.Store)
	}
	status, _ := r.Local.Host.StatusOf(req.Shard)
	report := split.ReportOf(status, r.Local.Map.Current())
	if disk := r.Disk(); disk.Total > 0 {
		report.SpareBytes = new(disk.Free - min(disk.Free, disk.Reserve))
	}
	if report.ShardBytes, err = r.sizeOf(status.Shard); err != nil {
		return nil, err
	}
	if report.CopyBytes, err = r.sizeOf(status.Split.Heir, status.Split.Other); err != nil {
		return nil, err
	}
	if report.Healthy && report.Heir == 0 { // only the policy needs it, between splits
		if err := r.measureJobs(status.Shard, report); err != nil {
			return nil, err
		}
	}
	if id := req.VerificationId; id != "" {
		if report.Verification, err = r.Verification(ctx, &clusterv1.VerificationRequest{Shard: req.Shard, Id: id}); err != nil {
			return nil, err
		}
	}
	return report, nil
}

// jobKinds are the kinds of rows that a split divides. The raft log, events, audit records and settings would be as large in a child.
var jobKinds = []byte{
	keys.KindJob, keys.KindBlob, keys.KindTimer, keys.KindReady, keys.KindLeased, keys.KindHeld,
	keys.KindRetrying, keys.KindDead, keys.KindEnded,
	keys.KindIdempotency, keys.KindPhase, keys.KindAttemptLog, keys.KindSequence, keys.KindRun, keys.KindStep, keys.KindExtended,
}

// measureJobs adds a shard's split.Size to its report.
func (r *Reporter) measureJobs(id uint32, report *split.Report) error {
	for _, kind := range jobKinds {
		size, err := r.Local.Engine.DiskBytes(store.AppendKey(nil, id, []byte{kind}), store.AppendKey(nil, id, []byte{kind + 1}))
		if err != nil {
			return err
		}
		report.JobBytes += size
	}
	return r.Local.Snapshot(id, func(reader rows.Reader) error {
		report.PendingJobs = split.PendingJobs(rows.ReadMeta(reader))
		return nil
	})
}

// sizeOf estimates the disk space of shards. The id 0 stands for none.
func (r *Reporter) sizeOf(shards ...uint32) (total uint64, err error) {
	for _, id := range shards {
		if id == 0 {
			continue
		}
		size, err := r.Local.Engine.DiskBytes(store.Span(id))
		if err != nil {
			return 0, err
		}
		total += size
	}
	return total, nil
}
