package cli

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"
	"google.golang.org/protobuf/types/known/timestamppb"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func (p *program) executionsCommand() *cli.Command {
	return &cli.Command{
		Name: "executions", Usage: "Inspect, retry and cancel executions",
		Description: "An execution is one run of a job, including its retries.",
		Subcommands: slices.Concat([]*cli.Command{
			p.readCommand(cli.Command{Name: "get", Usage: "Show an execution and its attempts", ArgsUsage: "ID"}, p.getExecution),
			p.readCommand(cli.Command{
				Name: "list", Usage: "List executions",
				Flags: []cli.Flag{
					&cli.StringFlag{Name: "job", Usage: "List only executions of the job with this `ID`"},
					&cli.StringFlag{Name: "queue", Usage: "List only executions in this `QUEUE`"},
					&cli.StringFlag{Name: "state", Usage: "List only executions in this `STATE`: waiting, ready, leased, retrying, succeeded, " +
						"dead, cancelled, expired or skipped"},
					&cli.StringFlag{Name: "kind", Usage: "List only executions of this `KIND`: schedule, trigger or backfill"},
					&cli.StringSliceFlag{Name: "label", Usage: "List only executions whose job has this label: `KEY=VALUE`, or KEY for any value; repeatable"},
					limitFlag(),
				},
			}, p.listExecutions),
			p.cancelCommand(),
		}, p.retryCommands(), p.failureCommands()),
	}
}

func (p *program) getExecution(ctx context.Context, c *call) error {
	e, err := c.client.GetExecution(ctx, &carillonv1.GetExecutionRequest{Id: c.Args().First(), Stale: c.stale, MaxStaleness: c.maxStaleness})
	if err != nil {
		return err
	}
	return p.showExecution(c, e)
}

// showExecution prints an execution and, in a table of their own, its attempts.
func (p *program) showExecution(c *call, e *carillonv1.Execution) error {
	if err := c.print.message(e, func() [][]string { return executionRows(e) }); err != nil || c.print.json {
		return err
	}
	if len(e.GetAttempts()) == 0 {
		return nil
	}
	rows := append([][]string{{"ATTEMPT", "STARTED", "LATE", "ENDED", "OUTCOME", "WORKER", "ERROR"}}, attemptRows(e)...)
	if _, err := fmt.Fprintln(p.stdout); err != nil {
		return err
	}
	if err := c.print.table(rows); err != nil {
		return err
	}
	if err := p.showErrors(e); err != nil {
		return err
	}
	return p.showResult(e.GetResult())
}

// showResult prints a text result in full if it did not fit in its table cell.
func (p *program) showResult(result []byte) error {
	text := strings.TrimRight(string(result), "\n")
	if text == "" || !isText(result) || firstLine(text) == text {
		return nil
	}
	return printBlock(p.stdout, "Result:", text)
}

// attemptRows returns the rows for an execution's attempts and requeues, in chronological order.
func attemptRows(e *carillonv1.Execution) (rows [][]string) {
	requeues := e.GetRequeues()
	for _, a := range e.GetAttempts() {
		for ; len(requeues) > 0 && requeues[0].GetAfterAttempt() < a.GetNumber(); requeues = requeues[1:] {
			rows = append(rows, requeueCells(requeues[0], e.GetNominalTime()))
		}
		rows = append(rows, attemptCells(a, e))
	}
	for _, r := range requeues {
		rows = append(rows, requeueCells(r, e.GetNominalTime()))
	}
	return rows
}

// requeueCells formats a requeue as a row in the table of attempts.
func requeueCells(r *carillonv1.Requeue, nominal *timestamppb.Timestamp) []string {
	var notes []string
	if r.GetBy() != "" {
		notes = append(notes, "by "+firstLine(r.GetBy()))
	}
	if r.GetToQueue() != "" {
		notes = append(notes, "queue "+r.GetFromQueue()+" → "+r.GetToQueue())
	}
	if r.GetPayloadChanged() {
		notes = append(notes, "payload changed")
	}
	if r.GetContentTypeChanged() {
		notes = append(notes, "content type changed")
	}
	return []string{"-", instantOf(nominal, r.GetTime()), "-", "-", "requeued", "-", orDash(strings.Join(notes, ", "))}
}

// showErrors prints in full the errors that did not fit in the table. Consecutive identical errors are printed once.
func (p *program) showErrors(e *carillonv1.Execution) error {
	attempts := e.GetAttempts()
	for i := 0; i < len(attempts); {
		text, first := attempts[i].GetError(), attempts[i].GetNumber()
		last := first
		for ; i < len(attempts) && attempts[i].GetError() == text; i++ {
			last = attempts[i].GetNumber()
		}
		if firstLine(text) == text || text == "" {
			continue
		}
		head := fmt.Sprintf("Error of attempt %d:", first)
		if last != first {
			head = fmt.Sprintf("Error of attempts %d to %d:", first, last)
		}
		if err := printBlock(p.stdout, head, text); err != nil {
			return err
		}
	}
	return nil
}

func executionRows(e *carillonv1.Execution) [][]string {
	rows := [][]string{
		{"id", e.GetId()}, {"job", e.GetJobId()}, {"tenant", e.GetTenant()}, {"queue", e.GetQueue()},
		{"kind", enum(e.GetKind(), "EXECUTION_KIND_")}, {"state", enum(e.GetState(), "EXECUTION_STATE_")},
		{"nominal", instant(e.GetNominalTime())},
		{"attempt", fmt.Sprintf("%d of %d", e.GetAttempt(), e.GetMaxAttempts())},
	}
	for _, row := range [][]string{
		{"why", deadReason(e)}, {"next", instant(e.GetNextTime())}, {"started", instant(e.GetStartTime())}, {"late", length(e.GetLateness())},
		{"finished", instant(e.GetFinishTime())}, {"worker", e.GetWorker()}, {"lease ends", instant(e.GetDeadline())},
		{"times out", instant(e.GetAttemptDeadline())},
		{"result", data(e.GetResult())}, {"error", firstLine(e.GetError())}, {"progress", data(e.GetProgress())},
	} {
		if row[1] != "" && row[1] != "-" {
			rows = append(rows, row)
		}
	}
	if e.GetRedacted() {
		rows = append(rows, hiddenRow("payload, progress, result and error text"))
	}
	if e.GetCancelRequested() {
		rows = append(rows, []string{"cancel", "requested"})
	}
	return rows
}

// deadReason returns the reason why e is a dead letter, or "" if it is not one.
func deadReason(e *carillonv1.Execution) string {
	if e.GetDeadReason() == carillonv1.DeadReason_DEAD_REASON_UNSPECIFIED {
		return ""
	}
	return enum(e.GetDeadReason(), "DEAD_REASON_")
}

func (p *program) listExecutions(ctx context.Context, c *call) error {
	state, err := parseEnum(c.Context, "state", "EXECUTION_STATE_", carillonv1.ExecutionState_value)
	if err != nil {
		return err
	}
	kind, err := parseEnum(c.Context, "kind", "EXECUTION_KIND_", carillonv1.ExecutionKind_value)
	if err != nil {
		return err
	}
	return p.printExecutions(ctx, c, "executions", &carillonv1.ListExecutionsRequest{
		State: carillonv1.ExecutionState(state), Kind: carillonv1.ExecutionKind(kind), Label: c.StringSlice("label"),
		Stale: c.stale, MaxStaleness: c.maxStaleness,
	})
}

// lastWorker returns the worker that is running e, or else the one that ran its last attempt.
func lastWorker(e *carillonv1.Execution) string {
	if n := len(e.GetAttempts()); e.GetWorker() == "" && n > 0 {
		return e.GetAttempts()[n-1].GetWorker()
	}
	return e.GetWorker()
}

// printExecutions lists the executions selected by req and by --job, --queue and --limit. For dead letters, the reason replaces
// the state column.
func (p *program) printExecutions(
	ctx context.Context, c *call, name string, req *carillonv1.ListExecutionsRequest,
) error {
	req.Tenant, req.JobId, req.Queue = c.tenant, c.String("job"), c.String("queue")
	req.PageSize = pageSize(c.Int("limit"))
	stateName, stateOf := "STATE", func(e *carillonv1.Execution) string { return enum(e.GetState(), "EXECUTION_STATE_") }
	if req.GetState() == carillonv1.ExecutionState_EXECUTION_STATE_DEAD {
		stateName, stateOf = "WHY", deadReason
	}
	header := []string{"ID", "QUEUE", stateName, "NOMINAL", "ATTEMPT", "LATE", "WORKER", "ERROR"}
	more, err := list(c.print, name, c.client.ListExecutions(ctx, req), c.Int("limit"), header,
		func(e *carillonv1.Execution) []string {
			return []string{
				e.GetId(), e.GetQueue(), stateOf(e), instant(e.GetNominalTime()),
				fmt.Sprintf("%d/%d", e.GetAttempt(), e.GetMaxAttempts()), length(e.GetLateness()), orDash(lastWorker(e)),
				errorCell(e.GetError(), e.GetRedacted()),
			}
		})
	if err != nil {
		return err
	}
	return p.printTruncated(c, more)
}
