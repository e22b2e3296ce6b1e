package cli

import (
	"errors"
	"fmt"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func requestIDFlag() cli.Flag {
	return &cli.StringFlag{Name: "request-id", Usage: "`ID` of the task; repeat the command with the same ID to see its progress (default: random)"}
}

// jobFilterFlags returns the flags with which a command selects many jobs or executions instead of one ID.
func jobFilterFlags(what string) []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "queue", Usage: "Select the " + what + " in this `QUEUE`"},
		&cli.StringSliceFlag{Name: "label", Usage: "Select by this label of the job: `KEY=VALUE`, or KEY for any value; repeatable"},
		&cli.StringFlag{Name: "prefix", Usage: "Select by this `PREFIX` of the job's ID"},
		&cli.BoolFlag{Name: "all", Usage: "Select all " + what + " of the tenant"},
		&cli.BoolFlag{Name: "dry-run", Usage: "Only count the " + what + " that the filter selects"},
		requestIDFlag(),
	}
}

// readJobFilter returns the filter given with jobFilterFlags, or nil if the command was given an ID. Exactly one of them is
// required, so that selecting everything takes an explicit --all.
func readJobFilter(c *call) (*carillonv1.JobFilter, error) {
	filtered := c.Bool("all") || slices.ContainsFunc([]string{"queue", "label", "prefix"}, c.IsSet)
	hasID := c.Args().Present()
	switch {
	case hasID && filtered:
		return nil, usage(c.Context, "an ID and filters cannot be used together")
	case hasID && (c.Bool("dry-run") || c.IsSet("request-id")):
		return nil, usage(c.Context, "--dry-run and --request-id need --queue, --label, --prefix or --all instead of an ID")
	case hasID:
		return nil, nil
	case !filtered:
		return nil, usage(c.Context, "ID is missing; give one, or select many with --queue, --label, --prefix or --all")
	}
	return &carillonv1.JobFilter{
		Tenant: c.tenant, Queue: c.String("queue"), Label: c.StringSlice("label"), IdPrefix: c.String("prefix"), All: c.Bool("all"),
	}, nil
}

// doneLabel returns the label of a task's count, which in a dry run is the number of matches.
func doneLabel(c *call, done string) string {
	if c.Bool("dry-run") {
		return "would be " + done
	}
	return done
}

// printingProgress returns an option that prints the progress of an unfinished task on standard error.
func (p *program) printingProgress(done string) client.TaskOption {
	return client.WithProgress(func(task *carillonv1.Task) {
		// A lost line of progress must not fail the command.
		_ = printLine(p.stderr, "Task %s: %d %s so far, %d looked at.", task.GetId(), task.GetDoneCount(), done, task.GetSeenCount())
	})
}

// showResumableTask is showTask for a command with --request-id. If the task may still be running, it says how to resume.
func (p *program) showResumableTask(c *call, done, requestID string, task *carillonv1.Task, err error) error {
	if !isAmbiguous(c, err) {
		return p.showTask(c, done, task, err)
	}
	hint, shown := resumeHint(c, requestID), p.showTask(c, done, task, nil)
	return errors.Join(fmt.Errorf("%w; %s", err, hint), shown)
}

// isAmbiguous reports whether the request may have taken effect despite err.
func isAmbiguous(c *call, err error) bool {
	if err == nil || errors.Is(err, client.ErrTLS) {
		return false
	}
	code := exitCode(c.Context.Context, err)
	return code == exitUnavailable || code == exitInterrupted
}

// resumeHint names the flags that repeat the same request. It includes the resolved value of --before, because a relative time
// would resolve differently on the next run.
func resumeHint(c *call, requestID string) string {
	flags := shellWords("--request-id", requestID)
	if c.IsSet("before") {
		flags += " " + shellWords("--before", c.String("before"))
	}
	return "the task may still be running on the server: repeat the command with " + flags + " to see its progress and finish it safely"
}

// showTask prints a task's progress. A non-nil err with a task means that the wait ended while the task is still running.
func (p *program) showTask(c *call, done string, task *carillonv1.Task, err error) error {
	if task == nil {
		return err
	}
	shown := c.print.message(task, func() [][]string {
		return [][]string{
			{done, fmt.Sprint(task.GetDoneCount())}, {"looked at", fmt.Sprint(task.GetSeenCount())},
			{"finished", fmt.Sprint(task.GetFinished())}, {"task", task.GetId()},
		}
	})
	if err != nil {
		return fmt.Errorf("the task is still running; repeat the command with its id to see its progress: %w", err)
	}
	return shown
}
