package executions

import (
	"errors"
	"fmt"
	"io"
	"strings"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
	"github.com/carillon-scheduler/carillon/internal/text/statename"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// Show prints an execution and, in a table of their own, its attempts.
func Show(c *cmd.Call, e *carillonv1.Execution) error {
	facts := append(cell.NameRows(e.GetJobSummary(), e.GetJobId()), executionRows(e, c.WhyHidden())...)
	if err := c.Print.Message(e, facts); err != nil || c.Print.JSON {
		return err
	}
	if isRun(e) {
		return errors.Join(showRunError(c.Print.Out, e), showResult(c.Print.Out, e.GetResult()))
	}
	if len(e.GetAttempts()) == 0 {
		return nil
	}
	rows := append([][]string{nil, {"ATTEMPT", "STARTED", "LATE", "ENDED", "OUTCOME", "WORKER", "RAN", "ERROR"}}, attemptRows(e)...)
	if err := c.Print.Table(rows); err != nil {
		return err
	}
	if err := showErrors(c.Print.Out, e); err != nil {
		return err
	}
	return showResult(c.Print.Out, e.GetResult())
}

// showRunError prints the error of a workflow run in full if it does not fit in a table cell. The cause comes last in it.
func showRunError(w io.Writer, run *carillonv1.Execution) error {
	if text := run.GetError(); text != "" && cell.FirstLine(text) != text {
		return output.Block(w, "Error:", text)
	}
	return nil
}

// showResult prints a text result in full if it did not fit in its table cell.
func showResult(w io.Writer, result []byte) error {
	text := strings.TrimRight(string(result), "\n")
	if text == "" || !cell.IsText(result) || cell.FirstLine(text) == text {
		return nil
	}
	return output.Block(w, "Result:", text)
}

// stateText formats e's state, with the job that blocks it, if any.
func stateText(e *carillonv1.Execution) string {
	if e.GetBlockedBy() != "" {
		return statename.Of(e.GetState()) + " by " + e.GetBlockedBy()
	}
	return statename.Execution(e) + blocksText(e)
}

// blocksText is the addition to the state of an execution that blocks jobs.
func blocksText(e *carillonv1.Execution) string {
	if e.GetBlockedCount() == 0 {
		return ""
	}
	return ", blocks " + statename.BlockedJobs(e.GetBlockedCount(), nil)
}

// attemptOf formats the number of e's attempt with the maximum, unless the two cannot be compared: requeues, snoozes and durable
// steps allow more attempts.
func attemptOf(e *carillonv1.Execution, separator string) string {
	if isRun(e) {
		return "-" // only its steps have attempts
	}
	if e.GetRequeuesTotal() > 0 || e.GetHasJournal() || e.GetAttempt() > e.GetMaxAttempts() {
		return fmt.Sprint(e.GetAttempt())
	}
	return fmt.Sprintf("%d%s%d", e.GetAttempt(), separator, e.GetMaxAttempts())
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
		notes = append(notes, "by "+cell.FirstLine(r.GetBy()))
	}
	if r.GetJobVersion() != 0 {
		notes = append(notes, fmt.Sprint("adopted job version ", r.GetJobVersion()))
	}
	if len(r.GetRepeatedSteps()) > 0 {
		notes = append(notes, "repeated "+strings.Join(r.GetRepeatedSteps(), " and "))
	}
	if len(r.GetKeptSteps()) > 0 {
		notes = append(notes, "kept "+strings.Join(r.GetKeptSteps(), " and "))
	}
	if len(r.GetForgotten()) > 0 {
		notes = append(notes, "forgot "+strings.Join(r.GetForgotten(), " and "))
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
	return []string{"-", cell.TimeOnDay(nominal, r.GetTime()), "-", "-", "requeued", "-", "-", cell.OrDash(strings.Join(notes, ", "))}
}

// showErrors prints in full the errors that did not fit in the table. Consecutive identical errors are printed once.
func showErrors(w io.Writer, e *carillonv1.Execution) error {
	attempts := e.GetAttempts()
	for i := 0; i < len(attempts); {
		text, first := attempts[i].GetError(), attempts[i].GetNumber()
		last := first
		for ; i < len(attempts) && attempts[i].GetError() == text; i++ {
			last = attempts[i].GetNumber()
		}
		if cell.FirstLine(text) == text || text == "" {
			continue
		}
		head := fmt.Sprintf("Error of attempt %d:", first)
		if last != first {
			head = fmt.Sprintf("Error of attempts %d to %d:", first, last)
		}
		if err := output.Block(w, head, text); err != nil {
			return err
		}
	}
	return nil
}

func executionRows(e *carillonv1.Execution, whyHidden string) [][]string {
	rows := [][]string{
		{"id", e.GetId()}, {"job", e.GetJobId()}, {"tenant", e.GetTenant()}, {"queue", e.GetQueue()},
		{"kind", statename.Of(e.GetKind())}, {"state", statename.Execution(e)},
		{"nominal", cell.Time(e.GetNominalTime())},
	}
	rows = append(rows, cell.PresentRows([][]string{
		{"blocks", statename.BlockedJobs(e.GetBlockedCount(), e.GetBlockedJobIds())},
		{"attempt", attemptOf(e, " of ")}, {"at most once", yesIf(e.GetAtMostOnce())},
		{"sequence key", e.GetSequenceKey()}, {"blocked by", e.GetBlockedBy()},
		{"run", e.GetRunId()}, {"step", e.GetStep()}, {"item", itemText(e)}, {"item value", e.GetItemValue()},
		{"parent", e.GetParentId()}, {"child name", e.GetChildName()}, {"suspended at", e.GetSuspension().GetName()},
		{"why", deadReason(e)}, {"next", cell.Time(e.GetNextTime())}, {"started", cell.Time(e.GetStartTime())}, {"late", cell.Duration(e.GetLateness())},
		{"finished", cell.Time(e.GetFinishTime())}, {"worker", e.GetWorker()}, {"lease ends", cell.Time(e.GetDeadline())},
		{"times out", cell.Time(e.GetAttemptDeadline())}, {"cleanup ends by", cell.Time(e.GetCleanupDeadline())},
		{"replaced by", e.GetReplacedBy()},
		{"result", cell.Data(e.GetResult())}, {"error", cell.FirstLine(e.GetError())}, {"error type", e.GetErrorType()},
		{"error location", e.GetErrorLocation()}, {"progress", cell.Data(e.GetProgress())},
	})...)
	if e.GetRedacted() {
		rows = append(rows, cell.HiddenRow("payload, progress, result and error text", whyHidden))
	}
	if isRun(e) {
		rows = append(rows, []string{"steps", output.Suggest("executions steps", e.GetId())})
	}
	if e.GetHasJournal() {
		rows = append(rows, []string{"journal", output.Suggest("executions journal", e.GetId())})
	}
	if e.GetHasLogs() {
		rows = append(rows, []string{"logs", output.Suggest("executions logs", e.GetId())})
	}
	if e.GetCancelRequested() {
		rows = append(rows, []string{"cancel", "requested"})
	}
	return rows
}

// deadReason returns the reason why e is a dead letter, or "" if it is not one.
func yesIf(isSet bool) string {
	if isSet {
		return "yes"
	}
	return ""
}

func deadReason(e *carillonv1.Execution) string {
	if e.GetDeadReason() == carillonv1.DeadReason_DEAD_REASON_UNSPECIFIED {
		return ""
	}
	return statename.Of(e.GetDeadReason())
}

// attemptCells formats an attempt as a table row. Times on the same day as the nominal time omit the date.
func attemptCells(a *carillonv1.Attempt, e *carillonv1.Execution) []string {
	nominal, late := e.GetNominalTime(), a.GetLateness()
	if e.GetHasJournal() && a.GetNumber() > 1 {
		late = nil // it would include the sleeps and waits
	}
	return []string{
		fmt.Sprint(a.GetNumber()), cell.TimeOnDay(nominal, a.GetStartTime()), cell.Duration(late), cell.TimeOnDay(nominal, a.GetEndTime()),
		statename.Of(a.GetOutcome()), cell.OrDash(a.GetWorker()), cell.Between(a.GetStartTime(), a.GetEndTime()),
		errorCell(a, e.GetRedacted() && hasFailed(a)),
	}
}
