package fake

import (
	"fmt"

	"connectrpc.com/connect/v2"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// drainError returns the error that rejects new work if the queue is draining, and otherwise nil.
func (s *Server) drainError(queue string) error {
	if !s.queues[queue].GetDraining() {
		return nil
	}
	said := fmt.Sprintf("queue %q is draining and accepts no new work", queue)
	return Fail(connect.CodeFailedPrecondition, said, &carillonv1.FieldViolation{Field: "queue", Description: said})
}

// left counts a queue's unfinished executions. Those that are not running count as waiting.
func (s *Server) left(queue string) *carillonv1.QueueLeft {
	left := &carillonv1.QueueLeft{}
	for _, e := range s.executions {
		switch {
		case e.GetQueue() != queue || e.job.GetState() == carillonv1.JobState_JOB_STATE_DELETED:
		case e.GetState() == leased:
			left.Running++
		case e.GetState() == waiting || e.GetState() == ready || e.GetState() == retrying:
			left.Waiting++
		}
	}
	return left
}
