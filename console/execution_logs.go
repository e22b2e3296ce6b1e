package console

import (
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/internal/api/attemptlog"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// logsView is the part of an execution's page with the logs of its attempts.
type logsView struct {
	// Attempts are newest first.
	Attempts []attemptLog
	// IsWithheld is set if a live refresh left the lines out; see caller.withholdsAudited.
	IsWithheld, AttemptsOmitted bool
	// Missing says why the logs could not be read for a page from stale reads.
	Missing string
}

// attemptLog is the log of one delivery.
type attemptLog struct {
	Number  uint32
	fencing uint64
	Lines   []logLine
}

type logLine struct {
	// Omission is the note about missing lines before this one, if any.
	Omission, Time, Text string
	// Class is the line's level in lower case, or empty.
	Class string
}

// logsOf returns the logs of e. It is empty if e has none, or if the visitor may not read them.
func logsOf(r *request, e *v1.Execution, p protection) (logsView, error) {
	if !e.HasLogs || p.IsHidden {
		return logsView{}, nil
	}
	res, err := call(r, r.api.Executions.GetExecutionLogs, &v1.GetExecutionLogsRequest{Id: e.Id})
	if err != nil && r.caller.isStale.Load() {
		return logsView{Missing: missingNotice("The log", err)}, nil
	}
	if err != nil {
		return logsView{}, err
	}
	logs := logsView{IsWithheld: res.Redacted, AttemptsOmitted: res.AttemptsOmitted}
	for _, line := range res.Lines {
		if n := len(logs.Attempts); n == 0 || logs.Attempts[n-1].fencing != line.FencingNumber {
			logs.Attempts = append(logs.Attempts, attemptLog{Number: line.Attempt, fencing: line.FencingNumber})
		}
		last := &logs.Attempts[len(logs.Attempts)-1]
		last.Lines = append(last.Lines, logLine{
			Omission: attemptlog.Omission(line), Time: inZone(line.Time.AsTime(), r.zone).Format("15:04:05"), Text: attemptlog.Text(line),
			Class: strings.ToLower(attemptlog.LevelName(line.Level)),
		})
	}
	slices.Reverse(logs.Attempts)
	return logs, nil
}
