package cli

import (
	"context"
	"fmt"
	"strconv"

	"github.com/urfave/cli/v2"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/cli/manifest"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// failureCommands returns the commands that show how executions end: executions wait and executions failures.
func (p *program) failureCommands() []*cli.Command {
	return []*cli.Command{p.waitExecutionCommand(), p.clientCommand(cli.Command{
		Name: "failures", Usage: "List recent failed, timed-out and lost attempts, newest first",
		Description: "Failures come from the event log, which reaches back 24 hours, or less under heavy load.\n" +
			"STATE is the execution's current state, so it shows whether a retry has succeeded since.",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "since", Usage: "List only failures from this `TIME` on: a duration ago such as 1h, or an instant"},
			&cli.StringFlag{Name: "queue", Usage: "List only failures in this `QUEUE`"},
			&cli.StringFlag{Name: "job", Usage: "List only failures of the job with this `ID`"},
			limitFlag(),
		},
	}, p.listFailures)}
}

func (p *program) listFailures(ctx context.Context, c *call) error {
	since, err := sinceFlag(ctx, c)
	if err != nil {
		return err
	}
	req := &carillonv1.ListFailuresRequest{
		Tenant: c.tenant, Queue: c.String("queue"), JobId: c.String("job"), Since: since, PageSize: pageSize(c.Int("limit")),
	}
	var knownFrom, oldest *timestamppb.Timestamp
	failures := func(yield func(*carillonv1.Failure, error) bool) {
		for {
			page, err := c.client.ListFailuresPage(ctx, req)
			if err != nil {
				yield(nil, err)
				return
			}
			knownFrom = page.GetKnownFrom()
			for _, f := range page.GetFailures() {
				if !yield(f, nil) {
					return
				}
				oldest = f.GetTime()
			}
			if req.PageToken = page.GetNextPageToken(); req.PageToken == "" {
				return
			}
		}
	}
	header := []string{"TIME", "EXECUTION", "QUEUE", "ATTEMPT", "OUTCOME", "STATE", "WORKER", "ERROR"}
	more, err := list(c.print, "failures", failures, c.Int("limit"), header, failureCells)
	if err != nil {
		return err
	}
	// A list that --limit has cut off before the trimmed events lacks nothing.
	if knownFrom != nil && (!more || oldest.AsTime().Before(knownFrom.AsTime())) {
		p.warn("failures before %s may be missing, because the server has trimmed older events; 'dead-letters list' and 'jobs history' "+
			"reach further back", instant(knownFrom))
	}
	return p.printTruncated(c, more)
}

// sinceFlag reads --since, where a duration without a sign counts back from the server's clock.
func sinceFlag(ctx context.Context, c *call) (*timestamppb.Timestamp, error) {
	ago, err := manifest.ParseDuration(c.String("since"))
	if !c.IsSet("since") || err != nil {
		return instantFlag(c.Context, "since")
	}
	clock, err := c.client.GetClock(ctx, &carillonv1.GetClockRequest{})
	if err != nil {
		return nil, fmt.Errorf("read the server's clock for --since: %w", err)
	}
	return timestamppb.New(clock.GetTime().AsTime().Add(-ago)), nil
}

func failureCells(f *carillonv1.Failure) []string {
	state := "-"
	if f.GetState() != carillonv1.ExecutionState_EXECUTION_STATE_UNSPECIFIED {
		state = enum(f.GetState(), "EXECUTION_STATE_")
	}
	return []string{
		instant(f.GetTime()), f.GetExecutionId(), orDash(f.GetQueue()), strconv.FormatUint(uint64(f.GetAttempt()), 10),
		enum(f.GetOutcome(), "OUTCOME_"), state, orDash(f.GetWorker()), errorCell(f.GetError(), f.GetRedacted()),
	}
}
