//go:build unix

package cli

import (
	"encoding/json"
	"net/http"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/client/clienttest"
	"github.com/carillon-scheduler/carillon/internal/testutil/testnet"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/proto/carillon/v1/carillonv1connect"
)

// explainScene is a server with one tenant, queue and job, whose names a shell would expand or a flag parser would take for flags.
type explainScene struct {
	realServer
	workers carillonv1connect.WorkerServiceClient
}

const awkwardTenant, awkwardQueue, awkwardJob = "-t{1..2}", "-q{1..2}", "-j{1..2}"

func newExplainScene(t *testing.T, opts ...clienttest.Option) explainScene {
	server, transport := clienttest.Start(t, opts...), &http.Transport{}
	t.Cleanup(transport.CloseIdleConnections)
	workers := carillonv1connect.NewWorkerServiceClient(testnet.RPCClient(&http.Client{Transport: transport}, "http://"+strings.TrimPrefix(server.Addr, "http://")))
	return explainScene{realServer{server, t}, workers}
}

// do runs a command in the tenant. JOB, QUEUE and TENANT stand for the names.
func (s explainScene) do(command string) string {
	s.t.Helper()
	command = strings.NewReplacer("JOB", awkwardJob, "QUEUE", awkwardQueue, "TENANT", awkwardTenant).Replace(command)
	return s.must(append([]string{"--tenant", awkwardTenant}, words(command)...)...)
}

func (s explainScene) create(flags string) { s.do("jobs create --id JOB --queue QUEUE " + flags) }

// claim makes a worker with one slot take an execution, for an hour.
func (s explainScene) claim() *carillonv1.Lease {
	s.t.Helper()
	res, err := s.workers.Claim(s.t.Context(), &carillonv1.ClaimRequest{
		Worker: "w", Queues: []string{awkwardQueue}, Lease: durationpb.New(time.Hour), Wait: durationpb.New(time.Minute),
	})
	if err != nil || len(res.Leases) != 1 {
		s.t.Fatalf("claim: %v, %v", res, err)
	}
	return res.Leases[0]
}

// attempt claims an execution and completes it, as a failure unless errorText is empty.
func (s explainScene) attempt(errorText string) {
	s.t.Helper()
	lease := s.claim()
	req := &carillonv1.CompleteExecutionRequest{Id: lease.ExecutionId, LeaseToken: lease.LeaseToken}
	if req.Outcome = (&carillonv1.CompleteExecutionRequest_Succeeded{Succeeded: &carillonv1.Succeeded{}}); errorText != "" {
		req.Outcome = &carillonv1.CompleteExecutionRequest_Failed{Failed: &carillonv1.Failed{Error: errorText}}
	}
	if _, err := s.workers.CompleteExecution(s.t.Context(), req); err != nil {
		s.t.Fatal(err)
	}
}

func (s explainScene) reasons() string {
	s.t.Helper()
	return strings.Join(regexp.MustCompile(`(?m)^[a-z-]+`).FindAllString(s.do("jobs explain -- JOB"), -1), " ")
}

// paste has bash split the first suggested command, and runs it without any further flag.
func (s explainScene) paste() {
	s.t.Helper()
	line := regexp.MustCompile(`(?m)^ +carillon .*`).FindString(s.do("jobs explain -- JOB"))
	split, err := exec.Command("bash", "-c", `carillon() { printf '%s\n' carillon "$@"; };`+line).Output()
	if err != nil {
		s.t.Fatalf("%s: %v", line, err)
	}
	var out strings.Builder
	if code := Run(s.t.Context(), strings.Fields(string(split)), nil, &out, &out); code != exit.OK {
		s.t.Fatalf("%s: exit %d\n%s", line, code, &out)
	}
}

func TestExplainNamesTheReasonAndItsCommandChangesIt(t *testing.T) {
	unsetenv(t, "CARILLON_TENANT")
	// Each step is a command, a duration that passes, or what a worker does.
	for name, c := range map[string]struct{ job, steps, before, after string }{
		"a later time":     {"--in 1h", "", "not-due", "no-worker"},
		"a next run":       {"--every 1h", "1h; succeed", "not-due succeeded", "no-worker not-due succeeded"},
		"a paused job":     {"--in 1m", "jobs pause -- JOB; 2m", "job-paused", "no-worker"},
		"a paused queue":   {"--in 0s", "1s; queues pause -- QUEUE", "queue-paused no-worker", "no-worker"},
		"a parked job":     {"--every 1h", "tenants pause -- TENANT; 61m", "tenant-paused", "no-worker not-due"},
		"a pause rule":     {"--in 1m --label db=orders", "pause create --id JOB --label db; 2m", "rule-paused no-worker", "no-worker"},
		"two pauses":       {"--in 1h", "queues pause -- QUEUE; tenants pause -- TENANT", "queue-paused tenant-paused not-due", "tenant-paused not-due"},
		"a backoff":        {"--in 0s --retry-delay 1h", "1s; fail; 5s", "backoff", "no-worker"},
		"a dead letter":    {"--in 0s --max-attempts 1", "1s; fail; 5s", "dead-letter", "no-worker"},
		"a dead trigger":   {"--every 1h --max-attempts 1", "jobs trigger -- JOB; fail; 5s", "dead-letter not-due", "no-worker not-due"},
		"an expired run":   {"--in 0s --start-deadline 1m", "2m", "expired", "no-worker expired"},
		"a queued run":     {"--every 1m --overlap queue-one", "1m; claim; 1m", "overlap running not-due", "workers-busy running not-due"},
		"a skipped run":    {"--every 1m --overlap skip", "1m; claim; 1m", "overlap running not-due", "overlap running not-due"},
		"missed runs":      {"--every 1m --catch-up none", "jobs pause -- JOB; 210s; jobs resume -- JOB", "missed not-due", "no-worker missed not-due"},
		"a missed job":     {"--in 1m --catch-up none", "jobs pause -- JOB; 1h; jobs resume -- JOB", "missed", "no-worker missed"},
		"coalesced runs":   {"--every 1m", "jobs pause -- JOB; 210s; jobs resume -- JOB; 1s; succeed; 5s", "missed not-due succeeded", "no-worker missed not-due succeeded"},
		"a slow catch-up":  {"--every 1h --catch-up all --catch-up-per-minute 1", "jobs pause -- JOB; 210m; jobs resume -- JOB; 1s; succeed; 5s", "catching-up succeeded", ""},
		"a finished job":   {"--every 1m --max-runs 1", "1m; succeed; 5s", "succeeded exhausted", "no-worker succeeded exhausted"},
		"a deleted job":    {"--every 1m", "jobs delete -- JOB", "deleted", ""},
		"a busy worker":    {"--in 1m", "jobs create --queue QUEUE; 1s; claim; 10m", "workers-busy", ""},
		"a stopped worker": {"--in 10s", "jobs create --queue QUEUE; 1s; succeed; 10s", "no-worker", ""},
	} {
		t.Run(name, func(t *testing.T) {
			s := newExplainScene(t)
			s.create(c.job)
			for step := range strings.SplitSeq(c.steps, "; ") {
				switch d, err := time.ParseDuration(step); {
				case err == nil:
					s.Advance(d)
				case step == "claim":
					s.claim()
				case step == "succeed":
					s.attempt("")
				case step == "fail":
					s.attempt("no luck")
				case step != "":
					s.do(step)
				}
			}
			s.Advance(time.Millisecond)
			if got := s.reasons(); got != c.before {
				t.Fatalf("the reasons are %q, want %q:\n%s", got, c.before, s.do("jobs explain -- JOB"))
			}
			if c.after == "" {
				return
			}
			s.paste()
			s.Advance(3 * time.Second)
			if got := s.reasons(); got != c.after {
				t.Errorf("after the command, the reasons are %q, want %q:\n%s", got, c.after, s.do("jobs explain -- JOB"))
			}
		})
	}
}

func TestExplainNamesTheLimitThatIsReached(t *testing.T) {
	unsetenv(t, "CARILLON_TENANT")
	for reason, settings := range map[string]string{
		"queue-concurrency": "queues create --concurrency 1 --rate 1000/s --key-concurrency 2 -- QUEUE",
		"queue-rate":        "queues create --rate 1/h --concurrency 2 -- QUEUE",
		"tenant-rate":       "tenants create --rate 1/h -- TENANT",
		"key-concurrency":   "queues create --key-concurrency 1 --concurrency 5 -- QUEUE",
		"key-rate":          "queues create --key-rate 1/h --key-concurrency 2 -- QUEUE",
	} {
		t.Run(reason, func(t *testing.T) {
			s := newExplainScene(t, clienttest.RealClock())
			s.do(settings)
			s.do("jobs create --id {1..2}first --queue QUEUE --fairness-key k")
			s.claim()
			s.create("--fairness-key k")
			awaitText(t, reason+" workers-busy", s.reasons)
			if got := s.reasons(); got != reason+" workers-busy" {
				t.Errorf("the reasons are %q", got)
			}
			s.paste()
			if got := s.claim().JobId; got != awkwardJob {
				t.Errorf("without the limit, the worker got %s", got)
			}
		})
	}
}

func TestCommandsThatShowAWaitingJobNameTheCause(t *testing.T) {
	s := startReal(t)
	s.must(words("jobs create --id a --queue mail")...)
	s.Advance(time.Second)
	s.must(words("queues pause mail")...)
	execution := strings.Fields(strings.Split(s.must("executions", "list"), "\n")[1])[0]
	for _, command := range []string{
		"jobs get a", "jobs occurrences a", "jobs wait a --wait-timeout 1ms", "executions get " + execution, "jobs explain a --execution " + execution,
	} {
		out, errs, _ := s.run("", words(command)...)
		if want := "carillon --addr=" + s.Addr + " queues resume mail\n"; !strings.Contains(out+errs, want) {
			t.Errorf("%s prints\n%s%s", command, out, errs)
		}
	}
	type explanation struct{ Reason, Command, Subject string }
	var res struct{ Explanations []explanation }
	want := explanation{"REASON_QUEUE_PAUSED", "carillon queues resume mail", "queue:mail"}
	if err := json.Unmarshal([]byte(s.must(words("jobs explain a -o json")...)), &res); err != nil || slices.Index(res.Explanations, want) != 0 {
		t.Errorf("got %+v, %v", res, err)
	}
	if out := s.must(words("jobs explain a --token s3cret")...); strings.Contains(out, "s3cret") {
		t.Errorf("the token is repeated:\n%s", out)
	}
	for command, want := range map[string]int{"jobs explain b": exit.NotFound, "jobs explain b --execution " + execution: exit.Usage} {
		if _, errs, code := s.run("", words(command)...); code != want {
			t.Errorf("%s: exit %d, %s", command, code, errs)
		}
	}
}

func TestAWorkerWithALongLeaseIsBusyAndAQueueWithoutOneGetsAWarning(t *testing.T) {
	s := newExplainScene(t)
	s.create("")
	s.do("jobs create --queue QUEUE")
	s.do("jobs create --queue idle")
	s.Advance(time.Second)
	s.claim()
	s.Advance(30 * time.Minute)
	s.expectLines("workers list", `w \S+ \S+ 0 - busy 1`)
	for _, command := range []string{"queues list", "queues get idle", "cluster status"} {
		if _, errs, _ := s.run("", words(command)...); strings.Count(errs, "no worker") != 1 || !strings.Contains(errs, "work --queue idle") {
			t.Errorf("%s warns: %s", command, errs)
		}
	}
}
