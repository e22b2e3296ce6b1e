package selection

import (
	"errors"
	"fmt"
	"slices"

	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// This file has the flags and output of commands that start a bulk task on the server.

// RequestIDFlag names a task, so that it can be resumed.
var RequestIDFlag = flags.String("request-id", "`ID` of the task; repeat the command with the same ID to see its progress (default: random)").Sets("request_id")

// TaskFlags returns the flags that accompany the filters of a task.
func TaskFlags(what string) []flags.Flag {
	return []flags.Flag{
		flags.Bool("all", "Select all "+what+" of the tenant").Sets("filter.all"),
		flags.Bool("dry-run", "Only count the "+what+" that the filter selects"),
		RequestIDFlag,
	}
}

// JobFilterFlags returns the flags with which a command selects many jobs instead of one ID.
func JobFilterFlags(what string) []flags.Flag {
	return append([]flags.Flag{
		flags.String("queue", "Select the "+what+" in this `QUEUE`"),
		flags.Labels("Select by this label of the job: `KEY=VALUE`, or KEY for any value; repeatable"),
		flags.String("prefix", "Select by this `PREFIX` of the job's ID"),
	}, TaskFlags(what)...)
}

// ReadJobFilter returns the filter given with JobFilterFlags, or nil if the command was given an ID. Exactly one of them is
// required, so that selecting everything takes an explicit --all.
func ReadJobFilter(c *cmd.Call) (*carillonv1.JobFilter, error) {
	filtered := c.Bool("all") || slices.ContainsFunc([]string{"queue", "label", "prefix"}, c.IsSet)
	hasID := c.Args().Present()
	switch {
	case hasID && filtered:
		return nil, c.Usagef("an ID and filters cannot be used together")
	case hasID && (c.Bool("dry-run") || c.IsSet("request-id")):
		return nil, c.Usagef("--dry-run and --request-id need --queue, --label, --prefix or --all instead of an ID")
	case hasID:
		return nil, nil
	case !filtered:
		return nil, c.Usagef("ID is missing; give one, or select many with --queue, --label, --prefix or --all")
	}
	return &carillonv1.JobFilter{
		Tenant: c.Tenant, Queue: c.String("queue"), Label: c.StringSlice("label"), IdPrefix: c.String("prefix"), All: c.Bool("all"),
	}, nil
}

// DoneLabel returns the label of a task's count, which in a dry run is the number of matches.
func DoneLabel(c *cmd.Call, done string) string {
	if c.Bool("dry-run") {
		return "would be " + done
	}
	return done
}

// PrintingProgress returns an option that prints the progress of an unfinished task on standard error.
func PrintingProgress(c *cmd.Call, done string) client.TaskOption {
	return client.WithProgress(func(task *carillonv1.Task) {
		// A lost line of progress must not fail the command.
		_ = c.Print.Notef("Task %s: %d %s so far, %d looked at.", task.GetId(), task.GetDoneCount(), done, task.GetSeenCount())
	})
}

// ShowResumableTask is ShowTask for a command with --request-id. If the task may still be running, it says how to resume.
func ShowResumableTask(c *cmd.Call, done, requestID string, task *carillonv1.Task, err error) error {
	if !isAmbiguous(c, err) {
		return ShowTask(c, done, task, err)
	}
	hint, shown := resumeHint(c, requestID), ShowTask(c, done, task, nil)
	return errors.Join(fmt.Errorf("%w; %s", err, hint), shown)
}

// isAmbiguous reports whether the request may have taken effect despite err.
func isAmbiguous(c *cmd.Call, err error) bool {
	if err == nil || errors.Is(err, client.ErrTLS) {
		return false
	}
	code := exit.Code(c.Context.Context, err)
	return code == exit.Unavailable || code == exit.Interrupted
}

// resumeHint names the flags that repeat the same request. It includes the resolved values of --since and --before, because a relative time
// would resolve differently on the next run.
func resumeHint(c *cmd.Call, requestID string) string {
	flags := output.ShellWords("--request-id", requestID)
	for _, name := range []string{"since", "before"} {
		if c.IsSet(name) {
			flags += " " + output.ShellWords("--"+name, c.String(name))
		}
	}
	return "the task may still be running on the server: repeat the command with " + flags + " to see its progress and finish it safely"
}

// ShowTask prints a task's progress. A non-nil err with a task means that the wait ended while the task is still running.
func ShowTask(c *cmd.Call, done string, task *carillonv1.Task, err error) error {
	if task == nil {
		return err
	}
	shown := c.Print.Message(task, [][]string{
		{done, fmt.Sprint(task.GetDoneCount())}, {"looked at", fmt.Sprint(task.GetSeenCount())},
		{"finished", fmt.Sprint(task.GetFinished())}, {"task", task.GetId()},
	})
	if err != nil {
		return fmt.Errorf("the task is still running; repeat the command with its id to see its progress: %w", err)
	}
	return shown
}
