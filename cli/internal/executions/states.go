package executions

import (
	"context"
	"time"

	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/internal/text/statename"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// maxStateReads limits the executions that are read for one table.
const maxStateReads = 200

// States formats the states in a table of last runs, occurrences or failures. Those do not say whether an execution is suspended,
// so it reads the ones that may be, for up to half of --timeout.
type States struct {
	c        *cmd.Call
	deadline time.Time
	known    map[string]string
}

// NewStates returns the States for one table.
func NewStates(c *cmd.Call) *States {
	return &States{c: c, deadline: time.Now().Add(c.Duration("timeout") / 2), known: map[string]string{}}
}

// Text formats the state of an execution. currentError is its error, if that is known: a suspended execution has none.
func (s *States) Text(id string, state carillonv1.ExecutionState, currentError string) string {
	if state != carillonv1.ExecutionState_EXECUTION_STATE_RETRYING || currentError != "" || s.c.Print.JSON {
		return cell.EnumOrDash(state)
	}
	if text, ok := s.known[id]; ok {
		return text
	}
	if len(s.known) == maxStateReads {
		return statename.RetryingOrSuspended
	}
	ctx, cancel := context.WithDeadline(s.c.Context.Context, s.deadline)
	defer cancel()
	s.known[id] = statename.RetryingOrSuspended
	if e, err := s.c.Client.GetExecution(ctx, &carillonv1.GetExecutionRequest{Id: id, Stale: s.c.Stale, MaxStaleness: s.c.MaxStaleness}); err == nil {
		s.known[id] = statename.Execution(e)
	}
	return s.known[id]
}
