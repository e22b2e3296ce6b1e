package query

import (
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/settings"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// IsUnstarted reports whether e, which may be nil, is due but can still be changed or replaced: it has never been leased or, if it
// is a workflow run, none of its steps has.
func IsUnstarted(r rows.Reader, e *storagev1.Execution) bool {
	if e.GetState() != storagev1.ExecutionState_EXECUTION_STATE_RUNNING {
		return rows.IsUnstarted(e)
	}
	return rows.IsUnclaimedRun(e, rows.ReadRun(r, new(keys.IdentityOf(e))), rows.ReadMeta(r).GetLevel())
}

// pendingMoves returns a function that reports whether a task is going to move an execution to the queue of its recurring job j.
func pendingMoves(r rows.Reader, tenant, jobID string, j *storagev1.Job) func(*storagev1.Execution) bool {
	from, exact := map[string]bool{}, settings.ReadExactKeys(r, rows.ReadMeta(r).GetLevel())
	rows.Each(r, append([]byte{keys.KindTask}, keys.MoveTaskPrefix(tenant, jobID, j.Incarnation)...), func(t *storagev1.Task) {
		if !t.Finished {
			from[t.Filter.GetQueue()] = true
		}
	})
	return func(e *storagev1.Execution) bool {
		return from[e.Template.GetQueue()] && IsUnstarted(r, e) && exact.MoveRefusal(e, j.Template.Queue) == nil
	}
}
