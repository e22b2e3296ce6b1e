package client

import "errors"

// flush is the heartbeat with an attempt's last progress, queued in the merger or in flight.
type flush struct {
	execution *Execution
	beat      heartbeat
	// settled is buffered and receives the one result.
	settled chan error
}

func (f *flush) bytes() int { return len(f.beat.item.GetProgress()) }

// flushProgress sends e's unsent progress before the attempt's outcome is reported, so
// that the stored checkpoint is the last one that was set. It retries until the server
// responds, even with a rejection or a lost lease, or r.work is cancelled.
func (r *run) flushProgress(e *Execution) {
	for tries := 1; ; tries++ {
		b := r.lastBeat(e)
		if b.changes == 0 {
			return
		}
		var failed *Error
		f := &flush{execution: e, beat: b, settled: make(chan error, 1)}
		err := r.flushes.add(f)
		if err == nil {
			err = <-f.settled
		}
		if !errors.As(err, &failed) || !failed.retryable(true) && !needsCredentials(err) || !sleep(r.work, backoff(tries, failed.RetryAfter)) {
			return
		}
	}
}

// lastBeat waits until no heartbeat with e's progress is in flight and returns the
// next heartbeat. That has no progress if all of it has been sent or r.work was
// cancelled.
func (r *run) lastBeat(e *Execution) heartbeat {
	b := e.beat(MaxProgress)
	for ; b.behind != nil; b = e.beat(MaxProgress) {
		select {
		case <-b.behind:
		case <-r.work.Done():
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
