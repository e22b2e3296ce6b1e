package cli

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/durable"
)

// fulfilOrder fails once. It then charges, waits for approval and for a child in a queue without workers, and sleeps.
func fulfilOrder(ctx context.Context, e *client.Execution) ([]byte, error) {
	if e.Attempt == 1 {
		return nil, errors.New("no luck")
	}
	if _, err := durable.Run(ctx, "charge\u202e", func(context.Context) (string, error) { return "paid", nil }); err != nil {
		return nil, err
	}
	if _, _, err := durable.Wait[bool](ctx, "approved", time.Hour); err != nil {
		return nil, err
	}
	child, err := durable.StartJob[int](ctx, "ship", client.Job{Queue: "post"})
	if err != nil {
		return nil, err
	}
	if _, err := child.Result(ctx); err != nil {
		return nil, err
	}
	return nil, durable.Sleep(ctx, "settle", time.Hour)
}

// startWithOrder returns a server on which the job order-42 waits for approval, and the id of its execution.
func startWithOrder(t *testing.T) (realServer, string) {
	s := startReal(t)
	s.must(words("jobs create --id order-42 --max-attempts 2 --retry-delay 1s")...)
	s.Work(client.WorkerConfig{Queues: []string{"default"}, Logger: slog.New(slog.DiscardHandler)}, fulfilOrder)
	s.Advance(time.Minute)
	return s, s.onlyExecution("--suspended")
}

func (s realServer) onlyExecution(filter string) string {
	s.t.Helper()
	lines := strings.Split(strings.TrimSpace(s.must(words("executions list "+filter)...)), "\n")
	if len(lines) != 2 {
		s.t.Fatalf("%s lists %q, want one execution", filter, lines)
	}
	return strings.Fields(lines[1])[0]
}

func TestASuspendedExecutionIsNotShownAsRetrying(t *testing.T) {
	s, id := startWithOrder(t)
	for _, line := range []string{
		"executions get " + id, "executions list", "executions failures", "jobs list", "jobs get order-42", "jobs history order-42",
		"jobs occurrences order-42",
	} {
		if out := s.prints("", line, exit.OK, "waiting for signal approved"); strings.Contains(out, "retrying") {
			t.Errorf("%s says retrying", line)
		}
	}
	s.prints("", "jobs explain order-42", exit.OK, "signal: .*approved")

	s.must(words("jobs create --id flaky --retry-delay 30m")...)
	s.Advance(time.Second)
	if s.onlyExecution("--state retrying") == id || s.onlyExecution("--suspended") != id {
		t.Error("the filters confuse the retrying execution with the suspended one")
	}
	s.expectLines("queues list --count-all", "default 0 .* 0 1 0 - - 1")
	s.expectLines("queues get default --count-all", "retrying 1", "suspended 1")
	s.expectLines("cluster status", "retrying 1", "suspended 1")
}

func TestSignalsAreIdempotentAndAppearInTheJournal(t *testing.T) {
	s, id := startWithOrder(t)
	s.expectLines("executions journal "+id, `charge\\u202e run done .* "paid" -`, "approved wait pending .* for signal approved - -")
	s.prints("", "jobs signal order-42", exit.Usage, "NAME is missing")
	wantRefused(t, "jobs signal order-42 ''", ": NAME is empty")
	s.prints("", "jobs signal order-42 "+strings.Repeat("x", 129), exit.Usage, "NAME")
	s.prints("", "jobs signal order-42 approved --payload-json yes", exit.Usage, "not valid JSON")
	s.prints("", "jobs signal order-43 approved", exit.NotFound)

	s.prints("", "jobs signal order-42 approved --payload-json true", exit.OK, "execution +"+id)
	s.prints("true", "executions signal "+id+" approved --payload-file - -o json", exit.OK, `"executionId": "`+id)
	s.prints("", "jobs signal order-42 approved --payload-json false", exit.Conflict, "different payload")
	s.Advance(time.Second)
	s.expectLines("executions journal "+id, "approved wait done .* received signal approved true -", `ship child pending .* \{order-42\}.*`)
	s.prints("", "executions journal -o json --limit 1 "+id, exit.OK, `"entries": \[`, `"result": "InBhaWQi"`, "more than 1")
}

// sellOrder charges at the second attempt, and then fails to ship. When it is cancelled, it fails to refund.
func sellOrder(ctx context.Context, e *client.Execution) ([]byte, error) {
	run := func(name string, result error) error {
		policy := durable.Policy{MaxAttempts: 4, InitialBackoff: time.Minute, Timeout: 30 * time.Second}
		_, err := durable.RunWith(ctx, name, policy, func(context.Context) (int, error) { return 7, result })
		return err
	}
	var outage error
	if e.Attempt == 1 {
		outage = &net.AddrError{Err: "no route", Addr: "bank"}
	}
	if err := run("charge", outage); err != nil {
		return nil, err
	}
	err := run("ship", errors.New("no van\nat all"))
	if errors.Is(err, durable.ErrCancelled) {
		err = run("refund", client.NonRetryable(errors.New("account closed")))
	}
	return nil, err
}

func TestAJournalShowsPoliciesFailuresAndTheCancellation(t *testing.T) {
	s := startReal(t)
	if _, err := s.Client().Create(t.Context(), client.Job{ID: "order-42", CleanupTimeout: time.Hour}); err != nil {
		t.Fatal(err)
	}
	s.Work(client.WorkerConfig{Queues: []string{"default"}, Logger: slog.New(slog.DiscardHandler)}, sellOrder)
	s.Advance(90 * time.Second)
	id := s.onlyExecution("--suspended")
	s.expectLines("executions journal "+id,
		`charge run done 2 of 4 [\d.]+\S*s .* backoff 1m to 1h, timeout 30s 7 \*net.AddrError: address bank: no route`,
		`ship run retrying 1 of 4 \S+ \S+ - \S+Z backoff 1m to 1h, timeout 30s - .*no van…`)
	s.prints("", "executions journal -o json "+id, exit.OK,
		`"maxAttempts": 4`, `"timeout": "30s"`, `"failures": 1`, `"runTime"`, `"errorType"`)
	s.prints("", "jobs explain order-42", exit.OK, `step-retry: .* retries its step "ship" at .*, after attempt 1 of 4`)

	s.must("executions", "cancel", id)
	s.Advance(time.Second)
	s.expectLines("executions journal "+id, `- cancellation done - - \S+ \S+ \S+Z interrupted ship - -`,
		"refund run failed 1 of 4 .* not retryable; .*account closed")
	s.prints("", "jobs explain order-42", exit.OK, `cancelled: .*ran to its end.*interrupted the durable call "ship"`, `step-failed: .*"refund"`)
}

func TestARequeueForgetsACancelledChild(t *testing.T) {
	s, id := startWithOrder(t)
	s.must(words("jobs signal order-42 approved --payload-json true")...)
	s.Advance(time.Second)
	s.expectLines("jobs list", "order-42 .* waiting for 1 child order-42", `\{order-42\}.* order-42 / ship`)
	child := s.onlyExecution("--queue post")
	s.expectLines("executions get "+child, "name order-42 / ship", "parent "+id, "child name ship")
	s.must("executions", "cancel", child)
	s.Advance(time.Minute)

	s.prints("", "dead-letters requeue --forget nope "+id, exit.Precondition, `no entry "nope"`)
	if _, errs, _ := s.run("", "dead-letters", "requeue", "--forget", "ship ", id); !strings.Contains(errs, `no entry "ship "`) {
		t.Errorf("a name with a space at its end was not taken exactly: %s", errs)
	}
	s.must(words("dead-letters requeue --job order-42 --forget ship")...)
	s.Work(client.WorkerConfig{Queues: []string{"post"}}, func(context.Context, *client.Execution) ([]byte, error) { return []byte("7"), nil })
	s.Advance(time.Second)
	s.prints("", "executions get "+id, exit.OK, "state +sleeping", "suspended at +settle", "forgot ship", "carillon executions journal "+id)
}
