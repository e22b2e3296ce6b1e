package executions

import (
	"context"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/connection"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
	"github.com/carillon-scheduler/carillon/internal/text/statename"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// blockersTimeout limits how long PrintBlockers delays a command.
const blockersTimeout = 5 * time.Second

// PrintExplanations prints a paragraph for each explanation, with its command on a line of its own.
func PrintExplanations(c *cmd.Call, w io.Writer, explanations []*carillonv1.Explanation) error {
	var lines []string
	for i, e := range explanations {
		if i > 0 {
			lines = append(lines, "")
		}
		lines = append(lines, statename.Of(e.GetReason())+": "+e.GetMessage())
		if e.GetCommand() != "" {
			// The command must reach the same server as this one did.
			program := output.ShellWords(append([]string{"carillon"}, connection.Arguments(c.Context)...)...)
			lines = append(lines, "  "+e.GetRemedy()+":", "    "+program+strings.TrimPrefix(e.GetCommand(), "carillon"))
		}
	}
	return output.Lines(w, lines)
}

// PrintBlockers follows a table with what keeps a job or execution from starting, if anything does. It is an extra, so a failed
// call is only a warning.
func PrintBlockers(c *cmd.Call, w io.Writer, req *carillonv1.ExplainJobRequest) error {
	if c.Print.JSON || c.Stale || c.MaxStaleness != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(c.Context.Context, blockersTimeout)
	defer cancel()
	res, err := c.Client.ExplainJob(ctx, req)
	if err != nil {
		c.WarnOfMissing("the explanation of what holds work back", err)
	}
	blockers := slices.DeleteFunc(res.GetExplanations(), func(e *carillonv1.Explanation) bool { return !e.GetBlocking() })
	if len(blockers) == 0 {
		return nil
	}
	if err := output.Lines(w, []string{""}); err != nil {
		return err
	}
	return PrintExplanations(c, w, blockers)
}

// printBlockersOf is PrintBlockers for an execution, which may be nil.
func printBlockersOf(c *cmd.Call, w io.Writer, e *carillonv1.Execution) error {
	switch e.GetState() {
	case carillonv1.ExecutionState_EXECUTION_STATE_WAITING, carillonv1.ExecutionState_EXECUTION_STATE_READY,
		carillonv1.ExecutionState_EXECUTION_STATE_RETRYING, carillonv1.ExecutionState_EXECUTION_STATE_BLOCKED,
		carillonv1.ExecutionState_EXECUTION_STATE_RUNNING:
		return PrintBlockers(c, w, &carillonv1.ExplainJobRequest{Tenant: e.GetTenant(), Id: e.GetJobId(), ExecutionId: e.GetId()})
	}
	return nil
}
