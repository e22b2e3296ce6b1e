package cli

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/urfave/cli/v2"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// errUnsuccessful reports that an awaited execution ended in a state other than succeeded.
var errUnsuccessful = errors.New("ended without success")

// lastReadGrace is how long after --timeout a wait that it bounds may take to read the execution for the last time.
const lastReadGrace = 2 * time.Second

const waitDescription = "Prints the execution and its result. The exit code is 0 if it succeeded, 8 if it ended in any other way,\n" +
	"and 9 if it has not finished when the wait ends.\n\n" +
	"By default the wait has no limit, and --timeout limits only how long the server may be unreachable.\n" +
	"If you set --timeout and not --wait-timeout, it limits the whole wait."

// waitCommands returns jobs wait.
func (p *program) waitCommands() []*cli.Command {
	return []*cli.Command{p.clientCommand(cli.Command{
		Name: "wait", Usage: "Wait for a one-shot job to finish and show its result", ArgsUsage: "ID",
		Description: waitDescription, Flags: waitFlags(),
	}, func(ctx context.Context, c *call) error {
		return p.waitForJob(ctx, c, c.tenant, c.Args().First(), 0)
	})}
}

func (p *program) waitExecutionCommand() *cli.Command {
	return p.clientCommand(cli.Command{
		Name: "wait", Usage: "Wait for an execution to finish and show its result", ArgsUsage: "ID",
		Description: waitDescription, Flags: waitFlags(),
	}, func(ctx context.Context, c *call) error {
		id := c.Args().First()
		return p.waitFor(ctx, c, "execution "+id, func(ctx context.Context, limit *durationpb.Duration) (*carillonv1.Execution, error) {
			return c.client.WaitExecution(ctx, &carillonv1.GetExecutionRequest{Id: id, Wait: limit})
		})
	})
}

func waitFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "wait-timeout", Usage: "Stop waiting after `DURATION` and exit with code 9; the job continues (default: no limit)"},
		&cli.BoolFlag{Name: "raw", Usage: "Print only the result, exactly as the worker returned it"},
	}
}

// createWaitFlags returns the flags with which jobs create waits for the job's result.
func createWaitFlags() []cli.Flag {
	wait := &cli.BoolFlag{Name: "wait", Usage: "Wait for the job to finish and show its result, as 'jobs wait' does"}
	return append([]cli.Flag{wait}, waitFlags()...)
}

// checkCreateWait rejects a use of createWaitFlags that cannot work, before the job is created.
func checkCreateWait(c *call, spec *carillonv1.JobSpec) error {
	if !c.Bool("wait") {
		for _, flag := range waitFlags() {
			if name := flag.Names()[0]; c.IsSet(name) {
				return usage(c.Context, "--%s needs --wait", name)
			}
		}
		return nil
	}
	if s := spec.GetSchedule(); s.GetEvery() != nil || s.GetCron() != nil {
		return usage(c.Context, "--wait needs a one-shot job, because a recurring job has no single result; use 'executions wait' for one of its runs")
	}
	_, err := readWaitFlags(c)
	return err
}

// readWaitFlags checks waitFlags and returns --wait-timeout, or nil.
func readWaitFlags(c *call) (*durationpb.Duration, error) {
	if c.Bool("raw") && c.print.json {
		return nil, usage(c.Context, "--raw cannot be combined with --output json")
	}
	limit, err := durationFlag(c.Context, "wait-timeout")
	if limit.AsDuration() < 0 {
		return nil, usage(c.Context, "--wait-timeout must not be negative")
	}
	return limit, err
}

// waitForCreated waits for a new job's result if the flags ask for it, and reports whether they do. It then prints the result in
// place of the receipt.
func (p *program) waitForCreated(c *call, receipt *carillonv1.JobReceipt) (waited bool, err error) {
	if !c.Bool("wait") {
		return false, nil
	}
	ctx, cancel := context.WithTimeout(c.Context.Context, c.Duration("timeout"))
	defer cancel()
	err = p.waitForJob(ctx, c, receipt.GetTenant(), receipt.GetId(), receipt.GetIncarnation())
	if err != nil && !errors.Is(err, errUnsuccessful) && !errors.Is(err, client.ErrNotFound) {
		// The id may have been generated, and this is the only place that shows it.
		again := []string{"jobs", "wait"}
		if receipt.GetTenant() != defaultTenant {
			again = append(again, "--tenant", receipt.GetTenant())
		}
		_ = printLine(p.stderr, "The job was created. To keep waiting, run: carillon %s", shellWords(append(again, receipt.GetId())...))
	}
	return true, err
}

// waitForJob waits for a one-shot job and prints the outcome. An incarnation of 0 matches any job with the id.
func (p *program) waitForJob(timed context.Context, c *call, tenant, id string, incarnation uint64) error {
	return p.waitFor(timed, c, "job "+id, func(ctx context.Context, limit *durationpb.Duration) (*carillonv1.Execution, error) {
		e, err := c.client.WaitJob(ctx, &carillonv1.WaitJobRequest{Id: id, Tenant: tenant, Wait: limit})
		if e != nil && incarnation != 0 && e.GetIncarnation() != incarnation {
			return nil, fmt.Errorf("wait for job %s: %w: it was deleted, and another job now has its id", id, client.ErrNotFound)
		}
		return e, err
	})
}

// waitFor calls wait within the limits that the flags set, and prints the outcome. timed expires with --timeout, and name
// describes what is awaited.
func (p *program) waitFor(
	timed context.Context, c *call, name string, wait func(ctx context.Context, limit *durationpb.Duration) (*carillonv1.Execution, error),
) error {
	limit, err := readWaitFlags(c)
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
	state := enum(e.GetState(), "EXECUTION_STATE_")
	switch {
	case errors.Is(err, client.ErrNotFinished):
		if e == nil {
			state = "paused"
		}
		err = fmt.Errorf("%s has %w: it is %s", name, err, state)
	case err != nil:
		return err
	case e.GetState() != carillonv1.ExecutionState_EXECUTION_STATE_SUCCEEDED:
		if e.GetError() != "" {
			state += ": " + firstLine(e.GetError())
		}
		err = fmt.Errorf("%s %w: %s", name, errUnsuccessful, state)
	}
	return errors.Join(err, p.showAwaited(c, e))
}

// showAwaited prints an execution at the end of a wait. e is nil if the job is paused and has none.
func (p *program) showAwaited(c *call, e *carillonv1.Execution) error {
	switch {
	case e == nil:
		return nil
	case !c.Bool("raw"):
		return p.showExecution(c, e)
	case e.GetState() != carillonv1.ExecutionState_EXECUTION_STATE_SUCCEEDED:
		return nil
	case e.GetRedacted(): // empty output would pass for an empty result
		return fmt.Errorf("print the result: %w: --raw needs permission to read payloads", client.ErrPermissionDenied)
	}
	_, err := p.stdout.Write(e.GetResult())
	return err
}

var resultExamples = map[string]string{
	"carillon jobs wait": `# Wait for up to five minutes.
		carillon jobs wait resize-42 --wait-timeout 5m
		# Save the result in a file.
		carillon jobs wait resize-42 --raw > thumbnail.png`,
	"carillon executions wait": `# Wait for one run of a recurring job. 'jobs trigger' and 'executions list' show the id.
		carillon executions wait default~nightly~1~s~1767225600000`,
	"carillon executions failures": `# Show what failed in the last hour.
		carillon executions failures --since 1h
		# Show the ten latest failures in one queue.
		carillon executions failures --queue email --limit 10`,
}
