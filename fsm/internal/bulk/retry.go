package bulk

import (
	"github.com/carillon-scheduler/carillon/fsm/filters"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/search"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// retrier is one step of a task that retries executions now. It scans the index of retries, whose keys do not change, so it visits an
// execution only once even if that fails again.
type retrier struct {
	*Runner
	task *storagev1.Task
}

func (r retrier) Wants(key, value []byte) bool {
	return filters.CoversExecution(r.task, rows.PeekLive(key, value))
}

func (r retrier) Visit(key []byte) {
	e, at := search.ReadLive(r.Tx, key)
	if e == nil {
		return
	}
	t := r.task
	t.SeenCount++
	// A backoff that began after the task is not skipped, or a task that a restore has restarted would retry an execution twice.
	isNewer := len(e.Attempts) > 0 && e.Attempts[len(e.Attempts)-1].EndedMs > t.CreatedMs
	if isNewer || e.Suspension != nil || !filters.Selects(r.Tx, t.Filter.Selection, e) {
		return
	}
	t.DoneCount++
	if !t.DryRun {
		r.Starter.Resume(at, e)
	}
}
