package query

import (
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/settings"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// ReadNextRetry gives a pending execution the retry policy that its next attempt would have under
// the current settings of its queue. It does nothing if e is nil, running or finished.
func ReadNextRetry(r rows.Reader, e *storagev1.Execution) {
	switch e.GetState() {
	case storagev1.ExecutionState_EXECUTION_STATE_WAITING, storagev1.ExecutionState_EXECUTION_STATE_READY,
		storagev1.ExecutionState_EXECUTION_STATE_RETRYING:
		spec.PrepareRetry(e, settings.ReadRetry(r, e.Template))
	default:
	}
}
