package console

import (
	"maps"
	"slices"
	"strings"

	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	// maxWorkerRows limits the workers on one page, and maxWorkerQueues the queues in one row.
	maxWorkerRows   = 200
	maxWorkerQueues = 12
)

// workerList is the data of the part "worker-table".
type workerList struct {
	// Workers are the first of Total workers that match the filter.
	Workers []workerRow
	Total   int
	// Note or Problem is set if workers may be missing, and says why.
	Note    string
	Problem *problem
	// all is the whole response, or nil after an error.
	all *v1.ListWorkersResponse
	// inContact counts all workers that are in contact, by queue.
	inContact map[string]int
}

type workerRow struct {
	*v1.ConnectedWorker
	State badge
	// ShownQueues are the first queues, and MoreQueues is the number of the others.
	ShownQueues []string
	MoreQueues  int
}

var workerStates = map[v1.WorkerState]badge{
	v1.WorkerState_WORKER_STATE_WAITING: {Label: "Waiting for work", Tone: "good"},
	v1.WorkerState_WORKER_STATE_BUSY:    {Label: "Busy", Tone: "violet"},
	v1.WorkerState_WORKER_STATE_IDLE:    {Label: "Idle", Tone: "neutral"},
	v1.WorkerState_WORKER_STATE_ABSENT:  {Label: "No recent contact", Tone: "warn"},
}

// listWorkers reads the workers of one queue, or of all if it is empty. The parameter "worker" filters the rows by name.
func listWorkers(r *request, queue string) workerList {
	res, err := call(r, r.api.Activity.ListWorkers, &v1.ListWorkersRequest{Queue: queue})
	if err != nil {
		return workerList{Problem: problemOf(err)}
	}
	return newWorkerList(res, r.value("worker"))
}

func newWorkerList(res *v1.ListWorkersResponse, nameContains string) workerList {
	list := workerList{all: res, inContact: map[string]int{}}
	switch {
	case len(res.UnreachableNodes) > 0:
		list.Note = "The workers of " + strings.Join(res.UnreachableNodes, ", ") + " are missing, because there was no response."
	case res.Incomplete:
		list.Note = "Some workers are missing, because a node did not respond or has more than it can list."
	}
	for _, w := range res.Workers {
		row := workerRow{ConnectedWorker: w, State: workerStates[w.State]}
		if w.State != v1.WorkerState_WORKER_STATE_ABSENT {
			for _, queue := range w.Queues {
				list.inContact[queue]++
			}
		}
		if !strings.Contains(strings.ToLower(w.Name), strings.ToLower(nameContains)) {
			continue
		}
		if list.Total++; list.Total <= maxWorkerRows {
			shown := min(len(w.Queues), maxWorkerQueues)
			row.MoreQueues, row.ShownQueues = len(w.Queues)-shown, w.Queues[:shown]
			list.Workers = append(list.Workers, row)
		}
	}
	return list
}

// queueNames returns the queues that have a worker in contact, in order.
func (l workerList) queueNames() []string { return slices.Sorted(maps.Keys(l.inContact)) }

func workersPage(r *request) error {
	var page struct {
		listing
		List workerList
	}
	page.filter(r, listFilter{Name: "worker", Label: "Name contains"})
	if page.List = listWorkers(r, page.filter(r, listFilter{Name: "queue", Label: "Queue"})); page.List.Problem != nil {
		return page.render(r, "workers", "Workers", &page, page.List.Problem)
	}
	return page.render(r, "workers", "Workers", &page, nil)
}
