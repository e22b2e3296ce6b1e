package cli

import (
	"bytes"
	"os"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
)

func TestDemoEndsByItselfAndLeavesNothing(t *testing.T) {
	testtier.Slow(t)
	dir := t.TempDir()
	t.Setenv("TMPDIR", dir)
	var out, errs bytes.Buffer
	code := Run(t.Context(), []string{"carillon", "demo"}, nil, &out, &errs)
	if code != 0 || errs.Len() > 0 {
		t.Fatalf("exit %d: %s\n%s", code, errs.String(), out.String())
	}
	for _, want := range []string{"greeting", "heartbeat", "simulated failure on attempt 2; moved to dead letters", "History of flaky", "charged 3 customers"} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("%q is missing in\n%s", want, out.String())
		}
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("it left %v, %v", left, err)
	}
}
