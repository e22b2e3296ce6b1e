package cli

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/internal/launch"
	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	"github.com/carillon-scheduler/carillon/internal/text/statename"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// listEvents runs "events list" and returns its JSON output, and each event as "job:type" in sorted order.
func (s realServer) listEvents(flags string) (page *carillonv1.ReadEventsResponse, names []string) {
	s.t.Helper()
	page = &carillonv1.ReadEventsResponse{}
	out := s.must(words("events list -o json " + flags)...)
	if err := protojson.Unmarshal([]byte(out), page); err != nil {
		s.t.Fatalf("%v\n%s", err, out)
	}
	for _, e := range page.GetEvents() {
		names = append(names, e.GetJobId()+":"+statename.Of(e.GetType()))
	}
	slices.Sort(names)
	return page, names
}

// follow runs a command in the background. stop interrupts it and checks that it exits successfully.
func (s realServer) follow(line string) (stdout *launch.Log, stop func()) {
	ctx, cancel := context.WithCancel(s.t.Context())
	stdout, stderr, code := &launch.Log{}, &launch.Log{}, make(chan int, 1)
	go func() { code <- Run(ctx, words("carillon --addr "+s.Addr+" "+line), nil, stdout, stderr) }()
	stop = sync.OnceFunc(func() {
		cancel()
		if got := <-code; got != exit.OK {
			s.t.Errorf("%s: exit %d\n%s", line, got, stderr)
		}
	})
	s.t.Cleanup(stop)
	return stdout, stop
}

func TestEventsListFilters(t *testing.T) {
	s := startReal(t)
	s.must(words("jobs create --id old --in 100h")...)
	s.must(words("jobs create --id foreign --in 100h --tenant acme")...)
	s.Advance(2 * time.Hour)
	s.must(words("jobs create --id bad --queue mail --in 0s --max-attempts 1")...)
	stop := s.echoOrFail()
	s.Advance(time.Second)
	stop()
	for flags, want := range map[string][]string{
		"--type job-created":                        {"bad:job-created", "old:job-created"},
		"--type JOB_CREATED --all-tenants":          {"bad:job-created", "foreign:job-created", "old:job-created"},
		"--tenant acme":                             {"foreign:job-created"},
		"--job old":                                 {"old:job-created"},
		"--queue mail --type leased,dead":           {"bad:dead", "bad:leased"},
		"--since 1h --type job-created --type dead": {"bad:dead", "bad:job-created"},
		"--type skipped":                            nil,
	} {
		if page, got := s.listEvents(flags); !slices.Equal(got, want) || !page.GetCaughtUp() {
			t.Errorf("%s: %q, want %q; caught up: %t", flags, got, want, page.GetCaughtUp())
		}
	}
	if table := strings.Join(strings.Fields(s.must(words("events list --type dead")...)), " "); !strings.Contains(table, "dead default bad mail") {
		t.Errorf("the table is %q", table)
	}
}

func TestEventsListContinuesFromItsCursor(t *testing.T) {
	s := startReal(t)
	for i := range 5 {
		s.must("jobs", "create", "--id", fmt.Sprint("j", i), "--in", "1h")
	}
	page, first := s.listEvents("--limit 2")
	_, rest := s.listEvents("--limit 0 --cursor " + page.GetCursor())
	_, all := s.listEvents("")
	if got := slices.Sorted(slices.Values(append(first, rest...))); len(first) != 2 || len(all) != 5 || !slices.Equal(got, all) {
		t.Errorf("%q and then %q, want %q", first, rest, all)
	}
	s.wantExit("events list --limit 2", exit.OK, "job-created", "continue with --cursor ")
}

func TestEventsCommandsRefuseBadFlags(t *testing.T) {
	unsetenv(t, "CARILLON_TENANT")
	url := httptest.NewServer(http.NotFoundHandler())
	defer url.Close()
	relay := "events relay --url " + url.URL
	for line, want := range map[string]string{
		"events list --type deadd":                                "valid types are job-created,",
		"events list --type dead,":                                `unknown type ""`,
		"events list --limit -1":                                  "--limit must not be negative",
		"events list --since yesterday":                           "a duration ago",
		"events list --all-tenants --tenant acme":                 "cannot be combined",
		"events list --since 2026-01-01T00:00:00Z --cursor x":     "--since and --cursor cannot be combined",
		"events tail --consumer c --cursor x":                     "--consumer and --cursor cannot be combined",
		"events tail --timeout 0s":                                "--timeout must be positive",
		"events consumers reset c":                                "--since, --oldest or --now",
		"events consumers reset c --now=false":                    "--since, --oldest or --now",
		"events consumers reset c --oldest --now":                 "--oldest and --now cannot be combined",
		"events relay --consumer c":                               "--url is missing",
		relay:                                                     "--consumer is missing",
		relay + " --consumer c":                                   "--allow-private",
		relay + " --consumer c --allow-private --batch-size 0":    "--batch-size must be 1 to 1000",
		relay + " --consumer c --allow-private --batch-size 1001": "--batch-size must be 1 to 1000",
		relay + " --consumer c --allow-private --secret-file no":  "--secret-file",
	} {
		wantRefused(t, line, want)
	}
}

func TestEventsConsumersLifeCycle(t *testing.T) {
	s := startReal(t)
	const filter = "--tenant default --queue mail --type dead,poisoned"
	s.wantExit("events consumers create alerts --queue mail --type dead", exit.OK, filter, "")
	s.wantExit("events consumers create alerts "+filter, exit.OK, filter, "")
	s.wantExit("events consumers create alerts --queue other", exit.Conflict, "", "filter")
	s.wantExit("events consumers list", exit.OK, filter, "")
	s.wantExit("events consumers list -o json", exit.OK, `"name": "alerts"`, "")
	s.wantExit("events consumers get alerts -o json", exit.OK, `"cursor"`, "")
	s.wantExit("events consumers delete alerts", exit.OK, "deleted consumer alerts", "")
	s.wantExit("events consumers get alerts", exit.NotFound, "", "alerts")
}

func TestEventsTailPrintsEventsAsTheyHappen(t *testing.T) {
	s := startReal(t)
	s.must(words("jobs create --id first --in 1h")...)
	out, stop := s.follow("events tail --oldest")
	awaitText(t, "first", out.String)
	s.must(words("jobs delete first")...)
	awaitText(t, "job-deleted", out.String)
	stop()
	if n := strings.Count(out.String(), "job-created"); n != 1 {
		t.Errorf("the first event was printed %d times", n)
	}
}

func TestEventsTailWithAConsumerResumesAndReplaysFromATime(t *testing.T) {
	s := startReal(t)
	s.must(words("events consumers create archive --all-tenants")...)
	// tailUntil returns the jobs in the JSON lines that are printed up to those of the given job.
	tailUntil := func(job string) (jobs []string) {
		out, stop := s.follow("events tail --consumer archive -o json")
		awaitText(t, `"jobId":"`+job+`"`, out.String)
		stop()
		for line := range strings.Lines(out.String()) {
			var e struct{ JobID string }
			if err := json.Unmarshal([]byte(line), &e); err != nil {
				t.Fatalf("%q: %v", line, err)
			}
			jobs = append(jobs, e.JobID)
		}
		return jobs
	}
	for _, job := range []string{"a", "b"} {
		s.Advance(2 * time.Hour)
		s.must("jobs", "create", "--id", job, "--in", "10000h", "--tenant", "acme")
		if got := tailUntil(job); !slices.Equal(got, []string{job}) {
			t.Errorf("printed %q, want only %s", got, job)
		}
	}
	s.must(words("events consumers reset archive --since 1h")...)
	if got := tailUntil("b"); !slices.Equal(got, []string{"b"}) {
		t.Errorf("the replay printed %q", got)
	}
	s.wantExit("events tail --consumer archive --queue mail", exit.Conflict, "", "filter")

	s.must(words("jobs create --id missed --in 10000h")...)
	awaitText(t, "expired", func() string {
		s.Advance(30 * 24 * time.Hour)
		return s.must("events", "consumers", "list")
	})
	s.wantExit("events tail --consumer archive", exit.Failed, "", "carillon events consumers reset --oldest archive")
}

type closedOutput struct{}

func (closedOutput) Write([]byte) (int, error) { return 0, errors.New("disk is full") }

func TestEventsTailDoesNotCommitWhatItCouldNotPrint(t *testing.T) {
	s := startReal(t)
	s.must(words("jobs create --id a --in 1h")...)
	var errs strings.Builder
	code := Run(t.Context(), words("carillon events tail --consumer c --oldest --addr "+s.Addr), nil, closedOutput{}, &errs)
	if code != exit.Failed || !strings.Contains(errs.String(), "disk is full") {
		t.Errorf("exit %d\n%s", code, &errs)
	}
	out, _ := s.follow("events tail --consumer c")
	awaitText(t, "job-created", out.String)
}

func TestEventsRelayPostsASignedBatchUntilItIsAccepted(t *testing.T) {
	testtier.Slow(t)
	s := startReal(t)
	t.Chdir(t.TempDir())
	key := []byte("0123456789abcdef0123456789abcdef")
	saveText(t, "alerts.secret", "whsec_"+base64.StdEncoding.EncodeToString(key)+"\n")
	var received launch.Log
	var status atomic.Int64
	status.Store(http.StatusBadRequest)
	hook := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		mac := hmac.New(sha256.New, key)
		fmt.Fprintf(mac, "%s.%s.%s", r.Header.Get("Webhook-Id"), r.Header.Get("Webhook-Timestamp"), body)
		if want := "v1," + base64.StdEncoding.EncodeToString(mac.Sum(nil)); r.Header.Get("Webhook-Signature") != want {
			t.Errorf("the signature is %q, want %q", r.Header.Get("Webhook-Signature"), want)
		}
		var batch struct {
			Consumer string
			Events   []struct{ JobID, Type string }
		}
		if err := json.Unmarshal(body, &batch); err != nil {
			t.Errorf("%v in %s", err, body)
		}
		code := int(status.Load())
		fmt.Fprintln(&received, code, batch)
		w.WriteHeader(code)
	}))
	defer hook.Close()
	s.must(words("jobs create --id bad --in 0s --max-attempts 1")...)
	s.must(words("jobs create --id good --in 0s")...)
	stopWorker := s.echoOrFail()
	s.Advance(time.Second)
	stopWorker()

	const batch = " {alerts [{bad EVENT_TYPE_DEAD}]}\n"
	line := "events relay --consumer alerts --oldest --type dead --secret-file alerts.secret --allow-private --url " + hook.URL
	_, stop := s.follow(line)
	awaitText(t, "400"+batch+"400"+batch, received.String)
	stop()

	status.Store(http.StatusNoContent)
	_, stop = s.follow(line)
	defer stop()
	awaitText(t, "204"+batch, received.String)
	awaitText(t, "[]", func() string {
		consumer, err := s.Client().GetEventConsumer(t.Context(), &carillonv1.GetEventConsumerRequest{Name: "alerts"})
		if err != nil {
			t.Fatal(err)
		}
		_, left := s.listEvents("--cursor " + consumer.GetCursor())
		return fmt.Sprint(left)
	})
}
