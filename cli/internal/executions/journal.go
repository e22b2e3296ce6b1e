package executions

import (
	"context"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/internal/text/statename"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func journalCommand() *cmd.Command {
	return &cmd.Command{
		Name: "journal", Usage: "Show an execution's durable steps, sleeps, waits, children and signals", ArgsUsage: "ID",
		Description: "Prints the entries, the oldest first. The table has the start of each value, and JSON output has all of it in\n" +
			"base64. Values and errors need permission to read payloads.\n\n" +
			"A step with a policy shows how many of its attempts it has used, and its latest error. TOOK is the duration of its\n" +
			"latest attempt. DEADLINE is when a step is retried, a sleep ends, a wait times out, or the cleanup after a\n" +
			"cancellation must end.",
		Examples: `# See how far an order is; 'executions list --job order-42' prints the ID.
			carillon executions journal "$EXECUTION_ID"`,
		Flags:  []flags.Flag{flags.Limit},
		Action: cmd.Remote(showJournal),
	}
}

func showJournal(ctx context.Context, c *cmd.Call) error {
	entries := c.Client.GetJournal(ctx, &carillonv1.GetJournalRequest{Id: c.Args().First(), PageSize: c.PageSize()})
	header := []string{"NAME", "KIND", "STATE", "ATTEMPTS", "TOOK", "ADDED", "FINISHED", "DEADLINE", "DETAIL", "VALUE", "ERROR"}
	return cmd.List(c, "entries", entries, header, journalRow)
}

func journalRow(entry *carillonv1.JournalEntry) []string {
	added, value := entry.CreateTime, cell.Data(entry.Result)
	isDone := entry.State == carillonv1.JournalState_JOURNAL_STATE_DONE
	switch {
	case !isDone: // a failed function has details that only its SDK reads
		value = cell.Data(nil)
	case entry.Redacted:
		value = cell.Hidden
	}
	details := []string{entry.ChildJobId, statename.EntryDetail(entry), statename.StepPolicy(entry.Policy, cell.Rounded)}
	details = slices.DeleteFunc(details, func(text string) bool { return text == "" })
	return []string{
		cell.OrDash(entry.Name), statename.Of(entry.Kind), statename.EntryState(entry),
		cell.OrDash(statename.EntryAttempts(entry)), cell.Duration(statename.EntryDuration(entry)),
		cell.Time(added), cell.TimeOnDay(added, entry.FinishTime), cell.TimeOnDay(added, entry.Deadline),
		cell.OrDash(strings.Join(details, "; ")), value, cell.Error(statename.EntryError(entry), entry.Redacted && !isDone),
	}
}

// SignalDescription is the help of a command that sends a signal.
const SignalDescription = "Resumes a handler that waits for the signal NAME. A signal that arrives early is kept until the handler waits\n" +
	"for it. Repeating the command is safe, but the same NAME with another payload is a conflict."

// SignalFlags give a signal its payload.
var SignalFlags = []flags.Flag{
	flags.String("payload-json", "Payload as a `JSON` value, which is what the SDKs' handlers expect"),
	flags.String("payload", "Payload `TEXT`, sent unchanged").AllowEmpty(),
	flags.String("payload-file", "Read the payload from `FILE`, or - for standard input"),
}

func signalCommand() *cmd.Command {
	return &cmd.Command{
		Name: "signal", Usage: "Send a signal to an execution", ArgsUsage: "ID NAME", Description: SignalDescription,
		Examples: `# Approve one run of a recurring job; 'executions list --suspended' prints the IDs.
			carillon executions signal "$EXECUTION_ID" approved --payload-json true`,
		Flags:  SignalFlags,
		Action: cmd.Remote(signalExecution),
	}
}

func signalExecution(ctx context.Context, c *cmd.Call) error {
	payload, err := flags.ReadPayload(c.Context)
	if err != nil {
		return err
	}
	res, err := c.Client.SignalExecution(ctx, &carillonv1.SignalExecutionRequest{Id: c.Args().First(), Name: c.Args().Get(1), Payload: payload})
	if err != nil {
		return err
	}
	return ShowSignal(c, res)
}

// SignalReceipt is the response to a signal for a job or an execution.
type SignalReceipt interface {
	proto.Message
	GetExecutionId() string
	GetCreateTime() *timestamppb.Timestamp
}

// ShowSignal prints the receipt of a signal.
func ShowSignal(c *cmd.Call, res SignalReceipt) error {
	return c.Print.Message(res, [][]string{{"execution", res.GetExecutionId()}, {"accepted", cell.Time(res.GetCreateTime())}})
}
