package executions

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// lastReadGrace is how long after --timeout a wait that it bounds may take to read the execution for the last time.
const lastReadGrace = 2 * time.Second

// WaitDescription is the help of a command that calls Wait.
const WaitDescription = "Prints the execution and its result. The exit code is 0 if it succeeded, 8 if it ended in any other way,\n" +
	"and 9 if it has not finished when the wait ends. With --raw or --output json, the command also fails if\n" +
	"the result is truncated or unavailable (1), or if you may not read it (7).\n\n" +
	"By default the wait has no limit, and --timeout limits only how long the server may be unreachable.\n" +
	"If you set --timeout and not --wait-timeout, it limits the whole wait."

func waitExecutionCommand() *cmd.Command {
	return &cmd.Command{
		Name: "wait", Usage: "Wait for an execution to finish and show its result", ArgsUsage: "ID",
		Description: WaitDescription,
		Examples: `# Wait for one run of a recurring job. 'jobs trigger' and 'executions list' show the id.
			carillon executions wait default~nightly~1~s~1767225600000`,
		Flags: WaitFlags,
		Action: cmd.Remote(func(ctx context.Context, c *cmd.Call) error {
			id := c.Args().First()
			name := func() string { return "execution " + id }
			return Wait(ctx, c, name, func(ctx context.Context, limit *durationpb.Duration) (*carillonv1.Execution, error) {
				return c.Client.WaitExecution(ctx, &carillonv1.GetExecutionRequest{Id: id, Wait: limit})
			})
		}),
	}
}

// WaitFlags are the flags that Wait reads.
var WaitFlags = []flags.Flag{
	flags.String("wait-timeout", "Stop waiting after `DURATION` and exit with code 9; the job continues (default: no limit)"),
	flags.Bool("raw", "Print only the result, exactly as the worker returned it"),
}

// ReadWaitFlags checks WaitFlags and returns --wait-timeout, or nil.
func ReadWaitFlags(c *cmd.Call) (*durationpb.Duration, error) {
	if c.Bool("raw") && c.Print.JSON {
		return nil, c.Usagef("--raw cannot be combined with --output json")
	}
	limit, err := flags.ReadDuration(c.Context, "wait-timeout")
	if limit.AsDuration() < 0 {
		return nil, c.Usagef("--wait-timeout must not be negative")
	}
	return limit, err
}

// WaitFunc waits for an execution to end. limit is nil if there is none.
type WaitFunc func(ctx context.Context, limit *durationpb.Duration) (*carillonv1.Execution, error)

// Wait calls wait within the limits that the flags set, and prints the outcome. timed expires with --timeout. name describes what was
// awaited, and is called after wait, which may have created it.
func Wait(timed context.Context, c *cmd.Call, name func() string, wait WaitFunc) error {
	limit, err := ReadWaitFlags(c)
	if err != nil {
		return err
	}
	ctx := c.Context.Context // without a deadline, the client applies --timeout to each outage
	if deadline, ok := timed.Deadline(); ok && limit == nil && c.IsSet("timeout") {
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadline(ctx, deadline.Add(lastReadGrace))
		defer cancel()
		limit = durationpb.New(time.Until(deadline))
	}
	e, err := wait(ctx, limit)
	state := stateText(e)
	switch {
	case errors.Is(err, client.ErrNotFinished):
		if e == nil {
			state = "paused"
		}
		err = fmt.Errorf("%s has %w: it is %s", name(), err, state)
	case err != nil:
		return err
	case e.GetReplacedBy() != "":
		err = fmt.Errorf("%s %w: it was replaced by job %s, which has the same debounce key; 'jobs wait' waits for that job",
			name(), exit.ErrUnsuccessful, e.GetReplacedBy())
	case e.GetState() != carillonv1.ExecutionState_EXECUTION_STATE_SUCCEEDED:
		if e.GetError() != "" {
			state += ": " + cell.FirstLine(e.GetError())
		}
		err = fmt.Errorf("%s %w: %s", name(), exit.ErrUnsuccessful, state)
	}
	return errors.Join(err, showAwaited(c, e), printBlockersOf(c, c.Print.Err, e))
}

// showAwaited prints an execution at the end of a wait. e is nil if the job is paused and has none.
func showAwaited(c *cmd.Call, e *carillonv1.Execution) error {
	var result []byte
	var unreadable error
	if e.GetState() == carillonv1.ExecutionState_EXECUTION_STATE_SUCCEEDED {
		result, unreadable = client.ResultOf(e)
	}
	switch {
	case e == nil:
		return nil
	case c.Bool("raw"):
		_, err := c.Print.Out.Write(result)
		return errors.Join(unreadable, err)
	case c.Print.JSON:
		return errors.Join(unreadable, Show(c, e))
	default: // the table says what is missing, and a script that only needs the outcome can use it
		return Show(c, e)
	}
}
