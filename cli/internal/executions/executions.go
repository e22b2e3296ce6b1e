// Package executions implements the executions commands. Package cli mounts it, and other groups use it to list, show and wait for
// executions. It starts no goroutines.
package executions

import (
	"context"
	"errors"
	"iter"
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// Command declares the executions command.
func Command() *cmd.Command {
	return &cmd.Command{
		Name: "executions", Usage: "Inspect, retry and cancel executions",
		Description: "An execution is one run of a job, including its retries.",
		Examples: `# List the executions that are running now.
			carillon executions list --state running`,
		Sections: []cmd.Section{
			{Heading: "inspect:", Names: "list get logs failures wait"},
			{Heading: "retry and cancel:", Names: "retry cancel"},
			{Heading: "workflows and durable steps:", Names: "steps journal signal"},
		},
		Subcommands: []*cmd.Command{
			{
				Name: "get", Usage: "Show an execution and its attempts", ArgsUsage: "ID",
				Examples: `# Show the attempts and result of an execution; 'executions list' prints the IDs.
					carillon executions get "$EXECUTION_ID"`,
				Action: cmd.Read(getExecution),
			},
			{
				Name: "list", Usage: "List executions",
				Examples: `# List the executions in the mail queue that are waiting for a retry.
					carillon executions list --queue mail --state retrying
					# List the executions that sleep, or wait for a signal or a child.
					carillon executions list --suspended
					# List what became a dead letter in the last 12 hours, the latest first.
					carillon executions list --state dead --since 12h --newest-first`,
				Sections: []cmd.Section{{Heading: cmd.Common, Names: "job queue state since newest-first limit"}},
				Flags: []flags.Flag{
					flags.String("job", "List only executions of the job with this `ID`"),
					flags.String("queue", "List only executions in this `QUEUE`"),
					flags.String("sequence-key", "List only executions with this sequence `KEY`, the unfinished ones in order").Sets("sequence_key"),
					flags.String("state", "List only executions in this `STATE`: waiting, blocked, ready, running (leased, or a workflow run), "+
						"retrying, succeeded, dead, cancelled, expired or skipped"),
					flags.Bool("suspended", "List only executions that sleep or wait for a signal or child, which --state retrying leaves out").Sets("suspended"),
					flags.String("kind", "List only executions of this `KIND`: schedule, trigger, backfill or step; finished steps are listed only with step").Sets("kind"),
					flags.Labels("List only executions whose job has this label: `KEY=VALUE`, or KEY for any value; repeatable"),
					flags.String("handler", "List only executions whose header 'handler' has this `NAME`").Sets("handler"),
					flags.Time("since", "List only executions that finished from this `TIME` on: a duration ago such as 1h, or an instant").
						Sets("finished_since"),
					flags.Time("before", "List only executions that finished before this `TIME`, in the same forms").Sets("finished_before"),
					flags.Bool("newest-first", "List only finished executions, the latest first, as far back as events are kept").Sets("newest_first"),
					flags.Limit,
				},
				Action: cmd.Read(listExecutions),
			},
			stepsCommand(),
			journalCommand(),
			logsCommand(),
			signalCommand(),
			cancelCommand(),
			retryCommand(),
			waitExecutionCommand(),
			failuresCommand(),
		},
	}
}

func getExecution(ctx context.Context, c *cmd.Call) error {
	e, err := c.Client.GetExecution(ctx, &carillonv1.GetExecutionRequest{
		Id: c.Args().First(), Stale: c.Stale, MaxStaleness: c.MaxStaleness, WithSummary: true,
	})
	if err != nil {
		return err
	}
	if err := Show(c, e); err != nil {
		return err
	}
	return printBlockersOf(c, c.Print.Out, e)
}

func listExecutions(ctx context.Context, c *cmd.Call) error {
	state, err := flags.ReadEnum[carillonv1.ExecutionState](c.Context, "state")
	if err != nil {
		return err
	}
	kind, err := flags.ReadEnum[carillonv1.ExecutionKind](c.Context, "kind")
	if err != nil {
		return err
	}
	since, before, err := readPeriod(ctx, c)
	if err != nil {
		return err
	}
	req := &carillonv1.ListExecutionsRequest{
		State: state, Kind: kind, Label: c.StringSlice("label"), Handler: c.String("handler"), SequenceKey: c.String("sequence-key"),
		FinishedSince: since, FinishedBefore: before, NewestFirst: c.Bool("newest-first"),
		Stale: c.Stale, MaxStaleness: c.MaxStaleness,
	}
	if c.IsSet("suspended") {
		req.Suspended = new(c.Bool("suspended"))
	}
	return List(ctx, c, "executions", req)
}

// lastWorker returns the worker that is running e, or else the one that ran its last attempt.
func lastWorker(e *carillonv1.Execution) string {
	if n := len(e.GetAttempts()); e.GetWorker() == "" && n > 0 {
		return e.GetAttempts()[n-1].GetWorker()
	}
	return e.GetWorker()
}

// List lists the executions selected by req and by --job, --queue and --limit. For dead letters, the reason replaces
// the state column.
func List(
	ctx context.Context, c *cmd.Call, name string, req *carillonv1.ListExecutionsRequest,
) error {
	req.Tenant, req.JobId, req.Queue = c.Tenant, c.String("job"), c.String("queue")
	req.PageSize, req.WithSummary = c.PageSize(), true
	stateName, stateOf := "STATE", stateText
	if req.GetState() == carillonv1.ExecutionState_EXECUTION_STATE_DEAD {
		stateName, stateOf = "WHY", func(e *carillonv1.Execution) string { return deadReason(e) + blocksText(e) }
	}
	header := []string{"ID", "QUEUE", stateName, "NOMINAL", "ATTEMPT", "LATE", "WORKER", "ERROR"}
	timeOf := (*carillonv1.Execution).GetNominalTime
	if req.GetNewestFirst() || req.GetFinishedSince() != nil || req.GetFinishedBefore() != nil {
		header[slices.Index(header, "NOMINAL")], timeOf = "FINISHED", (*carillonv1.Execution).GetFinishTime
	}
	all := c.Client.ListExecutions(ctx, req)
	if strings.EqualFold(c.String("state"), "running") {
		all = listRunning(ctx, c.Client, req)
	} else if req.State == carillonv1.ExecutionState_EXECUTION_STATE_RETRYING && req.Suspended == nil {
		all = listRetrying(ctx, c.Client, req)
	}
	return cmd.ListNamed(c, name, all, header, runNames[*carillonv1.Execution](),
		func(e *carillonv1.Execution) []string {
			return []string{
				e.GetId(), e.GetQueue(), stateOf(e), cell.Time(timeOf(e)),
				attemptOf(e, "/"), cell.Duration(e.GetLateness()), cell.OrDash(lastWorker(e)),
				cell.Error(e.GetError(), e.GetRedacted()),
			}
		})
}

func runNames[T cell.Run]() output.Names[T] {
	return output.Names[T]{Heading: "NAME", Of: cell.RunName[T]}
}

// listRunning lists the two states that are shown as running: leased executions, and then workflow runs. It changes req.
func listRunning(ctx context.Context, api *client.Client, req *carillonv1.ListExecutionsRequest) iter.Seq2[*carillonv1.Execution, error] {
	return func(yield func(*carillonv1.Execution, error) bool) {
		req.State = carillonv1.ExecutionState_EXECUTION_STATE_LEASED
		for e, err := range api.ListExecutions(ctx, req) {
			if !yield(e, err) || err != nil {
				return
			}
		}
		req.State = carillonv1.ExecutionState_EXECUTION_STATE_RUNNING
		for e, err := range api.ListExecutions(ctx, req) {
			// A server that is too old for this state has no runs.
			if errors.Is(err, client.ErrFailedPrecondition) || !yield(e, err) {
				return
			}
		}
	}
}

// listRetrying lists the executions in the state RETRYING that are not suspended. It changes req.
func listRetrying(ctx context.Context, api *client.Client, req *carillonv1.ListExecutionsRequest) iter.Seq2[*carillonv1.Execution, error] {
	return func(yield func(*carillonv1.Execution, error) bool) {
		req.Suspended = new(false)
		isFirst := true
		for e, err := range api.ListExecutions(ctx, req) {
			if isFirst && errors.Is(err, client.ErrFailedPrecondition) { // a server that is too old for the filter suspends nothing
				req.Suspended = nil
				api.ListExecutions(ctx, req)(yield)
				return
			}
			if isFirst = false; !yield(e, err) {
				return
			}
		}
	}
}
