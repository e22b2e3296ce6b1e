package executions

import (
	"fmt"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/internal/text/statename"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// historyEntry is the rows of an execution, a skipped range or a late attempt.
type historyEntry struct {
	at   time.Time
	rows [][]string
}

// HistoryRows returns a job's history as a table with a row for each attempt. The latest execution comes first.
func HistoryRows(h *carillonv1.GetJobHistoryResponse) [][]string {
	clock := cell.LocalColumn{}
	for _, e := range h.GetExecutions() {
		clock.See(e.GetNominalTime(), e.GetNominalLocal())
	}
	for _, v := range h.GetVerdicts() {
		clock.See(v.GetFrom(), v.GetFromLocal())
	}
	var entries []historyEntry
	for _, e := range h.GetExecutions() {
		entries = append(entries, historyEntry{e.GetNominalTime().AsTime(), executionHistory(e, &clock)})
	}
	for _, v := range h.GetVerdicts() {
		row := append(clock.Cells(v.GetFrom(), v.GetFromLocal()), "range", cell.SkipReason(v.GetWhy()),
			fmt.Sprintf("%d until", v.GetCount()), cell.Time(v.GetTo()))
		entries = append(entries, historyEntry{v.GetFrom().AsTime(), [][]string{row}})
	}
	// A late attempt does not say whether it was redacted, but the executions of the same job do.
	redacted := slices.ContainsFunc(h.GetExecutions(), (*carillonv1.Execution).GetRedacted)
	for _, l := range h.GetLateAttempts() {
		row := append(clock.Cells(l.GetRecordTime(), "-"), "late", "refused", "-", "-", "-", "-",
			statename.Of(l.GetOutcome()), cell.OrDash(l.GetWorker()), "-", cell.Error(l.GetError(), redacted && l.GetError() == ""))
		entries = append(entries, historyEntry{l.GetRecordTime().AsTime(), [][]string{row}})
	}
	slices.SortStableFunc(entries, func(a, b historyEntry) int { return b.at.Compare(a.at) })
	header := append(clock.Header("NOMINAL"), "KIND", "STATE", "ATTEMPT", "STARTED", "LATE", "ENDED", "OUTCOME", "WORKER", "RAN", "ERROR")
	rows := [][]string{header}
	for _, entry := range entries {
		rows = append(rows, entry.rows...)
	}
	return rows
}

// executionHistory returns a row for each attempt and requeue of e. All but the first leave the execution's columns blank.
func executionHistory(e *carillonv1.Execution, clock *cell.LocalColumn) (rows [][]string) {
	lives := attemptRows(e)
	if len(e.GetAttempts()) == 0 {
		started, ended, ran := "-", "-", "-"
		if isRun(e) {
			started, ended = cell.TimeOnDay(e.GetNominalTime(), e.GetStartTime()), cell.TimeOnDay(e.GetNominalTime(), e.GetFinishTime())
			ran = cell.Between(e.GetStartTime(), e.GetFinishTime())
		}
		lives = slices.Insert(lives, 0, []string{"-", started, "-", ended, "-", "-", ran, cell.Error(e.GetError(), hidesError(e))})
	}
	head := append(clock.Cells(e.GetNominalTime(), e.GetNominalLocal()), statename.Of(e.GetKind()), statename.Execution(e))
	for _, life := range lives {
		rows = append(rows, slices.Concat(head, life))
		head = make([]string, len(head))
	}
	return rows
}
