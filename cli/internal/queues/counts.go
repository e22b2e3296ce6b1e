package queues

import (
	"context"
	"fmt"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/internal/text/usertext"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// staleCountAge is the age from which counts are reported as old.
const staleCountAge = time.Second

var countAllFlag = flags.Bool("count-all", "Count every execution instead of using capped and cached counts; can take seconds")

// readyText formats a queue's number of ready executions.
func readyText(b *carillonv1.QueueBacklog) string {
	return cell.Count(b.GetReady(), b.GetReadyIsMore())
}

// stateTexts formats a queue's numbers of running, retrying and dead executions.
func stateTexts(b *carillonv1.QueueBacklog) (running, retrying, dead string) {
	if b == nil { // the caller may not read all tenants
		return cell.Hidden, cell.Hidden, cell.Hidden
	}
	return cell.Count(b.GetRunning(), b.GetRunningIsMore()), cell.Count(b.GetRetrying(), b.GetRetryingIsMore()),
		cell.Count(b.GetDead(), b.GetDeadIsMore())
}

// sequenceTexts formats a queue's numbers of blocked executions and stalled sequences. It has dashes if there are none.
func sequenceTexts(b *carillonv1.QueueBacklog) (blocked, stalled string) {
	switch {
	case b == nil:
		return cell.Hidden, cell.Hidden
	case b.Blocked+b.StalledSequences == 0 && !b.BlockedIsMore && !b.StalledSequencesIsMore:
		return "-", "-"
	}
	return cell.Count(b.Blocked, b.BlockedIsMore), cell.Count(b.StalledSequences, b.StalledSequencesIsMore)
}

// suspendedText formats a queue's number of suspended executions, with a dash for none as in sequenceTexts.
func suspendedText(b *carillonv1.QueueBacklog) string {
	switch {
	case b == nil:
		return cell.Hidden
	case b.Suspended == 0 && !b.SuspendedIsMore:
		return "-"
	}
	return cell.Count(b.Suspended, b.SuspendedIsMore)
}

// warnOfStalledSequences follows a table with a warning for each queue in which a dead letter has stopped a sequence.
func warnOfStalledSequences(c *cmd.Call, queues ...*carillonv1.Queue) {
	for _, q := range queues {
		if q.GetBacklog().GetStalledSequences() > 0 && !c.Print.JSON {
			c.Print.Warnf("a dead letter has stalled a sequence in queue %s; in its tenant, see 'carillon dead-letters list --queue %[2]s' and "+
				"'carillon executions list --state blocked --queue %[2]s'", q.GetName(), usertext.ShellQuote(q.GetName()))
		}
	}
}

// countRows returns the rows of queues get that show a queue's counts, if the server has sent any.
func countRows(b *carillonv1.QueueBacklog) [][]string {
	if b.GetCountTime() == nil {
		return nil
	}
	running, retrying, dead := stateTexts(b)
	blocked, stalled := sequenceTexts(b)
	return append([][]string{
		{"ready", readyText(b)}, {"running", running}, {"retrying", retrying}, {"dead", dead},
		{"oldest ready", cell.Time(b.GetOldestReadyTime())}, {"claims waiting", fmt.Sprint(b.GetWaitingClaims())},
	}, cell.PresentRows([][]string{{"blocked", blocked}, {"stalled sequences", stalled}, {"suspended", suspendedText(b)}})...)
}

// countNotes collects what must be said about the counts in a table.
type countNotes struct {
	isCapped bool
	oldest   *timestamppb.Timestamp
}

func (n *countNotes) see(b *carillonv1.QueueBacklog) {
	n.isCapped = n.isCapped || b.GetReadyIsMore() || b.GetRunningIsMore() || b.GetRetryingIsMore() || b.GetDeadIsMore() ||
		b.GetBlockedIsMore() || b.GetStalledSequencesIsMore() || b.GetSuspendedIsMore()
	if at := b.GetCountTime(); at != nil && (n.oldest == nil || at.AsTime().Before(n.oldest.AsTime())) {
		n.oldest = at
	}
}

// printCountNotes explains capped and old counts on standard error. JSON output has fields for that instead.
func printCountNotes(ctx context.Context, c *cmd.Call, n countNotes) error {
	if c.Print.JSON || c.Bool("count-all") {
		return nil
	}
	if n.isCapped {
		const text = "Counting stopped early: a count with + is a lower bound, and other queues may have uncounted executions. " +
			"Use --count-all for exact counts."
		if err := c.Print.Notef(text); err != nil {
			return err
		}
	}
	if age := countAge(ctx, c, n.oldest); age >= staleCountAge {
		return c.Print.Notef("The counts are up to %s old. Use --count-all for current counts.", cell.Rounded(age.Round(time.Second)))
	}
	return nil
}

// countAge returns the age of a count by the server's clock, or 0 if that is unknown.
func countAge(ctx context.Context, c *cmd.Call, taken *timestamppb.Timestamp) time.Duration {
	if taken == nil {
		return 0
	}
	clock, err := c.Client.GetClock(ctx, &carillonv1.GetClockRequest{})
	if err != nil {
		return 0
	}
	return clock.GetTime().AsTime().Sub(taken.AsTime())
}
