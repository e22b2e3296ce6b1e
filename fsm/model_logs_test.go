package fsm

import (
	"fmt"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// nextLines returns the lines for a report on l: a new one, after a repetition of the previous one.
func (m *modelTest) nextLines(l *modelLease) []*storagev1.LogLine {
	if l.fencing%3 == 0 {
		return nil
	}
	lines := logLines(max(l.lines, 1), l.lines+1, 10)
	if m.level >= bound.AttemptLogLevel {
		l.lines++
	}
	return lines
}

// checkLogs compares the logs of the stored executions with what their leases have sent.
func (m *modelTest) checkLogs() {
	logs := map[*modelExecution][]string{}
	for _, l := range m.leases {
		if l.lines > 0 {
			logs[l.execution] = append(logs[l.execution], fmt.Sprintf("%d:1-%d", l.attempt, l.lines))
		}
	}
	for _, e := range m.executionsIn(storedStates...) {
		if want := logs[e]; len(want) <= bound.MaxKeptLogs {
			expectEqual(m, "logs of "+showIdent(e.id), storedLogs(m.s, e.id), strings.Join(want, " "))
		}
	}
}
