package jobs

import (
	"context"
	"errors"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/connection"
	"github.com/carillon-scheduler/carillon/cli/internal/executions"
	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func waitCommand() *cmd.Command {
	return &cmd.Command{
		Name: "wait", Usage: "Wait for a one-shot job to finish and show its result", ArgsUsage: "ID",
		Description: executions.WaitDescription +
			"\n\nIf a newer job with the same debounce key replaces the job, the command waits for that one.",
		Examples: `# Wait for up to five minutes.
			carillon jobs wait resize-42 --wait-timeout 5m
			# Save the result in a file.
			carillon jobs wait resize-42 --raw > thumbnail.png`,
		Flags: executions.WaitFlags,
		Action: cmd.Remote(func(ctx context.Context, c *cmd.Call) error {
			id := c.Args().First()
			name := func() string { return "job " + id }
			return executions.Wait(ctx, c, name, func(ctx context.Context, limit *durationpb.Duration) (*carillonv1.Execution, error) {
				return c.Client.WaitJob(ctx, &carillonv1.WaitJobRequest{Id: id, Tenant: c.Tenant, Wait: limit})
			})
		}),
	}
}

// createWaitFlags returns the flags with which jobs create waits for the job's result.
func createWaitFlags() []flags.Flag {
	wait := flags.Bool("wait", "Wait for the job to finish and show its result, as 'jobs wait' does")
	return append([]flags.Flag{wait}, executions.WaitFlags...)
}

// checkCreateWait rejects a use of createWaitFlags that cannot work, before the job is created.
func checkCreateWait(c *cmd.Call, spec *carillonv1.JobSpec) error {
	if !c.Bool("wait") {
		for _, flag := range executions.WaitFlags {
			if name := flag.Name; c.IsSet(name) {
				return c.Usagef("--%s needs --wait", name)
			}
		}
		return nil
	}
	if s := spec.GetSchedule(); s.GetEvery() != nil || s.GetCron() != nil {
		return c.Usagef("--wait needs a one-shot job, because a recurring job has no single result; use 'executions wait' for one of its runs")
	}
	_, err := executions.ReadWaitFlags(c)
	return err
}

// createAndWait creates a job and prints its result in place of the receipt.
func createAndWait(timed context.Context, c *cmd.Call, req *carillonv1.CreateJobRequest) error {
	var receipt *carillonv1.JobReceipt
	name := func() string { return "job " + receipt.GetId() }
	err := executions.Wait(timed, c, name, func(ctx context.Context, limit *durationpb.Duration) (e *carillonv1.Execution, err error) {
		req.Wait = limit
		receipt, e, err = c.Client.CreateAndWait(ctx, req)
		return e, err
	})
	// The id may have been generated, and after an error this is the only place that shows it.
	switch {
	case receipt == nil, err == nil, errors.Is(err, exit.ErrUnsuccessful), errors.Is(err, client.ErrNotFound):
	case errors.Is(err, client.ErrPermissionDenied), errors.Is(err, client.ErrResultTruncated), errors.Is(err, client.ErrResultUnavailable):
		_ = c.Print.Notef("The job was created with the id %s.", receipt.GetId())
	default:
		again := []string{"jobs", "wait"}
		if receipt.GetTenant() != connection.DefaultTenant {
			again = append(again, "--tenant", receipt.GetTenant())
		}
		_ = c.Print.Notef("The job was created. To keep waiting, run: carillon %s", output.ShellWords(append(again, receipt.GetId())...))
	}
	return err
}
