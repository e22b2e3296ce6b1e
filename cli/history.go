package cli

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// jobHistory prints a job's history as one JSON document or as a table with a row per attempt. The pages are merged in memory,
// so reading stops once --limit entries have been read.
func (p *program) jobHistory(ctx context.Context, c *call) error {
	all, more, err := readHistory(ctx, c)
	if err != nil {
		return err
	}
	if err := c.print.message(all, func() [][]string { return historyRows(all) }); err != nil {
		return err
	}
	if err := p.printResultHint(c, all); err != nil {
		return err
	}
	return p.printTruncated(c, more)
}

// printResultHint suggests the command that shows the full result of the most recent execution that has started.
func (p *program) printResultHint(c *call, h *carillonv1.GetJobHistoryResponse) error {
	executions := h.GetExecutions()
	for i := len(executions) - 1; i >= 0 && !c.print.json; i-- {
		if e := executions[i]; len(e.GetAttempts()) > 0 {
			return printLine(p.stderr, "Result: %s", suggest("executions get", e.GetId()))
		}
	}
	return nil
}

// maxHistory bounds the number of entries that are held in memory when --limit is 0.
const maxHistory = 100_000

func readHistory(ctx context.Context, c *call) (all *carillonv1.GetJobHistoryResponse, more bool, err error) {
	limit := c.Int("limit")
	if limit <= 0 {
		limit = maxHistory
	}
	all = &carillonv1.GetJobHistoryResponse{}
	req := &carillonv1.GetJobHistoryRequest{
		Id: c.Args().First(), Tenant: c.tenant, PageSize: int32(min(limit, 1000)), Stale: c.stale, MaxStaleness: c.maxStaleness,
	}
	for page, err := range c.client.GetJobHistory(ctx, req) {
		if err != nil {
			return nil, false, err
		}
		all.Executions = append(all.Executions, page.GetExecutions()...)
		all.Verdicts = append(all.Verdicts, page.GetVerdicts()...)
		all.LateAttempts = append(all.LateAttempts, page.GetLateAttempts()...)
		n := len(all.GetExecutions()) + len(all.GetVerdicts()) + len(all.GetLateAttempts())
		if n >= limit && page.GetNextPageToken() != "" {
			all.NextPageToken = page.GetNextPageToken()
			return all, true, nil
		}
	}
	return all, false, nil
}

func historyRows(h *carillonv1.GetJobHistoryResponse) [][]string {
	slices.SortStableFunc(h.GetExecutions(), func(a, b *carillonv1.Execution) int {
		return cmp.Compare(a.GetNominalTime().AsTime().UnixNano(), b.GetNominalTime().AsTime().UnixNano())
	})
	clock := localColumn{}
	for _, e := range h.GetExecutions() {
		clock.see(e.GetNominalTime(), e.GetNominalLocal())
	}
	for _, v := range h.GetVerdicts() {
		clock.see(v.GetFrom(), v.GetFromLocal())
	}
	rows := [][]string{append(clock.header("NOMINAL"), "KIND", "STATE", "ATTEMPT", "STARTED", "LATE", "ENDED", "OUTCOME", "WORKER", "ERROR")}
	for _, e := range h.GetExecutions() {
		head := append(clock.cells(e.GetNominalTime(), e.GetNominalLocal()), enum(e.GetKind(), "EXECUTION_KIND_"),
			enum(e.GetState(), "EXECUTION_STATE_"))
		if len(e.GetAttempts()) == 0 {
			rows = append(rows, append(head, "-", "-", "-", "-", "-", "-", errorCell(e.GetError(), e.GetRedacted())))
		}
		for _, life := range attemptRows(e) {
			rows = append(rows, append(head, life...))
			// Later attempts leave the execution's columns blank.
			head = make([]string, len(head))
		}
	}
	for _, v := range h.GetVerdicts() {
		rows = append(rows, append(clock.cells(v.GetFrom(), v.GetFromLocal()), "range", whyText(v.GetWhy()),
			fmt.Sprintf("%d until", v.GetCount()), instant(v.GetTo())))
	}
	// A late attempt does not say whether it was redacted, but the executions of the same job do.
	redacted := slices.ContainsFunc(h.GetExecutions(), (*carillonv1.Execution).GetRedacted)
	for _, l := range h.GetLateAttempts() {
		rows = append(rows, append(clock.cells(l.GetRecordTime(), "-"), "late", "refused", "-", "-", "-", "-",
			enum(l.GetOutcome(), "OUTCOME_"), orDash(l.GetWorker()), errorCell(l.GetError(), redacted && l.GetError() == "")))
	}
	return rows
}

// attemptCells formats an attempt as a table row. Times on the same day as the nominal time omit the date.
func attemptCells(a *carillonv1.Attempt, e *carillonv1.Execution) []string {
	nominal, outcome := e.GetNominalTime(), "running"
	if a.GetOutcome() != carillonv1.Outcome_OUTCOME_UNSPECIFIED {
		outcome = enum(a.GetOutcome(), "OUTCOME_")
	}
	return []string{
		fmt.Sprint(a.GetNumber()), instantOf(nominal, a.GetStartTime()), length(a.GetLateness()), instantOf(nominal, a.GetEndTime()),
		outcome,
		orDash(a.GetWorker()), errorCell(a.GetError(), e.GetRedacted()),
	}
}
