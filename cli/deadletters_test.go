package cli

import (
	"context"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/connection"
	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/node/faulty"
)

// A purge whose answer is lost is tried again and gets that answer. A new purge of the same id is a failure.
func TestPurgeByIDFailsOnlyIfThereWasNoDeadLetter(t *testing.T) {
	unsetenv(t, "CARILLON_ADDR")
	t.Setenv("CARILLON_TENANT", connection.DefaultTenant)
	synctest.Test(t, func(t *testing.T) {
		server := startAt(t, scriptEpoch)
		run := func(line string) string { return session(t.Context(), server, words(line), nil) }
		run("jobs create --id a --in 0s --max-attempts 1")
		advance(t, server, "1ms")
		runWorker(t, server, true)
		const purge = "dead-letters purge default~a~1~s~946684800001"
		server.After(func(_ context.Context, call faulty.Call) error {
			if call.Method != "PurgeDeadLetters" || call.N > 1 {
				return nil
			}
			return faulty.Fail(connect.CodeUnavailable, "the answer is lost")
		})
		if out := run(purge); !strings.Contains(out, "purged     1") || strings.Contains(out, "exit") {
			t.Errorf("tried again:\n%s", out)
		}
		if out := run(purge); !strings.HasSuffix(out, "exit 3\n") {
			t.Errorf("asked anew:\n%s", out)
		}
	})
}

func TestAnEmptyTenantPurgesNothing(t *testing.T) {
	unsetenv(t, "CARILLON_ADDR")
	t.Setenv("CARILLON_TENANT", "")
	synctest.Test(t, func(t *testing.T) {
		server := startAt(t, scriptEpoch)
		out := session(t.Context(), server, words("dead-letters purge --all --tenant="), nil)
		if !strings.Contains(out, "--tenant or CARILLON_TENANT is empty") || server.Calls("PurgeDeadLetters") != 0 {
			t.Errorf("it said:\n%s", out)
		}
	})
}

func TestARequeueWithoutAnAnswerSaysHowToAskAgain(t *testing.T) {
	unsetenv(t, "CARILLON_ADDR")
	t.Setenv("CARILLON_TENANT", connection.DefaultTenant)
	synctest.Test(t, func(t *testing.T) {
		server := startAt(t, scriptEpoch)
		server.After(func(_ context.Context, call faulty.Call) error {
			if call.Method != "RequeueDeadLetters" {
				return nil
			}
			return faulty.Fail(connect.CodeUnavailable, "the answer is lost")
		})
		out := session(t.Context(), server, words("dead-letters requeue --before -1h"), nil)
		if !regexp.MustCompile(`--request-id \S+ --before 1999-12-31T23:00:00Z to see its progress`).MatchString(out) {
			t.Errorf("it said:\n%s", out)
		}
	})
}

func TestAPurgeThatOutlastsTheWaitSaysOnceThatItGoesOn(t *testing.T) {
	unsetenv(t, "CARILLON_ADDR")
	t.Setenv("CARILLON_TENANT", connection.DefaultTenant)
	synctest.Test(t, func(t *testing.T) {
		var out, said strings.Builder
		server := faulty.Start(t)
		server.Before(replies(t, "PurgeDeadLetters", `{"task": {"id": "r", "doneCount": 7}}`))
		p := &invocation{stdout: &out, stderr: &said, transport: server}
		code := p.run(t.Context(), words("carillon dead-letters purge --all --request-id r --timeout 3s"))
		if code != exit.Unavailable || !strings.Contains(out.String(), "purged     7") {
			t.Errorf("exit %d after:\n%s", code, &out)
		}
		if n := len(regexp.MustCompile(`still (be )?running`).FindAllString(said.String(), -1)); n != 1 ||
			!strings.Contains(said.String(), "--request-id r to see its progress") {
			t.Errorf("it said:\n%s", &said)
		}
	})
}

func TestAnExportTakesAsLongAsItTakes(t *testing.T) {
	unsetenv(t, "CARILLON_ADDR")
	t.Setenv("CARILLON_TENANT", connection.DefaultTenant)
	synctest.Test(t, func(t *testing.T) {
		server := startAt(t, scriptEpoch)
		run := func(line string) string { return session(t.Context(), server, words(line), nil) }
		const n = 101 // two pages
		for range n {
			run("jobs create --in 0s --max-attempts 1")
		}
		advance(t, server, "1ms")
		runWorker(t, server, true)
		server.Before(func(_ context.Context, call faulty.Call) error {
			if call.Method == "ListExecutions" {
				time.Sleep(2 * time.Second)
			}
			return nil
		})
		began := time.Now()
		if out := run("dead-letters export --timeout 3s"); strings.Count(out, "\n") != n || time.Since(began) <= 3*time.Second {
			t.Errorf("after %v it has written:\n%s", time.Since(began), out)
		}
	})
}
