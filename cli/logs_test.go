package cli

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestExecutionsLogs(t *testing.T) {
	s := startReal(t)
	s.must("jobs", "create", "--id", "report")
	ids := make(chan string, 2)
	config := client.WorkerConfig{Queues: []string{"default"}, CaptureLogs: true, Logger: slog.New(slog.DiscardHandler)}
	s.Work(config, func(ctx context.Context, e *client.Execution) ([]byte, error) {
		if ids <- e.ID; e.Attempt == 1 {
			fmt.Fprint(client.LogWriter(ctx, carillonv1.LogStream_LOG_STREAM_STDERR), "\x1b[31mred\x1b[0m\ttab\x1b]0;title\a\u202e\u009b\n")
			return nil, errors.New("failed")
		}
		client.Logger(ctx).Info("begun")
		client.Logger(ctx).Warn("done", "rows", 3)
		return nil, nil
	})
	s.Advance(time.Minute)
	id := <-ids

	const all = "red\ttab\\u202e\\u009b\n[attempt 2]\nINFO begun\nWARN done rows=3\n"
	for flags, want := range map[string]string{
		"": all, "--follow": all, "--attempt 2": "INFO begun\nWARN done rows=3\n", "--tail 1": "[attempt 2]\n[1 line omitted]\nWARN done rows=3\n",
	} {
		if got := s.must(append([]string{"executions", "logs", id}, strings.Fields(flags)...)...); got != want {
			t.Errorf("%q: got %q, want %q", flags, got, want)
		}
	}
	for flags, want := range map[string]string{
		"--timestamps --attempt 1":     `^\d{4}-\d\d-\d\dT[\d:.]{12}Z red`,
		"-o json":                      `(?s)^\{\n  "lines": \[.*"\\u001b\[31mred.*"finished": true`,
		"-o json --follow --attempt 2": `^\{"number":"1",.*"begun".*\}\n\{"number":"2",.*\}\n$`,
	} {
		if got := s.must(append([]string{"executions", "logs", id}, strings.Fields(flags)...)...); !regexp.MustCompile(want).MatchString(got) {
			t.Errorf("%q: got %q", flags, got)
		}
	}
	if out, errs, code := s.run("", "executions", "logs", id, "--attempt", "3"); out != "" || code != exit.OK || !strings.Contains(errs, "for attempt 3") {
		t.Errorf("an attempt that did not happen: exit %d, %q, %q", code, out, errs)
	}
	if _, errs, code := s.run("", "executions", "logs", "default~none~1~s~1", "--follow"); code != exit.NotFound {
		t.Errorf("an unknown execution: exit %d, %q", code, errs)
	}
	if got := s.must("executions", "get", id); !strings.Contains(got, "carillon executions logs "+id) {
		t.Errorf("'executions get' does not mention the logs:\n%s", got)
	}
}
