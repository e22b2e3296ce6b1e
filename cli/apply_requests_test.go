package cli

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/carillon-scheduler/carillon/node/faulty"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// requestCounter runs commands, and checks how many requests each makes.
type requestCounter struct {
	t        *testing.T
	server   *faulty.Server
	requests atomic.Int32
}

func countRequests(t *testing.T) *requestCounter {
	c := &requestCounter{t: t, server: faulty.Start(t)}
	c.server.Before(func(context.Context, faulty.Call) error {
		c.requests.Add(1)
		return nil
	})
	return c
}

// expect runs a command, whose output must contain want, and returns that output.
func (c *requestCounter) expect(line, input, want string) string {
	c.t.Helper()
	c.requests.Store(0)
	got := session(c.t.Context(), c.server, words(line), strings.NewReader(input))
	if n := c.requests.Load(); n > 10 || !strings.Contains(got, want) {
		c.t.Errorf("%s makes %d requests, and ends with\n%s", line, n, got[max(0, len(got)-400):])
	}
	return got
}

// jobsWith is a file of n jobs that have the given lines.
func jobsWith(n int, lines string) string {
	var b strings.Builder
	for i := range n {
		fmt.Fprintf(&b, "---\nid: job-%03d\nlabels: {team: data}\n%s\n", i, lines)
	}
	return b.String()
}

func TestApplyAndExportMakeNoRequestForEachJob(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // the virtual clock keeps the server from ending a batch early
		c, hourly, daily := countRequests(t), jobsWith(100, "schedule: {every: 1h}"), jobsWith(100, "schedule: {every: 24h}")
		c.expect("apply -f - --dry-run", hourly, "100 to create")
		c.expect("apply -f -", hourly, "100 created")
		c.expect("apply -f - --dry-run", daily, "100 to update")
		c.expect("apply -f -", daily, "100 updated")
		exported := c.expect("jobs export", "", "job-099")
		c.expect("jobs import -", exported, "existing")
		c.expect("apply -f - --prune -l team=data --allow-empty", "", "100 deleted")

		many := jobsWith(2000, "schedule: {every: 1h}")
		c.expect("apply -f -", many, "2000 created")
		c.expect("apply -f -", many, "2000 unchanged")
		c.expect("jobs export", "", "job-1999")
	})
}

func TestApplyMakesNoRequestForEachPausedOrSequencedJob(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := countRequests(t)
		until := time.Now().Add(-time.Hour).UTC().Format(time.RFC3339)
		c.expect("apply -f -", jobsWith(50, "schedule: {every: 1h}\nstartPaused: true\npause: {until: "+until+"}"), "50 created")
		if got := c.expect("jobs export", "", "job-049"); strings.Contains(got, "startPaused") {
			t.Error("a pause that has ended still applies")
		}
		sequence := jobsWith(50, "sequenceKey: k\nschedule: {at: "+time.Now().Add(time.Hour).UTC().Format(time.RFC3339)+"}")
		c.expect("apply -f -", sequence, "50 created")
		c.expect("apply -f -", sequence, "50 unchanged")
	})
}

func TestApplyKeepsTheOrderOfASequenceAfterATemporaryFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := faulty.Start(t)
		server.Before(func(_ context.Context, call faulty.Call) error {
			if call.Method != "BatchCreateJobs" || call.N > 1 {
				return nil
			}
			res := &carillonv1.BatchCreateJobsResponse{}
			follower := &carillonv1.ItemError{Code: "failed_precondition", Field: "sequence_key"}
			for _, failed := range []*carillonv1.ItemError{{Code: "unavailable"}, follower, follower} {
				res.Results = append(res.Results, &carillonv1.BatchCreateJobsResult{Result: &carillonv1.BatchCreateJobsResult_Error{Error: failed}})
			}
			return faulty.Reply(res)
		})
		got := applied(t, server, jobsWith(3, "sequenceKey: k\nschedule: {at: 2050-01-01T00:00:00Z}"))
		exported := session(t.Context(), server, words("jobs export"), nil) // it sorts a sequence by creation
		first, second, third := strings.Index(exported, "job-000"), strings.Index(exported, "job-001"), strings.Index(exported, "job-002")
		if !strings.Contains(got, "3 created") || first > second || second > third {
			t.Errorf("apply says\n%s\nand the export has\n%s", got, exported)
		}
	})
}

func TestApplyCompletesThePausesOfAnInterruptedApply(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server, interrupted := faulty.Start(t), true
		server.Before(func(_ context.Context, call faulty.Call) error {
			if calls := batched(call); interrupted && len(calls) > 0 && calls[0].GetPauseJob() != nil {
				return connect.NewError(connect.CodeUnavailable, "lost")
			}
			return nil
		})
		file := jobsWith(2, "schedule: {every: 1h}\nstartPaused: true\npause: {reason: migration, until: 2050-01-01T00:00:00Z}")
		if got := applied(t, server, file); !strings.Contains(got, "apply stopped") {
			t.Fatalf("the first apply says\n%s", got)
		}
		interrupted = false
		got := applied(t, server, strings.Replace(file, "every: 1h", "every: 2h", 1))
		exported := session(t.Context(), server, words("jobs export"), nil)
		if !strings.Contains(got, "1 updated, 1 unchanged") || strings.Count(exported, "2050-01-01") != 2 {
			t.Errorf("the second apply says\n%s\nand the export has\n%s", got, exported)
		}

		applied(t, server, jobsWith(3, "schedule: {every: 1h}\nstartPaused: true"))
		session(t.Context(), server, words("jobs pause job-002 --reason incident"), nil)
		applied(t, server, jobsWith(3, "schedule: {every: 1h}\nstartPaused: true\npause: {reason: migration}"))
		if got := session(t.Context(), server, words("jobs export"), nil); !strings.Contains(got, "incident") {
			t.Errorf("apply has replaced an operator's pause:\n%s", got)
		}
	})
}
