package cli

import (
	"bytes"
	"os"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/clienttest/fake"
	"github.com/carillon-scheduler/carillon/internal/testtier"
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
	for _, want := range []string{"greeting", "heartbeat", "simulated failure on attempt 2; moved to dead letters", "History of flaky"} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("%q is missing in\n%s", want, out.String())
		}
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("it left %v, %v", left, err)
	}
}

const demoText = `Jobs in queue demo
  greeting   once, in 1 s
  heartbeat  every second, 5 times
  flaky      once, in 2 s; fails twice, then succeeds
  doomed     once, in 3 s; always fails, limited to 2 attempts

Running the jobs with a worker
  RECEIVED      JOB         ATTEMPT     LATE  OUTCOME
  00:00:01.000  greeting    1 of 5        0s  succeeded
  00:00:01.000  heartbeat   1 of 5        0s  succeeded
`

func TestDemoShowsWhatHappens(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		api, err := client.New("", client.WithTransport(fake.NewServer()))
		if err != nil {
			t.Fatal(err)
		}
		var out bytes.Buffer
		if err := (&demonstration{api: api, out: &out}).run(t.Context()); err != nil {
			t.Fatalf("%v\n%s", err, out.String())
		}
		if err := api.Close(); err != nil {
			t.Fatal(err)
		}
		if got := out.String(); len(got) < len(demoText) || sortLines(got[:len(demoText)]) != sortLines(demoText) {
			t.Errorf("it shows\n%s", got)
		}
	})
}

// sortLines makes what happens at one instant comparable.
func sortLines(s string) string {
	lines := strings.Split(s, "\n")
	if n := len(lines); n > 3 && lines[n-3] > lines[n-2] {
		lines[n-3], lines[n-2] = lines[n-2], lines[n-3]
	}
	return strings.Join(lines, "\n")
}
