package integration

import (
	"context"
	"fmt"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// The callers go away just before the signal, so nothing but the scans themselves can hold the store open.
func TestAStopDuringLongScansExitsCleanly(t *testing.T) {
	parallel(t)
	s := startServer(t, "")
	s.createLater("job", 20_000)
	for round := range 2 {
		if round > 0 {
			s.start()
		}
		ctx, leave := context.WithCancel(t.Context())
		var scanning, callers sync.WaitGroup
		client := newHTTPClient()
		s.http = client
		for range testtier.Size(4, 16) {
			scanning.Add(1)
			callers.Go(func() {
				started := sync.OnceFunc(scanning.Done)
				for ctx.Err() == nil {
					_, _ = s.jobs().ListJobs(ctx, &carillonv1.ListJobsRequest{Label: []string{"no=such"}})
					started()
				}
			})
		}
		scanning.Wait()
		leave()
		callers.Wait()
		client.CloseIdleConnections()
		if code := s.stop(); code != 0 || strings.Contains(s.log.String(), "panic") {
			t.Fatalf("exit code %d\n%s", code, s.log)
		}
	}
}

// The callers do not retry, so they would notice the moment in which a shard is between two leaders.
func TestDrillAGracefulStopFailsNoCallThroughAnotherNode(t *testing.T) {
	if os.Getenv("CARILLON_DRILL") == "" {
		t.Skip("on an overloaded machine a handover can outlast the second that calls wait for it; make drills runs this")
	}
	// It does not run in parallel, because the other drills overload the machine.
	f := startFleet(t, 3, "--shards", "4")
	entry, leaving := f.nodes[0], f.nodes[1]
	for range 5 {
		entry.cli("cluster", "transfer", "--shard=1", "--shard=2", "--shard=3", "--shard=4", "--to", "n2")
		ctx, stop := context.WithCancel(t.Context())
		var callers sync.WaitGroup
		var calls atomic.Int64
		for range 8 {
			callers.Go(func() {
				for ctx.Err() == nil {
					id := fmt.Sprint("job-", time.Now().UnixNano(), "-", calls.Add(1))
					_, err := try(entry.jobs().CreateJob, &carillonv1.CreateJobRequest{Job: &carillonv1.JobSpec{Id: id, Schedule: in(time.Hour)}})
					if err == nil {
						_, err = try(entry.jobs().GetJob, &carillonv1.GetJobRequest{Id: id})
					}
					if err != nil {
						t.Error(err)
						stop()
					}
				}
			})
		}
		await(t, "calls are in progress", func() bool { return calls.Load() > 50 || t.Failed() })
		leaving.stopCleanly()
		stop()
		callers.Wait()
		leaving.start()
	}
}
