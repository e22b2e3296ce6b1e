package cli

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/clienttest"
	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	"github.com/carillon-scheduler/carillon/node/faulty"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// echoOrFail starts a worker that fails the jobs whose id begins with "bad", and returns the payload of the others.
func (s realServer) echoOrFail() (stop func()) {
	return s.Work(client.WorkerConfig{Queues: []string{"default", "mail"}}, func(_ context.Context, e *client.Execution) ([]byte, error) {
		if strings.HasPrefix(e.JobID, "bad") {
			return nil, errors.New("no such user")
		}
		return e.Payload, nil
	})
}

// wantExit runs a command, and checks its exit code and a part of each output.
func (s realServer) wantExit(line string, code int, stdout, stderr string) string {
	s.t.Helper()
	out, errs, got := s.run("", words(line)...)
	if got != code || !strings.Contains(out, stdout) || !strings.Contains(errs, stderr) {
		s.t.Errorf("%s: exit %d, want %d with %q and %q\n%s%s", line, got, code, stdout, stderr, out, errs)
	}
	return out
}

func TestWaitingPrintsTheResultAndExitsByTheOutcome(t *testing.T) {
	unsetenv(t, "CARILLON_TENANT")
	s := realServer{clienttest.Start(t, clienttest.RealClock()), t}
	defer s.echoOrFail()()
	s.wantExit("jobs create --id good --payload hello --wait", exit.OK, "hello", "")
	if out := s.wantExit("jobs wait good --raw", exit.OK, "", ""); out != "hello" {
		t.Errorf("--raw printed %q", out)
	}
	var e struct{ ID, State string }
	if err := json.Unmarshal([]byte(s.must("jobs", "wait", "good", "-o", "json")), &e); err != nil || e.State != "EXECUTION_STATE_SUCCEEDED" {
		t.Errorf("the JSON is %+v, %v", e, err)
	}
	s.wantExit("executions wait "+e.ID, exit.OK, "hello", "")

	s.wantExit("jobs create --id bad --max-attempts 1 --wait", exit.Unsuccessful, "dead", "job bad ended without success: dead: no such user")
	if out := s.wantExit("jobs wait bad --raw", exit.Unsuccessful, "", "no such user"); out != "" {
		t.Errorf("--raw printed %q", out)
	}
	s.wantExit("jobs wait missing", exit.NotFound, "", "no job")
}

func TestWaitingEndsWhenAVirtualClockIsAdvanced(t *testing.T) {
	s := startReal(t)
	defer s.echoOrFail()()
	s.must(words("jobs create --id later --in 1h --payload hello")...)
	var waiting sync.WaitGroup
	waiting.Go(func() { s.wantExit("jobs wait later", exit.OK, "hello", "") })
	s.wantExit("jobs wait later --wait-timeout 200ms", exit.NotFinished, "", "")
	s.Advance(time.Hour)
	waiting.Wait()
}

func TestWaitingStopsAtItsLimit(t *testing.T) {
	s := startReal(t)
	s.wantExit("jobs create --id later --in 1h --wait --wait-timeout 100ms", exit.NotFinished, "waiting", "run: carillon jobs wait later")
	s.wantExit("jobs wait later --timeout 1s", exit.NotFinished, "waiting", "job later has not finished: it is waiting")
	s.must("jobs", "pause", "later")
	s.wantExit("jobs wait later --wait-timeout 0s", exit.NotFinished, "", "it is paused")
	s.must("jobs", "delete", "later")
	s.wantExit("jobs wait later", exit.Unsuccessful, "cancelled", "")
}

func TestTheCommonTimeoutDoesNotLimitAWaitWithItsOwnLimit(t *testing.T) {
	testtier.Slow(t)
	s := startReal(t)
	s.must("jobs", "create", "--id", "later", "--in", "1h")
	began := time.Now()
	s.wantExit("jobs wait later --timeout 1s --wait-timeout 1500ms", exit.NotFinished, "", "")
	if took := time.Since(began); took < 1500*time.Millisecond {
		t.Errorf("the wait ended after %s", took)
	}
}

func TestUnusableWaitFlagsAreRefusedBeforeAJobIsCreated(t *testing.T) {
	s := startReal(t)
	for flags, want := range map[string]string{
		"--wait --every 1h": "needs a one-shot job", "--raw": "--raw needs --wait", "--wait-timeout 1s": "--wait-timeout needs --wait",
		"--wait --raw -o json": "cannot be combined", "--wait --wait-timeout=-1s": "--wait-timeout", "--wait --wait-timeout soon": "--wait-timeout",
	} {
		s.wantExit("jobs create --id a "+flags, exit.Usage, "", want)
	}
	s.wantExit("jobs get a", exit.NotFound, "", "")
	s.must("jobs", "create", "--id", "hourly", "--every", "1h")
	s.wantExit("jobs wait hourly", exit.Precondition, "", "wait for one of its executions")
}

func TestFailuresAreListedNewestFirstSinceATime(t *testing.T) {
	s := startReal(t)
	defer s.echoOrFail()()
	s.must(words("jobs create --id bad-old --max-attempts 1")...)
	s.must(words("jobs create --id bad-new --max-attempts 1 --in 2h --queue mail")...)
	s.must(words("jobs create --id good --in 2h")...)
	s.Advance(150 * time.Minute)
	hourAgo := s.Now().Add(-time.Hour).UTC().Format(time.RFC3339)
	for flags, want := range map[string]string{
		"": "bad-new bad-old", "--since 1h": "bad-new", "--since -1h": "bad-new", "--since " + hourAgo: "bad-new", "--since 1m": "",
		"--queue default": "bad-old", "--job bad-old": "bad-old", "--limit 1": "bad-new", "--limit 0": "bad-new bad-old",
	} {
		var list struct{ Failures []struct{ JobID string } }
		if err := json.Unmarshal([]byte(s.must(words("executions failures -o json "+flags)...)), &list); err != nil {
			t.Fatal(err)
		}
		var jobs []string
		for _, f := range list.Failures {
			jobs = append(jobs, f.JobID)
		}
		if got := strings.Join(jobs, " "); got != want {
			t.Errorf("%q lists %q, want %q", flags, got, want)
		}
	}
	s.wantExit("executions failures --limit 1", exit.OK, "no such user", "raise --limit")
	s.wantExit("executions failures --since lately", exit.Usage, "", "--since")

	n := 0
	for _, err := range s.Client().ListFailures(t.Context(), &carillonv1.ListFailuresRequest{PageSize: 1}) {
		if n++; err != nil {
			t.Fatal(err)
		}
	}
	if n != 2 {
		t.Errorf("the client's pages have %d failures", n)
	}
}

// A server trims its events only after a day, so the response is given.
func TestFailuresWarnThatOlderEventsWereTrimmed(t *testing.T) {
	unsetenv(t, "CARILLON_TENANT")
	const failure = `{"time": "2026-01-01T01:00:00Z"}`
	server := faulty.Start(t)
	server.Before(replies(t, "ListFailures", `{"failures": [`+failure+`, `+failure+`], "knownFrom": "2026-01-01T00:00:00Z"}`))
	for limit, warns := range map[string]bool{"1": false, "2": true} {
		out := session(t.Context(), server, words("executions failures --limit "+limit), nil)
		if strings.Contains(out, "\nexit ") || strings.Contains(out, "before 2026-01-01T00:00:00Z may be missing") != warns {
			t.Errorf("--limit %s:\n%s", limit, out)
		}
	}
}

func TestWaitingFollowsTheReplacementOfADebouncedJob(t *testing.T) {
	s := startReal(t)
	var ids []string
	for _, payload := range []string{"first", "second", "third"} {
		var receipt struct{ ID string }
		if err := json.Unmarshal([]byte(s.must(words("jobs create --debounce-key k --in 1s -o json --payload "+payload)...)), &receipt); err != nil {
			t.Fatal(err)
		}
		ids = append(ids, receipt.ID)
		s.Advance(time.Second)
	}
	s.wantExit("jobs wait --wait-timeout 0s "+ids[0], exit.NotFinished, ids[2], "")
	defer s.echoOrFail()()
	s.wantExit("jobs wait "+ids[0], exit.OK, "third", "")
	for query, want := range map[string]string{"": ids[2], "?followReplacements=false": ids[0]} {
		res, err := http.Get("http://" + s.Addr + "/v1/jobs/" + url.PathEscape(ids[0]) + "/wait" + query)
		if err != nil {
			t.Fatal(err)
		}
		var body struct{ Execution struct{ JobID string } }
		if err := errors.Join(json.NewDecoder(res.Body).Decode(&body), res.Body.Close()); err != nil || body.Execution.JobID != want {
			t.Errorf("REST with %q returned job %q, want %q: %v", query, body.Execution.JobID, want, err)
		}
	}
}

func TestWaitingFailsInsteadOfPrintingAPartOfTheResult(t *testing.T) {
	s := startReal(t)
	defer s.Work(client.WorkerConfig{Queues: []string{"default"}}, func(context.Context, *client.Execution) ([]byte, error) {
		return []byte(strings.Repeat("x", client.MaxResult+1)), nil
	})()
	s.must("jobs", "create", "--id", "large")
	s.Advance(time.Second)
	if out := s.wantExit("jobs wait large --raw", exit.Failed, "", "the result was truncated"); out != "" {
		t.Errorf("--raw printed %d bytes", len(out))
	}
	s.wantExit("jobs wait large -o json", exit.Failed, "EXECUTION_STATE_SUCCEEDED", "the result was truncated")
	s.wantExit("jobs wait large", exit.OK, "output truncated", "")
}

func TestAProgramCannotCreateAJobWithItsOwnUniqueKey(t *testing.T) {
	s := startReal(t)
	var receipt struct{ ID string }
	if err := json.Unmarshal([]byte(s.must(words("jobs create --unique-key poll -o json")...)), &receipt); err != nil {
		t.Fatal(err)
	}
	t.Setenv("CARILLON_TENANT", "default")
	t.Setenv("CARILLON_JOB_ID", receipt.ID)
	s.wantExit("jobs create --unique-key poll --in 1m", exit.Precondition, "", "exit with code 75")
}
