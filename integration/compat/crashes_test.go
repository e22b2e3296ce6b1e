package main

import (
	"fmt"
	"syscall"
	"testing"
)

func TestANodeThatWasKilledInASplitStartsWithAllItsJobs(t *testing.T) {
	withCurrentBinary(t, 5, func(t *testing.T, f *fixture) {
		dir := unpackFixture(t, f, splitArchive)
		if isInterrupted, err := hasInterruptedRemoval(dir); !isInterrupted {
			t.Fatalf("the directory does not have the remains of the split's parent (error: %v)", err)
		}
		f.Token = ""
		must(t, f.serve(t.Context(), dir, fixtureEnd, syscall.SIGTERM, func(s *server) {
			delivered := object{}
			for _, lease := range claimExactly(s, crashQueue, splitJobs) {
				deliver(s, delivered, lease)
			}
			s.await("the split is done", func() bool {
				return field(s.call("SplitService.GetSplit", `{}`), "split", "phase") == "SPLIT_PHASE_DONE"
			})
		}))
	})
}

// This runs on the real clock, so the history of the fixture may have expired. Unfinished jobs never do.
func TestThreeNodesThatWereKilledUnderLoadFinishEveryJobOnce(t *testing.T) {
	withCurrentBinary(t, 5, func(t *testing.T, f *fixture) {
		servers, err := f.startCluster(t.Context(), unpackFixture(t, f, clusterArchive), raiseLevel)
		must(t, err)
		defer func() { must(t, stopAll(servers)) }()
		s := servers[0]
		verify(s)
		ran := map[string]bool{}
		s.await("no job is unfinished", func() bool {
			const request = `{"worker": "w2", "queues": [%q], "maxExecutions": 100, "lease": "600s", "wait": "0.2s"}`
			for _, lease := range objects(s.call("WorkerService.Claim", request, crashQueue)["leases"]) {
				id := fmt.Sprint(lease["jobId"])
				if ran[id] || f.InFlight.Reported[id] {
					s.fail("%s was delivered after it had succeeded", id)
				}
				s.await(id+" is completed", func() bool { return complete(s, lease, `"succeeded": {}`) == succeeded })
				ran[id] = true
			}
			for _, id := range f.InFlight.Accepted {
				if _, wasReported := f.InFlight.Reported[id]; !wasReported && !ran[id] {
					return false
				}
			}
			backlog := s.call("ClusterService.GetCluster", `{}`)["backlog"]
			return field(backlog, "ready") == nil && field(backlog, "leased") == nil && field(backlog, "retrying") == nil
		})
		if len(ran) == 0 || len(f.InFlight.Reported) == 0 {
			s.fail("%d jobs had been reported and %d were unfinished, so no work was in flight", len(f.InFlight.Reported), len(ran))
		}
		verify(s)
	})
}
