package notify

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/clienttest"
	"github.com/carillon-scheduler/carillon/internal/testutil/testwait"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// start runs a notifier for the server until stop is called.
func start(t *testing.T, s *clienttest.Server, config Config) (stop func()) {
	config.Consumer, config.ConsoleURL, config.Start, config.Logger = "n", "http://"+s.Addr, &carillonv1.EventStart{Oldest: true}, quiet
	n, err := New(s.Client(), config)
	check(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- n.Run(ctx) }()
	stop = sync.OnceFunc(func() {
		cancel()
		check(t, <-ended)
	})
	t.Cleanup(stop)
	return stop
}

var await = testwait.Within(time.Minute).Until

func create(t *testing.T, s *clienttest.Server, job client.Job) {
	job.Retry = &client.RetryPolicy{MaxAttempts: 1}
	_, err := s.Client().Create(t.Context(), job)
	check(t, err)
}

// failUntil runs a worker that fails until fixed is set.
func failUntil(s *clienttest.Server, fixed *atomic.Bool) {
	s.Work(client.WorkerConfig{Queues: []string{"default"}, Logger: quiet}, func(context.Context, *client.Execution) ([]byte, error) {
		if fixed.Load() {
			return nil, nil
		}
		return nil, errors.New("exit status 1\n\x1b[31mdisk-is-full\x1b[0m\x01")
	})
}

func TestFailureAndRecoveryAreMailedDespiteOutages(t *testing.T) {
	s, server := clienttest.Start(t), startMailServer(t, Plaintext)
	config := Config{Destination: server.email(t, EmailConfig{To: []string{"ops@example.com"}}), StateDir: t.TempDir()}
	var fixed atomic.Bool
	failUntil(s, &fixed)
	create(t, s, client.Job{ID: "backup", Schedule: client.Every(time.Minute)})
	s.Advance(time.Minute)

	// The checkpoint waits for the destination, so this message does not even depend on the state file.
	server.down.Store(true)
	stop := start(t, s, Config{Destination: config.Destination, StateDir: t.TempDir()})
	await(t, "the message is sent again", func() bool { return server.refused.Load() > 1 })
	stop()
	server.down.Store(false)
	stop = start(t, s, config)
	first := server.next(t)
	if first.header.Get("Subject") != "[Carillon] Job backup failed" || !strings.Contains(first.body, "Error: exit status 1\n") ||
		!strings.HasSuffix(first.body, "End of the log:\n  disk-is-full\uFFFD\n") {
		t.Errorf("the first email is %+v", first)
	}
	page, err := http.Get(regexp.MustCompile(`http://\S+`).FindString(first.body))
	check(t, err)
	defer page.Body.Close()
	if html, err := io.ReadAll(page.Body); err != nil || !strings.Contains(string(html), "disk-is-full") {
		t.Errorf("the link leads to %s: %s, %v", page.Status, html, err)
	}

	s.Advance(2 * time.Minute)
	await(t, "the repeats are recorded", func() bool {
		state, _ := os.ReadFile(filepath.Join(config.StateDir, "n.json"))
		return strings.Contains(string(state), `"Unreported":2`)
	})
	stop()
	fixed.Store(true)
	s.Advance(time.Minute)
	start(t, s, config)
	if got := server.next(t); got.header.Get("Subject") != "[Carillon] Job backup recovered after 3 failed runs" || !strings.Contains(got.body, "disk-is-full") {
		t.Errorf("the second email is %+v", got)
	}
}

func TestMessageHasTheEndOfAStoredLog(t *testing.T) {
	s, server := clienttest.Start(t), startMailServer(t, Plaintext)
	s.Work(client.WorkerConfig{Queues: []string{"default"}, Logger: quiet, CaptureLogs: true}, func(ctx context.Context, _ *client.Execution) ([]byte, error) {
		for i := range maxLogLines + 1 {
			client.Logger(ctx).Warn(fmt.Sprintf("step %d.", i))
		}
		return nil, errors.New("no luck")
	})
	create(t, s, client.Job{ID: "a"})
	s.Advance(time.Second)
	start(t, s, Config{Destination: server.email(t, EmailConfig{To: []string{"ops@example.com"}}), StateDir: t.TempDir()})
	body := server.next(t).body
	if !strings.Contains(body, "Error: no luck\n") || strings.Contains(body, "step 0.") || strings.Count(body, "  WARN step") != maxLogLines {
		t.Errorf("the email is %s", body)
	}
}

func TestLongLogIsCutToItsEnd(t *testing.T) {
	got := logText([]*carillonv1.LogLine{{Text: "€" + strings.Repeat("x", maxLogBytes-5)}, {Text: "end"}})
	if got != strings.Repeat("x", maxLogBytes-5)+"\nend" {
		t.Errorf("%d bytes that begin with %.10q", len(got), got)
	}
}

func TestRecipientsAreChosenPerJob(t *testing.T) {
	s, server := clienttest.Start(t), startMailServer(t, Plaintext)
	failUntil(s, new(atomic.Bool))
	start(t, s, Config{
		Destination: server.email(t, EmailConfig{To: []string{"default@example.com"}}), StateDir: t.TempDir(),
		Match:      func(job *carillonv1.Job) bool { return job.GetId() != "{t}foreign" },
		Recipients: func(job *carillonv1.Job) []string { return strings.Fields(job.GetLabels()["to"]) },
	})
	// The tag puts all jobs in one shard, whose events are in order.
	for _, job := range [][2]string{{"{t}foreign", "eve@example.com"}, {"{t}silent", ""}, {"{t}typo", "unknown@example.com"}, {"{t}last", "a@example.com b@example.com"}} {
		create(t, s, client.Job{ID: job[0], Labels: map[string]string{"to": job[1]}})
		s.Advance(time.Second)
	}
	if got := server.next(t); !slices.Equal(got.to, []string{"a@example.com", "b@example.com"}) {
		t.Errorf("the email is %+v", got)
	}
}

func TestOutageBeyondTheRetentionOfEventsIsReported(t *testing.T) {
	s, server := clienttest.Start(t), startMailServer(t, Plaintext)
	_, err := s.Client().CreateEventConsumer(t.Context(), &carillonv1.CreateEventConsumerRequest{Name: "n", Filter: &carillonv1.EventFilter{Types: eventTypes}})
	check(t, err)
	failUntil(s, new(atomic.Bool))
	create(t, s, client.Job{ID: "unseen"})
	await(t, "the checkpoint expires", func() bool {
		s.Advance(30 * 24 * time.Hour)
		consumer, err := s.Client().GetEventConsumer(t.Context(), &carillonv1.GetEventConsumerRequest{Name: "n"})
		check(t, err)
		return consumer.GetExpired()
	})
	start(t, s, Config{Destination: server.email(t, EmailConfig{To: []string{"ops@example.com"}}), StateDir: t.TempDir()})
	create(t, s, client.Job{ID: "later"})
	s.Advance(time.Second)
	for _, want := range []string{"Some notifications may be missing", "Job later failed"} {
		if got := server.next(t).header.Get("Subject"); got != "[Carillon] "+want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestDamagedStateIsRefused(t *testing.T) {
	dir := t.TempDir()
	check(t, os.WriteFile(filepath.Join(dir, "n.json"), []byte("{"), 0o600))
	_, err := New(nil, Config{Consumer: "n", Destination: &Command{}, StateDir: dir, ConsoleURL: "https://jobs.example", Logger: quiet})
	if err == nil || !strings.Contains(err.Error(), "n.json is damaged") {
		t.Error(err)
	}
}
