package cli

import (
	"strings"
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
	s.expect("", "queues update mail --clear retry --max-attempts 9", exit.OK, "9 attempts, first after 1s, times 2, at most 10m")
	s.expect("", "queues update mail --retry-delay 2h", exit.OK, "9 attempts, first after 2h, times 2, at most 2h")
	s.must("jobs", "create", "--id", "a", "--queue", "mail", "--every", "1h")
	s.expect("", "jobs get a", exit.OK, "9 attempts")
	s.must("queues", "update", "mail", "--clear", "retry")
	s.expect("", "jobs get a", exit.OK, "20 attempts")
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

func TestWithoutAQueuesPolicyExportsAndPlansShowTheDefaults(t *testing.T) {
	s := startReal(t)
	s.must(words("jobs create --id plain --every 1h")...)
	s.must(words("jobs create --id slow --every 1h --retry-delay 2h --retry-jitter 0 --max-attempts 5")...)
	s.must(words("jobs create --id eager --every 1h --retry-delay 0s --retry-max-delay 0s --strict-max-elapsed=false")...)
	for _, id := range []string{"plain", "slow", "eager"} {
		s.expect("", "jobs export -o json "+id, exit.OK, `"maxAttempts"`, `"maxLost": 3`, `"firstDelay"`, `"maxDelay"`)
	}
	s.expect(s.expect("", "jobs export", exit.OK), "apply -f -", exit.OK, "3 unchanged")
	exported := s.expect("", "jobs export plain", exit.OK)
	s.expect(strings.Replace(exported, "maxAttempts: 20", "maxAttempts: 9", 1), "apply --dry-run -f -", exit.OK, "20 → 9")

	s.must(words("queues create default --max-attempts 25")...)
	if out := s.expect("", "jobs export slow", exit.OK, "maxAttempts: 5"); strings.Contains(out, "maxLost") {
		t.Errorf("the export has a setting that the job leaves to its queue:\n%s", out)
	}
	s.expect(exported, "apply -f -", exit.OK, "1 updated")
	s.expect("", "jobs get plain", exit.OK, "20 attempts")
}

func TestApplyChangesARetrySettingThatEqualsTheInheritedValue(t *testing.T) {
	s := startReal(t)
	s.must(words("queues create default --max-attempts 10")...)
	s.must(words("jobs create --id a --every 1h --max-attempts 7")...)
	follows := s.expect("", "jobs export", exit.OK)
	s.must(words("jobs update a --max-lost 3")...)
	own := s.expect("", "jobs export", exit.OK, "maxLost: 3")
	for _, file := range []string{follows, own} {
		s.expect(file, "apply --dry-run -f -", exit.OK, "maxLost")
		s.expect(file, "apply -f -", exit.OK, "1 updated")
		s.expect(file, "apply -f -", exit.OK, "1 unchanged")
	}
}
