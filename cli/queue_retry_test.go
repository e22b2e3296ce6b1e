package cli

import (
	"testing"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
)

func TestQueueRetryFlagsChangeOnlyWhatTheyName(t *testing.T) {
	s := startReal(t)
	s.expect("", "queues update mail --max-attempts 25", exit.NotFound, "carillon queues create mail")
	s.expect("", "queues create mail --max-attempts 25 --retry-max-delay 5m", exit.OK, "25 attempts, first after 1s, times 2, at most 5m")
	s.expect("", "queues update mail --retry-delay 10s", exit.OK, "25 attempts, first after 10s, times 2, at most 5m")
	s.expect("", "queues get mail -o json", exit.OK, `"maxAttempts": 25`)
	s.expect("", "queues update mail --max-attempts 1001", exit.Usage, "--max-attempts")
	s.expect("", "queues update mail --max-attempts 9 --expected-version 1", exit.Conflict)
	s.expect("", "queues update mail --clear retry --max-attempts 9", exit.OK, "9 attempts, first after 1s, times 2, at most 1h")
	s.expect("", "queues update mail --retry-delay 2h", exit.OK, "9 attempts, first after 2h, times 2, at most 2h")
	s.must("jobs", "create", "--id", "a", "--queue", "mail", "--every", "1h")
	s.expect("", "jobs get a", exit.OK, "9 attempts")
	s.must("queues", "update", "mail", "--clear", "retry")
	s.expect("", "jobs get a", exit.OK, "5 attempts")
}

func TestUpdatingOrExportingAJobKeepsItOnItsQueuesRetryPolicy(t *testing.T) {
	s := startReal(t)
	s.must("queues", "create", "default", "--max-attempts", "25")
	s.must("jobs", "create", "--id", "follows", "--every", "1h")
	s.must("jobs", "create", "--id", "own", "--every", "1h", "--max-attempts", "5")
	for _, id := range []string{"follows", "own"} {
		s.must("jobs", "update", id, "--retry-delay", "3s")
	}
	exported := s.expect("", "jobs export", exit.OK)
	s.must("queues", "update", "default", "--max-attempts", "30")
	s.expect(exported, "apply -f -", exit.OK, "2 unchanged")
	for _, id := range []string{"follows", "own"} {
		s.must("jobs", "delete", id)
	}
	s.expect(exported, "apply -f -", exit.OK)
	s.expect("", "jobs get follows", exit.OK, "30 attempts, first after 3s")
	s.expect("", "jobs get own", exit.OK, "5 attempts, first after 3s")
}
