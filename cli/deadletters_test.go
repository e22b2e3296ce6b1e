package cli

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"

	"connectrpc.com/connect"

	"github.com/carillon-scheduler/carillon/client/clienttest/fake"
)

// A purge whose answer is lost is tried again and gets that answer. A new purge of the same id is a failure.
func TestPurgeByIDFailsOnlyIfThereWasNoDeadLetter(t *testing.T) {
	t.Setenv("CARILLON_ADDR", "")
	t.Setenv("CARILLON_TENANT", "")
	synctest.Test(t, func(t *testing.T) {
		server := fake.NewServer()
		run := func(line string) string { return session(t.Context(), server, words(line), nil) }
		run("jobs create --id a --in 0s --max-attempts 1")
		runWorker(t, server, true)
		const purge = "dead-letters purge default~a~1~s~946684800000"
		server.After(func(_ context.Context, call fake.Call) error {
			if call.Method != "PurgeDeadLetters" || call.N > 1 {
				return nil
			}
			return fake.Fail(connect.CodeUnavailable, "the answer is lost")
		})
		if out := run(purge); !strings.Contains(out, "purged     1") || strings.Contains(out, "exit") {
			t.Errorf("tried again:\n%s", out)
		}
		if out := run(purge); !strings.HasSuffix(out, "exit 3\n") {
			t.Errorf("asked anew:\n%s", out)
		}
	})
}
