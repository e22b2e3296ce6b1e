package client

import (
	"context"
	"errors"
)

// flush is the heartbeat with an attempt's last progress, queued in the merger or in flight.
type flush struct {
	execution *Execution
	beat      heartbeat
	// settled is buffered and receives the one result.
	settled chan error
}

func (f *flush) Bytes() int { return len(f.beat.item.GetProgress()) }

// flushProgress sends e's unsent progress before the attempt's outcome is reported, so
// that the stored checkpoint is the last one that was set. A success has no next attempt
// to read it, so it gets one brief try. Other outcomes retry until the server responds, but
// not indefinitely: heartbeats whose responses come too late still keep the lease alive.
func (r *run) flushProgress(e *Execution, succeeded bool) {
	limit := max(flushTimeout, interval(e))
	if succeeded {
		limit = min(successFlushTimeout, interval(e))
	}
	ctx, cancel := context.WithTimeout(r.work, limit)
	defer cancel()
	for tries := 1; ; tries++ {
		failed, ok := errors.AsType[*Error](r.flushOnce(ctx, e))
		if !ok || succeeded || !failed.retryable(true) && !needsCredentials(failed) || !sleep(ctx, backoff(tries, failed.RetryAfter)) {
			return
		}
	}
}

// flushOnce sends e's unsent progress, if any, and waits for the result until ctx ends.
func (r *run) flushOnce(ctx context.Context, e *Execution) error {
	f := &flush{execution: e, beat: lastBeat(ctx, e), settled: make(chan error, 1)}
	if f.beat.changes == 0 {
		return nil
	}
	if err := r.flushes.Add(f); err != nil {
		return err
	}
	select {
	case err := <-f.settled:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// lastBeat waits until no heartbeat with e's progress is in flight and returns the
// next heartbeat. That has no progress if all of it has been sent or ctx has ended.
func lastBeat(ctx context.Context, e *Execution) heartbeat {
	b := e.beat(MaxProgress)
	for ; b.behind != nil; b = e.beat(MaxProgress) {
		select {
		case <-b.behind:
		case <-ctx.Done():
			return b
		}
	}
	return b
}

// sendFlushes sends the last progress of attempts that ended together.
func (r *run) sendFlushes(batch []*flush) {
	executions, beats := make([]*Execution, len(batch)), make([]heartbeat, len(batch))
	for i, f := range batch {
		executions[i], beats[i] = f.execution, f.beat
	}
	err := r.sendBeats(executions, beats)
	for _, f := range batch {
		f.settled <- err
	}
}
