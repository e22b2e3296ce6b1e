package jobs

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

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

// waitFlags are the flags that waitForJob reads.
var waitFlags = append(slices.Clone(executions.WaitFlags),
	flags.Bool("follow-replacements", "If a newer job with the same debounce key replaces the job, wait for that one"))

func waitCommand() *cmd.Command {
	return &cmd.Command{
		Name: "wait", Usage: "Wait for a one-shot job to finish and show its result", ArgsUsage: "ID",
		Description: executions.WaitDescription,
		Examples: `# Wait for up to five minutes.
			carillon jobs wait resize-42 --wait-timeout 5m
			# Save the result in a file.
			carillon jobs wait resize-42 --raw > thumbnail.png`,
		Flags: waitFlags,
		Action: cmd.Remote(func(ctx context.Context, c *cmd.Call) error {
			return waitForJob(ctx, c, c.Tenant, c.Args().First(), 0)
		}),
	}
}

// createWaitFlags returns the flags with which jobs create waits for the job's result.
func createWaitFlags() []flags.Flag {
	wait := flags.Bool("wait", "Wait for the job to finish and show its result, as 'jobs wait' does")
	return append([]flags.Flag{wait}, waitFlags...)
}

// checkCreateWait rejects a use of createWaitFlags that cannot work, before the job is created.
func checkCreateWait(c *cmd.Call, spec *carillonv1.JobSpec) error {
	if !c.Bool("wait") {
		for _, flag := range waitFlags {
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

// waitForCreated waits for a new job's result if the flags ask for it, and reports whether they do. It then prints the result in
// place of the receipt.
func waitForCreated(c *cmd.Call, receipt *carillonv1.JobReceipt) (waited bool, err error) {
	if !c.Bool("wait") {
		return false, nil
	}
	ctx, cancel := context.WithTimeout(c.Context.Context, c.Duration("timeout"))
	defer cancel()
	err = waitForJob(ctx, c, receipt.GetTenant(), receipt.GetId(), receipt.GetIncarnation())
	if err != nil && !errors.Is(err, exit.ErrUnsuccessful) && !errors.Is(err, client.ErrNotFound) {
		// The id may have been generated, and this is the only place that shows it.
		again := []string{"jobs", "wait"}
		if receipt.GetTenant() != connection.DefaultTenant {
			again = append(again, "--tenant", receipt.GetTenant())
		}
		if c.Bool("follow-replacements") {
			again = append(again, "--follow-replacements")
		}
		_ = c.Print.Notef("The job was created. To keep waiting, run: carillon %s", output.ShellWords(append(again, receipt.GetId())...))
	}
	return true, err
}

// waitForJob waits for a one-shot job and prints the outcome. An incarnation of 0 matches any job with the id.
func waitForJob(timed context.Context, c *cmd.Call, tenant, id string, incarnation uint64) error {
	return executions.Wait(timed, c, "job "+id, func(ctx context.Context, limit *durationpb.Duration) (*carillonv1.Execution, error) {
		deadline := time.Now().Add(limit.AsDuration())
		for {
			e, err := c.Client.WaitJob(ctx, &carillonv1.WaitJobRequest{Id: id, Tenant: tenant, Wait: limit})
			if e != nil && incarnation != 0 && e.GetIncarnation() != incarnation {
				return nil, fmt.Errorf("wait for job %s: %w: it was deleted, and another job now has its id", id, client.ErrNotFound)
			}
			if err != nil || e.GetReplacedBy() == "" || !c.Bool("follow-replacements") {
				return e, err
			}
			if id, incarnation = e.GetReplacedBy(), 0; limit != nil {
				limit = durationpb.New(max(0, time.Until(deadline)))
			}
		}
	})
}
