package jobs

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/connection"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
	"github.com/carillon-scheduler/carillon/internal/text/statename"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// GapsPerPage is the largest page size that the server accepts.
const GapsPerPage = 1000

// ReconcileCommand declares the reconcile command.
func ReconcileCommand() *cmd.Command {
	return &cmd.Command{
		Name: "reconcile", Usage: "Find missing, duplicate and stuck occurrences in a time range",
		Description: "Each job's schedule is evaluated again and compared with the recorded outcomes. Nothing is changed. The exit code\n" +
			"is 1 if there is a gap. Occurrences that can no longer be checked, for example because their history has expired,\n" +
			"are reported with the reason; they affect the exit code only with --strict.",
		Examples: `# Check that every occurrence of the last hour has exactly one outcome.
			carillon reconcile --from -1h
			# Check one queue, and allow its backlog to wait for 30 minutes.
			carillon reconcile --from -6h --to -1h --queue mail --stuck-after 30m`,
		Flags: []flags.Flag{
			flags.Time("from", "Start of the range: a `TIME` in RFC 3339, or an offset such as -2h; required"),
			flags.Time("to", "End of the range: a `TIME` as for --from").DefaultText("now"),
			// This replaces the common flag, so that a default tenant does not narrow the check unnoticed.
			flags.String("tenant", "Check only the jobs of this `TENANT`").DefaultText("all that you may read"),
			flags.String("queue", "Check only the jobs in this `QUEUE`"),
			flags.String("job", "Check only the jobs with this `ID`"),
			flags.String("stuck-after", "Report an occurrence as stuck when it is overdue by this `DURATION`").DefaultText("5m"),
			flags.Bool("strict", "Also exit with 1 if anything in the range could not be checked"),
			flags.Int("limit", "Print at most `N` gaps, but count all; 0 prints all").Default(100),
		},
		Action: cmd.Remote(reconcile), Timeout: connection.PollTimeout,
	}
}

func reconcile(ctx context.Context, c *cmd.Call) error {
	req, err := reconcileRequest(c)
	if err != nil {
		return err
	}
	total, limit, more := &carillonv1.ReconcileResponse{}, c.Int("limit"), false
	for page, err := range c.Client.Reconcile(ctx, req) {
		if err != nil && total.From == nil {
			return err
		}
		if err != nil {
			return fmt.Errorf("reconcile stopped after %d occurrences, %d of them in gaps: %w", total.CheckedCount, gapCount(total), err)
		}
		addReconcilePage(total, page)
		if limit > 0 && len(total.Gaps) > limit {
			total.Gaps, more = total.Gaps[:limit], true
		}
	}
	if c.Print.JSON {
		err = c.Print.Message(total)
	} else {
		err = printReconciliation(c.Print, total)
	}
	if err = errors.Join(err, c.PrintTruncated(more)); err != nil {
		return err
	}
	switch {
	case gapCount(total) > 0:
		return fmt.Errorf("%d of %d occurrences are in gaps", gapCount(total), total.CheckedCount)
	case len(total.Unknown) > 0 && c.Bool("strict"):
		return fmt.Errorf("the range is fully known only from %s", cell.Time(total.KnownFrom))
	}
	return nil
}

func reconcileRequest(c *cmd.Call) (req *carillonv1.ReconcileRequest, err error) {
	req = &carillonv1.ReconcileRequest{Tenant: c.String("tenant"), Queue: c.String("queue"), JobId: c.String("job"), PageSize: GapsPerPage}
	if !c.IsSet("from") {
		return nil, c.Usagef("--from is required, for example --from -1h")
	}
	if c.Int("limit") < 0 {
		return nil, c.Usagef("--limit: must not be negative")
	}
	if req.From, err = flags.ReadTime(c.Context, "from"); err != nil {
		return nil, err
	}
	if req.To, err = flags.ReadEnd(c.Context, "to"); err != nil {
		return nil, err
	}
	req.StuckAfter, err = flags.ReadDuration(c.Context, "stuck-after")
	return req, err
}

func gapCount(r *carillonv1.ReconcileResponse) uint64 {
	return r.MissingCount + r.DuplicateCount + r.StuckCount + r.UnexpectedCount
}

// addReconcilePage adds a page to the report on the pages before it.
func addReconcilePage(total, page *carillonv1.ReconcileResponse) {
	total.From, total.To = page.From, page.To
	total.CheckedCount += page.CheckedCount
	total.MissingCount += page.MissingCount
	total.DuplicateCount += page.DuplicateCount
	total.StuckCount += page.StuckCount
	total.UnexpectedCount += page.UnexpectedCount
	total.Gaps = append(total.Gaps, page.Gaps...)
	if page.KnownFrom.AsTime().After(total.KnownFrom.AsTime()) {
		total.KnownFrom = page.KnownFrom
	}
	for _, w := range page.Waiting {
		if i := slices.IndexFunc(total.Waiting, func(t *carillonv1.ReconcileWait) bool { return t.Reason == w.Reason }); i >= 0 {
			total.Waiting[i].Count += w.Count
		} else {
			total.Waiting = append(total.Waiting, w)
		}
	}
	for _, u := range page.Unknown {
		i := slices.IndexFunc(total.Unknown, func(t *carillonv1.ReconcileUnknown) bool { return t.Reason == u.Reason })
		if i < 0 {
			total.Unknown = append(total.Unknown, u)
			continue
		}
		t := total.Unknown[i]
		if t.Count += u.Count; u.KnownFrom.AsTime().After(t.KnownFrom.AsTime()) {
			t.KnownFrom, t.Tenant, t.JobId = u.KnownFrom, u.Tenant, u.JobId
		}
	}
}

// printReconciliation prints the gaps as a table, followed by a summary.
func printReconciliation(p *output.Printer, r *carillonv1.ReconcileResponse) error {
	if len(r.Gaps) > 0 {
		rows := [][]string{{"GAP", "TENANT", "JOB", "QUEUE", "TIME", "UNTIL", "COUNT", "DETAIL"}}
		for _, g := range r.Gaps {
			rows = append(rows, []string{
				statename.Of(g.Kind), g.Tenant, g.JobId, cell.OrDash(g.Queue), cell.Time(g.Time), cell.TimeOnDay(g.Time, g.Until),
				fmt.Sprint(g.Count), g.Detail,
			})
		}
		if err := p.Table(append(rows, nil)); err != nil {
			return err
		}
	}
	return output.Lines(p.Out, reconcileSummary(r))
}

func reconcileSummary(r *carillonv1.ReconcileResponse) []string {
	lines := []string{fmt.Sprintf("Checked %d occurrences from %s to %s: %d missing, %d duplicate, %d stuck, %d unexpected.",
		r.CheckedCount, cell.Time(r.From), cell.Time(r.To), r.MissingCount, r.DuplicateCount, r.StuckCount, r.UnexpectedCount)}
	if r.CheckedCount == 0 && len(r.Unknown) == 0 {
		lines = append(lines, "No job that you may read and that matches the filters has an occurrence in this range.")
	}
	for _, w := range r.Waiting {
		lines = append(lines, fmt.Sprintf("Waiting, not stuck: %d (%s).", w.Count, explain(waitReasons, w.Reason)))
	}
	for _, u := range r.Unknown {
		count, example := fmt.Sprint(u.Count), ""
		if u.Count == 0 {
			count = "an unknown number"
		}
		if u.Tenant != "" {
			example = ", most recently in " + strings.TrimSuffix(u.Tenant+"/"+u.JobId, "/")
		}
		lines = append(lines, fmt.Sprintf("Could not check: %s before %s%s (%s).", count, cell.Time(u.KnownFrom), example, explain(unknownReasons, u.Reason)))
	}
	switch {
	case r.KnownFrom == nil:
	case r.KnownFrom.AsTime().After(r.To.AsTime()):
		lines = append(lines, "No part of the range is fully known.")
	default:
		lines = append(lines, fmt.Sprintf("The range is fully known from %s.", cell.Time(r.KnownFrom)))
	}
	return lines
}

// explain returns the text for a reason, or its name if it comes from a newer server.
func explain[Reason comparable](texts map[Reason]string, reason Reason) string {
	if text, ok := texts[reason]; ok {
		return text
	}
	return fmt.Sprint("reason ", reason)
}

var waitReasons = map[carillonv1.ReconcileWaitReason]string{
	carillonv1.ReconcileWaitReason_RECONCILE_WAIT_REASON_PAUSED:     "paused",
	carillonv1.ReconcileWaitReason_RECONCILE_WAIT_REASON_QUARANTINE: "in quarantine after a restore",
	carillonv1.ReconcileWaitReason_RECONCILE_WAIT_REASON_OVERLAP:    "queued behind an earlier run or in a sequence",
	carillonv1.ReconcileWaitReason_RECONCILE_WAIT_REASON_CATCH_UP:   "catching up at a limited rate",
}

var unknownReasons = map[carillonv1.ReconcileUnknownReason]string{
	carillonv1.ReconcileUnknownReason_RECONCILE_UNKNOWN_REASON_RETENTION:     "retention may have removed the history",
	carillonv1.ReconcileUnknownReason_RECONCILE_UNKNOWN_REASON_PURGED:        "dead letters were purged",
	carillonv1.ReconcileUnknownReason_RECONCILE_UNKNOWN_REASON_JOB_DELETED:   "deleted jobs cannot be checked completely",
	carillonv1.ReconcileUnknownReason_RECONCILE_UNKNOWN_REASON_JOB_CHANGED:   "the job was changed, and only its current definition is stored",
	carillonv1.ReconcileUnknownReason_RECONCILE_UNKNOWN_REASON_TIME_ZONE:     "the time zone rules have changed",
	carillonv1.ReconcileUnknownReason_RECONCILE_UNKNOWN_REASON_BACKLOG:       "the backlog is too large to search",
	carillonv1.ReconcileUnknownReason_RECONCILE_UNKNOWN_REASON_NOT_PERMITTED: "executions are in a queue that you may not read",
}
