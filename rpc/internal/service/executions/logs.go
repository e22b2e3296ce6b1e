package executions

import (
	"context"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/convert"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
	"github.com/carillon-scheduler/carillon/shard/reads"
)

func (s *Service) GetExecutionLogs(ctx context.Context, req *carillonv1.GetExecutionLogsRequest) (*carillonv1.GetExecutionLogsResponse, error) {
	var v validate.Violations
	id := v.Execution("id", req.Id)
	cursor, ok := reads.ParseLogCursor(req.Cursor)
	if !ok {
		v.Add("cursor", "is not the cursor of an earlier response")
	}
	if err := v.Err(); err != nil {
		return nil, err
	}
	logs, err := reads.GetLogs(ctx, s.Shards, id, req.Attempt, cursor, req.Stale)
	if err != nil {
		return nil, err
	}
	e := logs.Execution
	return &carillonv1.GetExecutionLogsResponse{
		Lines: showLines(logs.Attempts, req.Tail), Cursor: logs.Cursor(), Finished: hasFinished(e, req.Attempt),
		State: carillonv1.ExecutionState(e.State), Tenant: e.Tenant, Queue: e.Template.GetQueue(), AttemptsOmitted: logs.AttemptsOmitted,
	}, nil
}

// showLines converts the last tail lines, or all if tail is 0.
func showLines(attempts []reads.AttemptLines, tail uint32) (shown []*carillonv1.LogLine) {
	skip := int64(0)
	if tail > 0 {
		skip = -int64(tail)
		for _, a := range attempts {
			skip += int64(len(a.Lines))
		}
	}
	for _, a := range attempts {
		previous := a.After
		for _, line := range a.Lines {
			if skip--; skip >= 0 {
				continue
			}
			shown = append(shown, &carillonv1.LogLine{
				Number: line.Number, Time: convert.Time(line.AtMs), Level: carillonv1.LogLevel(line.Level), Stream: carillonv1.LogStream(line.Stream),
				Text: line.Text, Attempt: a.Attempt, FencingNumber: a.Fencing, OmittedBefore: line.Number - previous - 1,
			})
			previous = line.Number
		}
	}
	return shown
}

// hasFinished reports whether e is in a final state or, unless attempt is 0, is past the attempt with that number.
func hasFinished(e *storagev1.Execution, attempt uint32) bool {
	isLeased := e.State == storagev1.ExecutionState_EXECUTION_STATE_LEASED
	return e.State >= storagev1.ExecutionState_EXECUTION_STATE_SUCCEEDED || attempt != 0 && (attempt < e.Attempt || attempt == e.Attempt && !isLeased)
}
