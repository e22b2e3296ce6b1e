package statename

import (
	"slices"

	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// IsStalled reports whether a queue that is not paused has ready executions and runs none.
func IsStalled(q *v1.Queue) bool {
	return !q.Paused && q.Backlog.GetReady() > 0 && q.Backlog.GetRunning() == 0
}

// Unserved returns the stalled queues that have no worker. It returns none if the list of workers is not complete.
func Unserved(queues []*v1.Queue, workers *v1.ListWorkersResponse) []*v1.Queue {
	if workers == nil || workers.Incomplete || len(workers.UnreachableNodes) > 0 {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(queues), func(q *v1.Queue) bool {
		return !IsStalled(q) || slices.ContainsFunc(workers.Workers, func(w *v1.ConnectedWorker) bool {
			return w.State != v1.WorkerState_WORKER_STATE_ABSENT && slices.Contains(w.Queues, q.Name)
		})
	})
}
