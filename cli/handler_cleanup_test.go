package cli

import (
	"testing"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
)

func TestACleanupTimeoutIsSetShownAndSkipped(t *testing.T) {
	s := startReal(t)
	s.prints("", "jobs create --id late --cleanup-timeout 31d", exit.Usage, "cleanup-timeout")
	s.prints("", "jobs create --id order --in 1h --cleanup-timeout 5m", exit.OK)
	s.prints("", "jobs update order --in 0s --cleanup-timeout 10m", exit.OK, `cleanup timeout +10m`)
	s.prints("", "jobs get order -o json", exit.OK, `"cleanupTimeout": +"600s"`)
	id := s.claimOne()
	s.prints("", "executions cancel "+id, exit.OK, "cleanup ends by", `cancel +requested`)
	s.prints("", "executions get -o json "+id, exit.OK, "cleanupDeadline")
	s.prints("", "executions journal "+id, exit.OK, "cancellation")
	if out := s.must("executions", "cancel", "--skip-cleanup", id); strings.Contains(out, "cleanup ends by") {
		t.Errorf("the cleanup continues:\n%s", out)
	}
}
