package activity

import (
	"context"
	"maps"
	"slices"

	"github.com/carillon-scheduler/carillon/internal/roster"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/convert"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
)

func (s *Service) ListWorkers(ctx context.Context, req *carillonv1.ListWorkersRequest) (*carillonv1.ListWorkersResponse, error) {
	var v validate.Violations
	v.OptionalName("queue", req.Queue)
	if err := v.Err(); err != nil {
		return nil, err
	}
	res := &carillonv1.ListWorkersResponse{}
	workers := map[string]*carillonv1.ConnectedWorker{}
	for _, report := range s.Workers(ctx) {
		if report.Missing {
			res.UnreachableNodes = append(res.UnreachableNodes, report.Node)
		}
		res.Incomplete = res.Incomplete || report.Incomplete
		for _, contact := range report.Contacts {
			if workers[contact.Name] == nil {
				workers[contact.Name] = &carillonv1.ConnectedWorker{Name: contact.Name}
			}
			addContact(workers[contact.Name], report.Node, contact)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(workers)) {
		if w := workers[name]; req.Queue == "" || slices.Contains(w.Queues, req.Queue) {
			res.Workers = append(res.Workers, w)
		}
	}
	slices.Sort(res.UnreachableNodes)
	return res, nil
}

// addContact merges one node's knowledge of a worker into w.
func addContact(w *carillonv1.ConnectedWorker, node string, contact roster.Contact) {
	w.Queues = append(w.Queues, contact.Queues...)
	slices.Sort(w.Queues)
	w.Queues = slices.Compact(w.Queues)
	w.WaitingClaims += uint32(contact.WaitingClaims)
	if w.LastContactTime == nil || contact.LastMS > w.LastContactTime.AsTime().UnixMilli() {
		w.LastContactTime, w.Node = convert.Time(contact.LastMS), node
	}
}
