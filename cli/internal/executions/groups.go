package executions

import (
	"context"
	"fmt"
	"strings"

	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
	"github.com/carillon-scheduler/carillon/cli/internal/selection"
	"github.com/carillon-scheduler/carillon/internal/text/statename"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// CountAllFlag lifts the bound on the executions that Groups examines.
var CountAllFlag = flags.Bool("count-all", "Examine all executions, instead of at most 20,000 dead letters and 20,000 others")

func groupsCommand() *cmd.Command {
	return &cmd.Command{
		Name: "groups", Usage: "Group failing executions by task, error type and location",
		Description: "It counts the dead letters, and the executions that have failed and are still being retried. If a worker reports\n" +
			"no location, errors that differ only in numbers, IDs and email addresses are one group.\n\n" +
			"Pass a group's ID with --group to 'executions list', 'executions retry', 'executions cancel' or\n" +
			"'dead-letters requeue'.",
		Examples: `# See what is failing, and where.
			carillon executions groups
			# See why one task has failed in the last hour.
			carillon executions groups --task send_mail --since 1h`,
		Sections: selection.Sections("task queue since limit"),
		Flags:    selection.Flags(CountAllFlag, flags.Limit),
		Action: cmd.Remote(func(ctx context.Context, c *cmd.Call) error {
			filter, err := selection.Read(c)
			if err != nil {
				return err
			}
			return Groups(ctx, c, filter)
		}),
	}
}

// Groups prints the failure groups of a filter, up to --limit.
func Groups(ctx context.Context, c *cmd.Call, f *carillonv1.ExecutionFilter) error {
	res, err := c.Client.GroupDeadLetters(ctx, &carillonv1.GroupDeadLettersRequest{Where: f, CountAll: c.Bool("count-all")})
	if err != nil {
		return err
	}
	what, header, cells := "executions", []string{"GROUP", "RETRYING", "DEAD", "FIRST", "LAST", "TASK", "ERROR"}, failingGroupCells
	if selection.IsOnlyDead(f) {
		what, cells = "dead letters", deadGroupCells
		header = []string{"GROUP", "COUNT", "REASON", "LAST", "QUEUES", "FIRST", "TASK", "ERROR"}
	}
	more, err := output.List(c.Print, "groups", output.Items(res.GetGroups()), c.Int("limit"), header, cells)
	if err != nil {
		return err
	}
	unlisted := res.GetCount()
	for _, g := range res.GetGroups() {
		unlisted -= g.GetCount()
	}
	if unlisted > 0 {
		c.Print.Warnf("%d more %s are in groups that are not listed; narrow the filter to see them", unlisted, what)
	}
	if res.GetIncomplete() {
		c.Print.Warnf("only some of the %s were examined, so the counts are lower bounds; use --count-all to examine all of them", what)
	}
	return c.PrintTruncated(more)
}

func failingGroupCells(g *carillonv1.DeadLetterGroup) []string {
	return []string{
		cell.OrDash(g.GetId()), fmt.Sprint(g.GetRetryingCount()), fmt.Sprint(g.GetCount() - g.GetRetryingCount()),
		cell.Time(g.GetFirstTime()), cell.Time(g.GetLastTime()), groupTasks(g), groupError(g),
	}
}

func deadGroupCells(g *carillonv1.DeadLetterGroup) []string {
	return []string{
		cell.OrDash(g.GetId()), fmt.Sprint(g.GetCount()), statename.Of(g.GetReason()), cell.Time(g.GetLastTime()),
		strings.Join(g.GetQueues(), ","), cell.Time(g.GetFirstTime()), groupTasks(g), groupError(g),
	}
}

func groupTasks(g *carillonv1.DeadLetterGroup) string {
	return cell.OrDash(strings.Join(g.GetTasks(), ","))
}

// groupError shows the latest error of a group with a location, and otherwise the pattern that its errors share.
func groupError(g *carillonv1.DeadLetterGroup) string {
	switch {
	case g.GetRedacted():
		return "(redacted)"
	case g.GetErrorLocation() != "":
		return withSource(cell.FirstLine(g.GetLastError()), g.GetErrorType(), g.GetErrorLocation())
	}
	return withSource(cell.OrDash(g.GetPattern()), g.GetErrorType(), "")
}

// failed is an execution, an attempt or a failure.
type failed interface {
	GetError() string
	GetErrorType() string
	GetErrorLocation() string
}

// errorCell formats an error with its type and location.
func errorCell(f failed, isRedacted bool) string {
	return withSource(cell.Error(f.GetError(), isRedacted), f.GetErrorType(), f.GetErrorLocation())
}

// withSource appends an error's location to its message, and its type unless the message begins with that.
func withSource(message, errorType, location string) string {
	if strings.HasPrefix(message, errorType) {
		errorType = ""
	}
	if source := statename.ErrorSource(errorType, location); source != "" {
		return message + " (" + source + ")"
	}
	return message
}
