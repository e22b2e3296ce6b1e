package clienttest_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/clienttest"
)

// A job of every hour runs 24 times in a day, each time at its own hour.
func TestHourlyJob(t *testing.T) {
	srv := clienttest.Start(t)
	_, err := srv.Client().Create(t.Context(), client.Job{ID: "report", Queue: "reports", Schedule: client.Every(time.Hour)})
	if err != nil {
		t.Fatal(err)
	}
	var hours []time.Time
	srv.Work(client.WorkerConfig{Queues: []string{"reports"}}, func(context.Context, *client.Execution) ([]byte, error) {
		hours = append(hours, srv.Now())
		return nil, nil
	})
	srv.Advance(24 * time.Hour)
	if len(hours) != 24 {
		t.Fatalf("%d reports in a day", len(hours))
	}
	for i, at := range hours {
		if want := clienttest.Epoch.Add(time.Duration(i+1) * time.Hour); !at.Equal(want) {
			t.Errorf("report %d ran at %v, want %v", i, at, want)
		}
	}
}

// Retries follow the virtual clock, so hours of backoff take no real time.
func TestRetriesTakeNoTime(t *testing.T) {
	srv := clienttest.Start(t)
	_, err := srv.Client().Create(t.Context(), client.Job{ID: "sync", Schedule: client.After(0), Retry: &client.RetryPolicy{MaxAttempts: 5}})
	if err != nil {
		t.Fatal(err)
	}
	var at []time.Duration // whole seconds: what is due at once is due a millisecond later
	srv.Work(client.WorkerConfig{Queues: []string{"default"}}, func(_ context.Context, e *client.Execution) ([]byte, error) {
		at = append(at, srv.Now().Sub(clienttest.Epoch).Truncate(time.Second))
		if e.Attempt < 4 {
			return nil, client.RetryAfter(errors.New("the other side is closed"), 5*time.Hour)
		}
		return []byte("done"), nil
	})
	srv.Advance(24 * time.Hour)
	if fmt.Sprint(at) != "[0s 5h0m0s 10h0m0s 15h0m0s]" {
		t.Errorf("attempts were made after %v", at)
	}
}

// The test that docs/guides/testing.md shows is TestHourlyJob, line by line.
func TestDocsShowTheExample(t *testing.T) {
	page, err := os.ReadFile("../../docs/guides/testing.md")
	if err != nil {
		t.Fatal(err)
	}
	source, err := os.ReadFile("example_test.go")
	if err != nil {
		t.Fatal(err)
	}
	_, shown, found := strings.Cut(string(page), "```go\n")
	shown, _, closed := strings.Cut(shown, "```")
	if !found || !closed || !strings.Contains(shown, "func TestHourlyJob") || !strings.Contains(string(source), shown) {
		t.Errorf("docs/guides/testing.md shows another test than TestHourlyJob in example_test.go:\n%s", shown)
	}
}
