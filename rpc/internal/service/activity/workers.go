package activity

import (
	"context"
	"maps"
	"slices"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/convert"
	"github.com/carillon-scheduler/carillon/rpc/internal/guard"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
	"github.com/carillon-scheduler/carillon/shard/backend"
	"github.com/carillon-scheduler/carillon/shard/reads"
)

// absentAfterMS is how long after its last call a worker without leases still counts as serving its queues.
const absentAfterMS = 60_000

func (s *Service) ListWorkers(ctx context.Context, req *carillonv1.ListWorkersRequest) (*carillonv1.ListWorkersResponse, error) {
	var v validate.Violations
	v.OptionalName("queue", req.Queue)
	if err := v.Err(); err != nil {
		return nil, err
	}
	// The read is stale so that workers can be listed during an outage.
	res := s.listWorkers(ctx, reads.ReadUsage(ctx, s.Shards, true, nil, s.Clock.NowMS()))
	view, err := guard.CallerOf(ctx).ViewOfQueues(ctx, s.Shards, true, s.Clock.NowMS())
	res.Incomplete = res.Incomplete || err != nil
	res.Workers = guard.Keep(res.Workers, func(w *carillonv1.ConnectedWorker) bool {
		w.Queues = guard.Keep(w.Queues, view.Shows)
		return req.Queue == "" && len(w.Queues) > 0 || slices.Contains(w.Queues, req.Queue)
	})
	return res, nil
}

// listWorkers combines the workers that the nodes have seen with those that hold leases. A worker with a long lease may not have
// called for longer than a node remembers.
func (s *Service) listWorkers(ctx context.Context, usage reads.Usage) *carillonv1.ListWorkersResponse {
	res := &carillonv1.ListWorkersResponse{Incomplete: usage.Incomplete}
	workers := map[string]*carillonv1.ConnectedWorker{}
	named := func(name string) *carillonv1.ConnectedWorker {
		if workers[name] == nil {
			workers[name] = &carillonv1.ConnectedWorker{Name: name}
		}
		return workers[name]
	}
	for _, report := range s.Workers(ctx) {
		if report.Missing {
			res.UnreachableNodes = append(res.UnreachableNodes, report.Node)
		}
		res.Incomplete = res.Incomplete || report.Incomplete
		for _, contact := range report.Contacts {
			addContact(named(contact.Name), report.Node, contact)
		}
	}
	hasLeases, caller := map[string]bool{}, guard.CallerOf(ctx)
	for holder, held := range usage.Leases {
		w := named(holder.Worker)
		addContact(w, w.Node, backend.WorkerContact{Queues: []string{holder.Queue}, LastMS: held.RenewedMS})
		if hasLeases[w.Name] = true; caller.MayRead(holder.Tenant, holder.Queue) {
			w.Running += held.Count
		}
	}
	nowMS := s.Clock.NowMS()
	for _, name := range slices.Sorted(maps.Keys(workers)) {
		w := workers[name]
		w.State = stateOf(w, hasLeases[name], nowMS)
		res.Workers = append(res.Workers, w)
	}
	slices.Sort(res.UnreachableNodes)
	return res
}

func stateOf(w *carillonv1.ConnectedWorker, hasLeases bool, nowMS int64) carillonv1.WorkerState {
	switch {
	case w.WaitingClaims > 0:
		return carillonv1.WorkerState_WORKER_STATE_WAITING
	case hasLeases:
		return carillonv1.WorkerState_WORKER_STATE_BUSY
	case nowMS-w.LastContactTime.AsTime().UnixMilli() <= absentAfterMS:
		return carillonv1.WorkerState_WORKER_STATE_IDLE
	}
	return carillonv1.WorkerState_WORKER_STATE_ABSENT
}

// addContact merges one node's knowledge of a worker into w.
func addContact(w *carillonv1.ConnectedWorker, node string, contact backend.WorkerContact) {
	w.Queues = append(w.Queues, contact.Queues...)
	slices.Sort(w.Queues)
	w.Queues = slices.Compact(w.Queues)
	w.WaitingClaims += uint32(contact.WaitingClaims)
	if w.LastContactTime == nil || contact.LastMS > w.LastContactTime.AsTime().UnixMilli() {
		w.LastContactTime, w.Node = convert.Time(contact.LastMS), node
	}
}
