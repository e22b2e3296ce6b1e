package executions

import (
	"context"
	"fmt"
	"strings"

	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/api/attemptlog"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func logsCommand() *cmd.Command {
	return &cmd.Command{
		Name: "logs", Usage: "Show what an execution's attempts have logged", ArgsUsage: "ID",
		Description: "Prints the lines without colors. Only workers that capture logs store any, such as\n" +
			"'carillon work --capture-logs'. Reading them needs permission to read payloads.",
		Examples: `# Print the log of a running execution until it ends.
			carillon executions logs "$EXECUTION_ID" --follow

			# Print the end of the second attempt.
			carillon executions logs "$EXECUTION_ID" --attempt 2 --tail 20`,
		Flags: []flags.Flag{
			flags.Int64("attempt", "Show only the attempt with this `NUMBER`").DefaultText("all"),
			flags.Int64("tail", "Show only the last `N` lines").DefaultText("all"),
			flags.Bool("follow", "Print new lines until the execution or the attempt ends; JSON output is then one object per line").Alias("f"),
			flags.Bool("timestamps", "Print the time of each line"),
		},
		TimeoutPerRequest: true,
		Action:            cmd.Read(showLogs),
	}
}

func showLogs(ctx context.Context, c *cmd.Call) (err error) {
	req := &carillonv1.GetExecutionLogsRequest{Id: c.Args().First(), Stale: c.Stale, MaxStaleness: c.MaxStaleness}
	if req.Attempt, err = flags.ReadUint32(c.Context, "attempt"); err != nil {
		return err
	}
	if req.Tail, err = flags.ReadUint32(c.Context, "tail"); err != nil {
		return err
	}
	e, err := c.Client.GetExecution(ctx, &carillonv1.GetExecutionRequest{Id: req.Id, Stale: c.Stale, MaxStaleness: c.MaxStaleness})
	if err != nil {
		return err
	}
	if isRun(e) {
		return fmt.Errorf("%w: a workflow run has no logs, but the executions of its steps do; list their IDs with: %s",
			client.ErrFailedPrecondition, output.Suggest("executions steps", req.Id))
	}
	p := logPrinter{Printer: c.Print, withTimes: c.Bool("timestamps"), namesAttempts: req.Attempt == 0}
	if c.Bool("follow") {
		for line, err := range c.Client.FollowExecutionLogs(ctx, req) {
			if err == nil {
				err = p.print(line)
			}
			if err != nil {
				return err
			}
		}
		return nil
	}
	res, err := c.Client.GetExecutionLogs(ctx, req)
	if err != nil {
		return err
	}
	if c.Print.JSON {
		return c.Print.Message(res)
	}
	for _, line := range res.GetLines() {
		if err := p.print(line); err != nil {
			return err
		}
	}
	return noteMissingLogs(c.Print, req.Attempt, res)
}

// noteMissingLogs says why a reader may not find what it is looking for.
func noteMissingLogs(p *output.Printer, attempt uint32, res *carillonv1.GetExecutionLogsResponse) error {
	switch isEmpty := len(res.GetLines()) == 0; {
	case res.GetAttemptsOmitted() && (isEmpty || attempt == 0):
		return p.Notef("Only the logs of the first four and the last four attempts are kept.")
	case isEmpty && attempt != 0:
		return p.Notef("No log lines are stored for attempt %d.", attempt)
	case isEmpty:
		return p.Notef("No log lines are stored. Workers store them only on request, as with 'carillon work --capture-logs'.")
	}
	return nil
}

// logPrinter prints log lines one at a time.
type logPrinter struct {
	*output.Printer
	withTimes, namesAttempts bool
	// fencing is that of the previous line, or 0.
	fencing uint64
}

func (p *logPrinter) print(line *carillonv1.LogLine) error {
	if p.JSON {
		encoded, err := output.JSONLine(line)
		if err == nil {
			_, err = p.Out.Write(encoded)
		}
		return err
	}
	var b strings.Builder
	// The first attempt has no heading, so the log of an execution without retries is just its output.
	if line.GetFencingNumber() != p.fencing && (p.fencing != 0 || p.namesAttempts && line.GetAttempt() > 1) {
		fmt.Fprintf(&b, "[attempt %d]\n", line.GetAttempt())
	}
	p.fencing = line.GetFencingNumber()
	if note := attemptlog.Omission(line); note != "" {
		b.WriteString(note + "\n")
	}
	if p.withTimes {
		b.WriteString(line.GetTime().AsTime().Format("2006-01-02T15:04:05.000Z07:00") + " ")
	}
	_, err := fmt.Fprintln(p.Out, b.String()+output.EscapeExceptTabs(attemptlog.Text(line)))
	return err
}
