package demo

import (
	"bytes"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/node/faulty"
)

const demoText = `Jobs in queue demo
  greeting   once, in 1 s
  heartbeat  every second, 5 times
  flaky      once, in 2 s; fails twice, then succeeds
  doomed     once, in 3 s; always fails, limited to 2 attempts

Running the jobs with a worker
  RECEIVED      JOB         ATTEMPT     LATE  OUTCOME
  00:01:01.000  greeting    1 of 20       0s  succeeded
  00:01:01.000  heartbeat   1 of 20       0s  succeeded
`

func TestDemoShowsWhatHappens(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		api, err := client.New("", client.WithTransport(faulty.Start(t)))
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Until(time.Date(2000, time.January, 1, 0, 1, 0, 0, time.UTC))) // however long the node took to start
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

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }
