package cli

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// expectLines runs a command and checks that each pattern matches a whole line of its output.
func (s realServer) expectLines(command string, patterns ...string) {
	s.t.Helper()
	out := s.must(words(command)...)
	for _, pattern := range patterns {
		if !regexp.MustCompile(`(?m)^` + strings.ReplaceAll(pattern, " ", " +") + ` *$`).MatchString(out) {
			s.t.Errorf("%s prints no line like %q:\n%s", command, pattern, out)
		}
	}
}

// startWithOutcomes starts a server on which the job good has succeeded, bad is dead, flaky waits for a retry and unserved has
// not been claimed.
func startWithOutcomes(t *testing.T) realServer {
	s := startReal(t)
	for _, flags := range []string{
		"--id good --queue mail", "--id bad --queue mail --max-attempts 1", "--id flaky --queue mail --retry-delay 30m", "--id unserved --queue idle",
	} {
		s.must(words("jobs create --in 0s " + flags)...)
	}
	stop := s.Work(client.WorkerConfig{Name: "mailer", Queues: []string{"mail"}}, func(_ context.Context, e *client.Execution) ([]byte, error) {
		if e.JobID != "good" {
			return nil, errors.New("no luck")
		}
		return nil, nil
	})
	s.Advance(time.Second)
	stop()
	return s
}

func TestJobsListShowsHowTheLastRunEnded(t *testing.T) {
	s := startWithOutcomes(t)
	s.must(words("jobs create --id later --in 1h")...)
	s.expectLines("jobs list", "ID .* RUNS LAST RUN", "good .* succeeded", "bad .* dead", "flaky .* retrying",
		`unserved .* ready \(never started\)`, "later .* - -")
	s.expectLines("jobs list --prefix bad -o json", ` "state": "EXECUTION_STATE_DEAD",`)
}

func TestQueueCommandsShowCountsWithoutSettings(t *testing.T) {
	s := startWithOutcomes(t)
	for _, flag := range []string{"", " --count-all"} {
		s.expectLines("queues list"+flag, "NAME READY .* RUNNING RETRYING DEAD BLOCKED STALLED SEQUENCES SUSPENDED",
			"mail 0 .* 0 1 1 - - -", "idle 1 .* 0 0 0 - - -")
		s.expectLines("queues get mail"+flag, "ready 0", "running 0", "retrying 1", "dead 1")
	}
	if _, errs, code := s.run("", "queues", "get", "nothing"); code != exit.NotFound {
		t.Errorf("a queue without settings or executions: exit %d, %s", code, errs)
	}
}

func TestQueuesDemandCountsOnlyTheHeadOfASequence(t *testing.T) {
	s := startReal(t)
	s.expectLines("queues demand mail -o json", ` "demand": 0,`)
	for range 3 {
		s.must(words("jobs create --in 0s --queue mail --sequence-key order")...)
	}
	s.Advance(time.Second)
	s.expectLines("queues demand mail", "demand 1", "running 0", "startable 1")
}

func TestACappedCountIsExplained(t *testing.T) {
	s := startReal(t)
	var lines strings.Builder
	for i := range 4001 { // each of the server's four shards counts 4,000
		fmt.Fprintf(&lines, `{"id": "{one-shard}%d", "queue": "q", "schedule": {"delay": "0s"}}`+"\n", i)
	}
	if _, errs, code := s.run(lines.String(), "jobs", "import", "-"); code != exit.OK {
		t.Fatal(errs)
	}
	s.Advance(time.Second)
	for _, command := range []string{"queues list", "queues get q"} {
		if out, errs, _ := s.run("", words(command)...); !strings.Contains(out, "4000+") || !strings.Contains(errs, "lower bound") {
			t.Errorf("%s prints\n%s%s", command, out, errs)
		}
		if out, errs, _ := s.run("", words(command+" --count-all")...); !strings.Contains(out, "4001") || strings.Contains(errs, "count") {
			t.Errorf("%s --count-all prints\n%s%s", command, out, errs)
		}
	}
}

func TestWorkersListShowsQueuesAndLastContact(t *testing.T) {
	s := startWithOutcomes(t)
	s.expectLines("workers list", "NAME QUEUES LAST CONTACT CLAIMS WAITING NODE STATE RUNNING", `mailer mail \d{4}-\S+ \d \S+ (idle|waiting) 0`)
	s.expectLines("workers list --queue mail -o json", ` "name": "mailer",`)
	s.expectLines("workers list --queue idle -o json", ` "workers": \[\]`)
}

func TestJobsUpcomingListsRunsInTimeOrder(t *testing.T) {
	s := startWithOutcomes(t)
	s.must(words("jobs create --id later --in 2h")...)
	s.must(words("jobs create --id tick --every 1m")...)
	const header, tick = `TIME JOB QUEUE KIND ATTEMPT EXECUTION\n`, `\S+ tick default recurring 1 -`
	s.expectLines("jobs upcoming", header+tick+`\n\S+ flaky mail retry 2 default~flaky~\S+\n\S+ later default once 1 \S+`)
	s.expectLines("jobs upcoming --queue default --until +1h", header+tick+`\n\z`)
	s.expectLines("jobs upcoming --limit 1 -o json", ` "jobId": "tick",`)
}

func TestQueueCommandsSetAndClearTheAttemptTimeout(t *testing.T) {
	s := startReal(t)
	s.expectLines("queues create q --attempt-timeout 5m", "attempt timeout 5m")
	s.expectLines("queues update q --attempt-timeout 1h", "attempt timeout 1h")
	s.expectLines("queues update q --clear attempt-timeout", "attempt timeout -")
}

func TestPausingAnUnusedQueuePrintsAWarning(t *testing.T) {
	if _, errs, code := startReal(t).run("", "queues", "pause", "mial"); code != exit.OK || !strings.Contains(errs, "may be mistyped") {
		t.Errorf("exit %d: %s", code, errs)
	}
}

func TestListsAreFilteredAndOrderedNewestFirst(t *testing.T) {
	s := startWithOutcomes(t)
	s.Advance(time.Hour)
	s.must(words("jobs create --id tick --every 1h")...)
	s.Advance(time.Second)
	s.must(words("jobs create --id late --in 1h --header handler=email")...)
	s.must(words("executions cancel --prefix late")...)
	s.expectLines("executions list --newest-first", `ID QUEUE STATE FINISHED .*\ndefault~late~.*(\ndefault~(good|bad)~.*){2}\n\z`)
	s.expectLines("executions list --since 1m", `ID .*\ndefault~late~.*\n\z`)
	s.expectLines("executions list --handler email", `ID .*\ndefault~late~.*\n\z`)
	s.expectLines("executions list --before 1m --state dead", `ID .*\ndefault~bad~.*\n\z`)
	s.expectLines("executions failures --before 2h", `TIME .*\n\z`)
	s.expectLines("jobs list --recurring", `ID .*\ntick .*\n\z`)
	s.expectLines("jobs list --newest-first --limit 2", `ID .*\nlate .*\ntick .*\n\z`)
	for flags, named := range map[string]string{"--state ready --newest-first": "state", "--since 1h --before 2h": "--before", "--newest-first --stale": "--newest-first"} {
		if _, errs, code := s.run("", words("executions list "+flags)...); code != exit.Usage || !strings.Contains(errs, named) {
			t.Errorf("%s: exit %d, %s", flags, code, errs)
		}
	}
}

func TestAFailedAdditionIsReportedUnlessItIsExpected(t *testing.T) {
	s := startReal(t)
	s.must(words("jobs create --id a --queue idle")...)
	s.Advance(time.Hour)
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: s.Addr})
	for code, isReported := range map[string]bool{"data_loss": true, "permission_denied": false} {
		front := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if !strings.HasSuffix(r.URL.Path, "/ExplainJob") && !strings.HasSuffix(r.URL.Path, "/ListWorkers") {
				proxy.ServeHTTP(w, r)
				return
			}
			w.Header().Set("Content-Type", "application/json")
			w.WriteHeader(http.StatusInternalServerError)
			fmt.Fprintf(w, `{"code": %q, "message": "no luck"}`, code)
		}))
		front.Config.Protocols = new(http.Protocols)
		front.Config.Protocols.SetHTTP1(true)
		front.Config.Protocols.SetUnencryptedHTTP2(true)
		front.Start()
		defer front.Close()
		for _, command := range []string{"jobs get a", "queues get idle"} {
			var out, errs strings.Builder
			exitCode := Run(t.Context(), words("carillon --addr "+front.URL+" "+command), strings.NewReader(""), &out, &errs)
			if exitCode != exit.OK || strings.Contains(errs.String(), "is unavailable: "+code+": no luck") != isReported {
				t.Errorf("%s after %s: exit %d, %q", command, code, exitCode, errs.String())
			}
		}
	}
}

func TestARequeuedRunShowsNoMaximumOfAttempts(t *testing.T) {
	s := startWithOutcomes(t)
	for e, err := range s.Client().ListExecutions(t.Context(), &carillonv1.ListExecutionsRequest{JobId: "bad"}) {
		if err == nil {
			_, err = s.Client().RequeueDeadLetters(t.Context(), &carillonv1.RequeueDeadLettersRequest{ExecutionIds: []string{e.Id}})
		}
		if err != nil {
			t.Fatal(err)
		}
		s.Work(client.WorkerConfig{Queues: []string{"mail"}}, func(context.Context, *client.Execution) ([]byte, error) { return nil, nil })
		s.Advance(time.Second)
		s.expectLines("executions get "+e.Id, "attempt 2")
	}
	s.expectLines("executions list", `\S+~bad~\S+ mail succeeded \S+ 2 .*`, `\S+~good~\S+ mail succeeded \S+ 1/20 .*`)
}
