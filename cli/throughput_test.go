package cli

import (
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
)

func TestThroughputShowsOutcomesAndBacklog(t *testing.T) {
	s := startWithOutcomes(t)
	s.expectLines("throughput", "TIME STARTED SUCCEEDED FAILED DEAD LATENESS P50 LATENESS P99 BACKLOG", `\d{4}-.* 1`, "total 3 1 2 1 - - -")
	s.expectLines("throughput --queue idle --window 1d", `\d{4}-\S+ 0 0 0 0 - - 1`, "total 0 0 0 0 - - -")
	s.expectLines("throughput --tenant other", "total 0 0 0 0 - - -")
	s.expectLines("throughput --tenant other --all-tenants", "total 3 1 2 1 - - -")
	s.expectLines("throughput --window 1h -o json", ` "step": "60s",`, ` "backlog": "1"`)
	if _, errs, code := s.run("", "throughput", "--window", "25h"); code == exit.OK || !strings.Contains(errs, "from 1 minute to 24 hours") {
		t.Errorf("a window that is too long: exit %d, %s", code, errs)
	}
}
