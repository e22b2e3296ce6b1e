package gateway

import (
	"context"
	"fmt"
	"net/http"
	"slices"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/internal/api/rpcerror"
	"github.com/carillon-scheduler/carillon/node/internal/peerrpc"
	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
	"github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1/clusterv1connect"
	"github.com/carillon-scheduler/carillon/shard/eventlog"
)

// This file wakes the calls that wait for a job's result. If this node has no replica of the job's shard, it forwards the wait to the
// leader, and it serves the waits that other nodes forward. Package node connects it to the replicas and to the API. Everything in it is
// safe for concurrent use.

// maxWaitMessageBytes is enough for the longest ids.
const maxWaitMessageBytes = 4 << 10

// ResultWaits holds the waits of one node.
type ResultWaits struct {
	// Growth is for the reader that serves this node's API.
	Growth eventlog.Growth

	gateway  *Gateway
	stopping <-chan struct{}
	// Forwarded waits have a reader of their own, so that they cannot use up the limit of this node's callers.
	forwarded       *eventlog.Reader
	forwardedGrowth eventlog.Growth
}

// NewResultWaits returns the ResultWaits of the node that gw belongs to. Closing stopping ends the waits of other nodes.
func NewResultWaits(gw *Gateway, stopping <-chan struct{}) *ResultWaits {
	w := &ResultWaits{gateway: gw, stopping: stopping, forwarded: eventlog.NewReader(gw, "")}
	w.Growth.Forwarder = w
	w.forwarded.Follow(&w.forwardedGrowth)
	return w
}

// Advanced reports that a replica on this node has applied entries. It does not block.
func (w *ResultWaits) Advanced(shard uint32) {
	w.Growth.Report(shard)
	w.forwardedGrowth.Report(shard)
}

// IsRemote implements eventlog.Forwarder.
func (w *ResultWaits) IsRemote(shard uint32) bool {
	status, _ := w.gateway.Local.Host.StatusOf(shard)
	return !slices.Contains(status.Conf.Voters, status.ReplicaID)
}

// AwaitChange implements eventlog.Forwarder.
func (w *ResultWaits) AwaitChange(ctx context.Context, shard uint32, subject eventlog.Subject, offset uint64) error {
	leader := w.gateway.Leaders.Of(shard)
	addr, ok := w.gateway.Peers.Addr(leader)
	if !ok {
		return fmt.Errorf("no other node is known to lead shard %d", shard)
	}
	req := &clusterv1.AwaitChangeRequest{Store: leader, Shard: shard, Offset: offset, Tenant: subject.Job.Tenant, JobId: subject.Job.JobID}
	if subject.Execution != (keys.Identity{}) {
		req.ExecutionId = subject.Execution.String()
	}
	peer := peerrpc.Client(w.gateway.Peers.Client, addr, connecthttp.WithReadMaxBytes(maxWaitMessageBytes))
	_, err := clusterv1connect.NewWaitServiceClient(peer).AwaitChange(ctx, req)
	return err
}

// Handler returns the path and handler of the service that other nodes call.
func (w *ResultWaits) Handler() (string, http.Handler) {
	server := peerrpc.NewServer()
	clusterv1connect.RegisterWaitServiceHandler(server, waitService{w})
	return peerrpc.Handler(server, connecthttp.WithReadMaxBytes(maxWaitMessageBytes))
}

type waitService struct{ waits *ResultWaits }

func (s waitService) AwaitChange(ctx context.Context, req *clusterv1.AwaitChangeRequest) (*clusterv1.AwaitChangeResponse, error) {
	if own := s.waits.gateway.Local.Store; req.Store != own {
		return nil, connect.Errorf(connect.CodeFailedPrecondition, "this is store %s, not %s", own, req.Store)
	}
	subject := eventlog.Subject{Job: keys.JobRef{Tenant: req.Tenant, JobID: req.JobId}}
	if req.ExecutionId != "" {
		id, err := keys.ParseExecutionID(req.ExecutionId)
		if err != nil {
			return nil, rpcerror.Wrap(connect.CodeInvalidArgument, err)
		}
		subject.Execution = id
	}
	err := s.waits.forwarded.AwaitChange(ctx, req.Shard, subject, req.Offset, s.waits.stopping)
	if err != nil {
		return nil, rpcerror.Wrap(connect.CodeUnavailable, err)
	}
	return &clusterv1.AwaitChangeResponse{}, nil
}
