package cli

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"connectrpc.com/connect/v2"

	"github.com/carillon-scheduler/carillon/node/faulty"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// manyJobs is a file of n jobs of a queue.
func manyJobs(n int, queue string) string {
	var b strings.Builder
	for i := range n {
		fmt.Fprintf(&b, "---\nid: job-%03d\nqueue: %s\nlabels: {team: data}\nschedule: {every: {interval: 1h}}\n", i, queue)
	}
	return b.String()
}

func applied(t *testing.T, server *faulty.Server, file string, args ...string) string {
	t.Helper()
	return session(t.Context(), server, append([]string{"apply", "-f", "-", "--timeout", "2s"}, args...), strings.NewReader(file))
}

// batched returns the calls in a batch, or nil for any other request.
func batched(call faulty.Call) []*carillonv1.BatchCall {
	batch, _ := call.Request.(*carillonv1.BatchCallsRequest)
	return batch.GetCalls()
}

// isChange says whether a request changes a job.
func isChange(call faulty.Call) bool {
	return slices.ContainsFunc(batched(call), func(c *carillonv1.BatchCall) bool {
		return c.GetPutJob() != nil && !c.GetPutJob().ValidateOnly
	})
}

// What somebody changes, creates or deletes between the read and the change is left as it is; the other jobs are changed, and
// nothing is pruned.
func TestApplyOverwritesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := faulty.Start(t)
		applied(t, server, manyJobs(3, "a")+"---\nid: stale\nlabels: {team: data}\nschedule: {every: {interval: 1h}}\n")
		race := sync.OnceFunc(func() {
			for _, args := range [][]string{
				{"jobs", "update", "job-001", "--priority", "9"}, {"jobs", "delete", "job-002"},
				{"jobs", "create", "--id", "job-003", "--every", "1m"},
			} {
				if got := session(t.Context(), server, args, nil); strings.Contains(got, "exit") {
					t.Errorf("%v says %s", args, got)
				}
			}
		})
		server.Before(func(_ context.Context, call faulty.Call) error {
			if isChange(call) {
				race()
			}
			return nil
		})
		got := applied(t, server, manyJobs(4, "b"), "--prune", "-l", "team=data")
		const want = `updated job-000: queue
0 created, 1 updated, 0 unchanged, 0 deleted, 3 failed, 1 not tried
! -:7: job-001: was changed by another client during the apply, from version 1 to 2; nothing was overwritten
! -:12: job-002: was deleted by another client during the apply; run apply again to create it
! -:17: job-003: was created by another client during the apply; nothing was overwritten
! carillon: 3 of the jobs could not be changed; the other jobs were applied, but nothing was deleted
exit 4
`
		if got != want {
			t.Errorf("the apply says\n%s\nwant\n%s", got, want)
		}
		server.Before(nil)
		got = applied(t, server, manyJobs(4, "b"), "--prune", "-l", "team=data", "--yes")
		if !strings.HasSuffix(got, "1 created, 2 updated, 1 unchanged, 1 deleted\n") {
			t.Errorf("run again it says\n%s", got)
		}
	})
}

// An apply that was cut off, and whose last answers were lost, goes on when it is run again, and then has nothing to do.
func TestApplyThatWasInterruptedGoesOn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := faulty.Start(t)
		var changes atomic.Int32
		server.After(func(_ context.Context, call faulty.Call) error {
			if !isChange(call) {
				return nil
			}
			if changes.Add(int32(len(batched(call)))) > 100 {
				return faulty.Fail(connect.CodeUnavailable, "gone")
			}
			return nil
		})
		// After it has lost those responses, the server stays down for the retries.
		server.Before(func(context.Context, faulty.Call) error {
			if changes.Load() > 100 {
				return faulty.Fail(connect.CodeUnavailable, "gone")
			}
			return nil
		})
		got := applied(t, server, manyJobs(200, "a"))
		if !strings.Contains(got, "apply stopped; run it again to continue: create job") || !strings.HasSuffix(got, "exit 5\n") {
			t.Errorf("cut off it says\n%s", got)
		}
		server.Before(nil)
		server.After(nil)
		got = applied(t, server, manyJobs(200, "a"))
		if !strings.Contains(got, " unchanged, 0 deleted\n") || strings.Contains(got, "exit") {
			t.Errorf("run again it says\n%s", got)
		}
		if got = applied(t, server, manyJobs(200, "a")); got != "0 created, 0 updated, 200 unchanged, 0 deleted\n" {
			t.Errorf("once more it says\n%s", got)
		}
		if n := jobsOf(t, server); n != 200 {
			t.Errorf("200 jobs in a file are %d", n)
		}
	})
}

// A server that is down while the jobs are compared leaves everything as it is.
func TestApplyDoesNothingBeforeAllIsCompared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := faulty.Start(t)
		server.Before(func(_ context.Context, call faulty.Call) error {
			if slices.ContainsFunc(batched(call), func(c *carillonv1.BatchCall) bool { return c.GetPutJob().GetId() == "job-009" }) {
				return faulty.Fail(connect.CodeUnavailable, "gone")
			}
			return nil
		})
		if got := applied(t, server, manyJobs(10, "a")); !strings.HasSuffix(got, "exit 5\n") {
			t.Errorf("it says\n%s", got)
		}
		if n := jobsOf(t, server); n != 0 {
			t.Errorf("there are %d jobs", n)
		}
	})
}
