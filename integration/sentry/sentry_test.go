// Package sentry tests the Go guide's recipe for Sentry, with Sentry's own SDK and a collector on loopback.
package sentry

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/getsentry/sentry-go"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/clienttest"
)

// collector keeps the tag "job" of each event that it receives.
type collector struct {
	mu   sync.Mutex
	jobs []string
}

func (c *collector) ServeHTTP(_ http.ResponseWriter, r *http.Request) {
	c.mu.Lock()
	defer c.mu.Unlock()
	lines := bufio.NewScanner(r.Body)
	lines.Buffer(nil, 1<<20)
	for lines.Scan() {
		var event struct {
			Exception []any
			Tags      map[string]string
		}
		if json.Unmarshal(lines.Bytes(), &event) == nil && len(event.Exception) > 0 {
			c.jobs = append(c.jobs, event.Tags["job"])
		}
	}
}

func handle(_ context.Context, e *client.Execution) ([]byte, error) {
	switch {
	case e.JobID == "fails", e.JobID == "recovers" && e.Attempt == 1:
		return nil, errors.New("no route to the mail server")
	case e.JobID == "fails-permanently":
		return nil, client.NonRetryable(errors.New("no such address"))
	case e.JobID == "panics":
		panic("broken")
	case strings.HasPrefix(e.JobID, "snoozes") && e.Attempt == 1:
		return nil, client.SnoozeFor(time.Second)
	}
	return nil, nil
}

func TestEachFinalFailureIsOneEvent(t *testing.T) {
	var events collector
	listener := httptest.NewServer(&events)
	defer listener.Close()
	options := sentry.ClientOptions{
		Dsn: strings.Replace(listener.URL, "//", "//key@", 1) + "/1", Transport: sentry.NewHTTPSyncTransport(), HTTPClient: listener.Client(),
	}
	if err := sentry.Init(options); err != nil {
		t.Fatal(err)
	}
	config := client.WorkerConfig{Queues: []string{"mail"}, Logger: slog.New(slog.DiscardHandler)}
	config.OnDeadLetter = func(ctx context.Context, e *client.Execution, err error) {
		hub := sentry.CurrentHub().Clone()
		hub.Scope().SetTag("job", e.JobID)
		hub.CaptureException(err)
	}
	server := clienttest.Start(t)
	for _, id := range []string{"fails", "fails-permanently", "panics", "recovers", "snoozes", "snoozes-once-too-often", "succeeds"} {
		job := client.Job{ID: id, Queue: "mail", AtMostOnce: id == "snoozes-once-too-often"}
		if _, err := server.Client().Create(t.Context(), job); err != nil {
			t.Fatal(err)
		}
	}
	stop := server.Work(config, handle)
	server.Advance(3 * time.Hour)
	stop()

	events.mu.Lock()
	defer events.mu.Unlock()
	slices.Sort(events.jobs)
	if want := []string{"fails", "fails-permanently", "panics", "snoozes-once-too-often"}; !slices.Equal(events.jobs, want) {
		t.Errorf("Sentry has events for %q, want %q", events.jobs, want)
	}
}
