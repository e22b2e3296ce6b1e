package client

import (
	"context"
	"log/slog"
	"sync"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// logSender sends the logs of running attempts, in heartbeats of their own so that no
// lease depends on a large request. It makes one request at a time, at most once per
// logDelay. Whatever is left when an attempt ends goes with its completion.
type logSender struct {
	worker *Worker
	log    *slog.Logger
	// wake is signalled when waiting gets an execution.
	wake chan struct{}

	mu sync.Mutex
	// waiting has the executions with unsent lines, in the order of their turns. queued has
	// the same ones.
	waiting []*Execution
	queued  map[*Execution]bool
}

func newLogSender(w *Worker, log *slog.Logger) *logSender {
	return &logSender{worker: w, log: log, wake: make(chan struct{}, 1), queued: map[*Execution]bool{}}
}

// enqueue gives an execution with unsent lines a turn. It is safe for concurrent use.
func (s *logSender) enqueue(e *Execution) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.queued[e] {
		s.queued[e], s.waiting = true, append(s.waiting, e)
	}
	s.signal()
}

func (s *logSender) signal() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// run sends lines until ctx ends.
func (s *logSender) run(ctx context.Context) {
	for {
		select {
		case <-s.wake:
		case <-ctx.Done():
		}
		if !sleep(ctx, logDelay) {
			return
		}
		if executions, items := s.nextBatch(); len(items) > 0 {
			s.send(ctx, executions, items)
		}
	}
}

// nextBatch takes the executions whose lines fit in one request.
func (s *logSender) nextBatch() (executions []*Execution, items []*carillonv1.HeartbeatItem) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for capacity := maxBeatLogs; len(s.waiting) > 0; {
		e := s.waiting[0]
		lines, size := e.log.Unsent()
		if capacity -= size; capacity < 0 || len(items) == maxBeats {
			s.signal()
			break
		}
		s.waiting[0], s.waiting = nil, s.waiting[1:]
		if delete(s.queued, e); len(lines) > 0 {
			executions = append(executions, e)
			items = append(items, &carillonv1.HeartbeatItem{ExecutionId: e.id, LeaseToken: e.token, Logs: lines})
		}
	}
	return executions, items
}

// send makes one request. It leaves outages, cancellations and lost leases to the regular
// heartbeats, which find them too.
func (s *logSender) send(ctx context.Context, executions []*Execution, items []*carillonv1.HeartbeatItem) {
	ctx, cancel := context.WithTimeout(ctx, tryTimeout)
	defer cancel()
	results, err := heartbeatItems(ctx, s.worker.client, s.worker.config.Name, items)
	if err != nil {
		s.log.Debug("could not send log lines; will retry", "error", err)
	}
	for i, e := range executions {
		switch {
		case err != nil, results[i].GetError() != nil && newItemError(results[i].GetError()).retryable(true):
			s.enqueue(e)
		case results[i].GetStatus() == carillonv1.HeartbeatStatus_HEARTBEAT_STATUS_LOST: // only a completion can add lines now
		case e.log.Acknowledge(items[i].Logs[len(items[i].Logs)-1].Number):
			s.enqueue(e)
		}
	}
}
