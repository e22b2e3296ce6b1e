package client

import (
	"context"
	"iter"
	"time"

	"google.golang.org/protobuf/proto"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// followInterval is how often FollowExecutionLogs asks for new lines.
const followInterval = time.Second

// GetExecutionLogs returns the log lines that an execution's attempts have stored; see
// [WorkerConfig.CaptureLogs]. It needs permission to read payloads.
func (c *Client) GetExecutionLogs(
	ctx context.Context, req *carillonv1.GetExecutionLogsRequest,
) (*carillonv1.GetExecutionLogsResponse, error) {
	return unary(ctx, c, standard, c.executions.GetExecutionLogs, req)
}

// FollowExecutionLogs iterates over an execution's log lines as they arrive, each once,
// until the execution or req.Attempt has ended. req.Tail applies to the lines that are
// already stored. An error ends the iteration. If ctx has no deadline, the client's
// timeout limits how long the cluster may be unavailable.
func (c *Client) FollowExecutionLogs(ctx context.Context, req *carillonv1.GetExecutionLogsRequest) iter.Seq2[*carillonv1.LogLine, error] {
	return func(yield func(*carillonv1.LogLine, error) bool) {
		next := &carillonv1.GetExecutionLogsRequest{}
		proto.Merge(next, req)
		for wasRunning := false; ; {
			res, err := c.GetExecutionLogs(ctx, next)
			if err != nil {
				yield(nil, err)
				return
			}
			for _, line := range res.GetLines() {
				if !yield(line, nil) {
					return
				}
			}
			// The server ends an attempt that times out just before its worker reports the last lines, so ask once more.
			if res.GetFinished() && (!wasRunning || res.GetState() == carillonv1.ExecutionState_EXECUTION_STATE_SUCCEEDED && req.GetAttempt() == 0) {
				return
			}
			wasRunning, next.Cursor, next.Tail = !res.GetFinished(), res.GetCursor(), 0
			if !sleep(ctx, followInterval) {
				yield(nil, newError(ctx.Err()))
				return
			}
		}
	}
}
