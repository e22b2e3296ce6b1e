package queues

import (
	"context"
	"time"
)

// servedQueuesTimeout keeps a node that has just become unreachable from delaying a read of queues for long.
const servedQueuesTimeout = 500 * time.Millisecond

// servedQueues returns the queues from which a worker has recently claimed, on any node, and whether such a worker is waiting now.
func (s *Service) servedQueues(ctx context.Context) map[string]bool {
	ctx, cancel := context.WithTimeout(ctx, servedQueuesTimeout)
	defer cancel()
	served := map[string]bool{}
	for _, report := range s.Workers(ctx) {
		for _, contact := range report.Contacts {
			for _, queue := range contact.Queues {
				served[queue] = served[queue] || contact.WaitingClaims > 0
			}
		}
	}
	return served
}

// awaitedQueues returns the queues whose workers are waiting for work.
func (s *Service) awaitedQueues(ctx context.Context) (names []string) {
	for name, isWaiting := range s.servedQueues(ctx) {
		if isWaiting {
			names = append(names, name)
		}
	}
	return names
}

// isIdle reports whether a queue without settings or current executions is in use, because it has a worker or jobs that are not due.
func (s *Service) isIdle(ctx context.Context, name string) bool {
	if _, isServed := s.servedQueues(ctx)[name]; isServed || s.Claims.Of(name) > 0 {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, unusedQueueTimeout)
	defer cancel()
	hasWork, _, _ := s.findWork(ctx, name) // after a failure, the counts alone decide
	return hasWork
}
