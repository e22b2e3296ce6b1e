package activity

import (
	"fmt"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/internal/text/usertext"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func isBlocked(e *storagev1.Execution) bool {
	return e.State == storagev1.ExecutionState_EXECUTION_STATE_BLOCKED
}

// blocked explains an execution by the head of its sequence, or the predecessor of its debounce key. That is in the same tenant and queue,
// so the caller may read it.
func (in *explainInput) blocked(e *storagev1.Execution) finding {
	role := "the previous job of its debounce key"
	if sequence := e.Template.GetSequence(); sequence != nil {
		role = fmt.Sprintf("the first of sequence %q", sequence.Key)
	}
	switch {
	case e.BlockedBy != "":
	case e.Template.GetSequence() != nil:
		return note(v1.Reason_REASON_SEQUENCE, "The job has just become %s, and is about to be unblocked.", role)
	default:
		return note(v1.Reason_REASON_SEQUENCE, "The job waits for %s to stop, and is then unblocked.", role)
	}
	f := blocker(v1.Reason_REASON_SEQUENCE, "The job waits for job %s, %s, which %s.", e.BlockedBy, role, headState(in.Head))
	switch head := in.Head.Execution; {
	case in.Head.Deleted:
		return f
	case rows.HoldsPosition(head):
		return f.fix("Purge that dead letter to continue without it, or requeue it", command("dead-letters requeue", keys.ExecutionID(head)))
	}
	return f.fix("Look at that job", command("jobs explain --tenant "+usertext.ShellQuote(e.Tenant), e.BlockedBy))
}

func headState(head query.OneShot) string {
	switch {
	case head.Deleted:
		return "was deleted but has not ended yet"
	case head.Paused:
		return "is paused"
	}
	switch e := head.Execution; e.GetState() {
	case storagev1.ExecutionState_EXECUTION_STATE_WAITING:
		return "is not due until " + timeText(e.NominalMs)
	case storagev1.ExecutionState_EXECUTION_STATE_LEASED, storagev1.ExecutionState_EXECUTION_STATE_RUNNING:
		return "is running"
	case storagev1.ExecutionState_EXECUTION_STATE_RETRYING:
		if e.Suspension != nil {
			return describeSuspension(e.Suspension)
		}
		return "is waiting for its next attempt at " + timeText(e.ReadyMs)
	case storagev1.ExecutionState_EXECUTION_STATE_DEAD:
		return "is a dead letter"
	}
	return "is due and waiting to start"
}
