package sim

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// playSplits plays a script on a cluster whose only shard has a backlog, and then runs all final checks.
func playSplits(t *testing.T, nodes int, test func(s *script)) {
	playOn(t, nodes, Config{Seed: 1, Quiet: true, Splits: true, SmallLimits: true}, func(s *script) {
		s.crew.createMany("backlog", 1, 20, []string{""}, ignore)
		s.pass(second)
		test(s)
		s.crew.poll("last")
		if s.settle(); s.err != nil {
			t.Fatal(s.err)
		}
	})
}

// splitUntil requests a split until it is accepted, and waits for one of its phases.
func (s *script) splitUntil(parent uint32, phase backend.SplitPhase) {
	s.t.Helper()
	n, previous := s.nodes[0], s.plane.split.Heir
	n.spawn(func() {
		for ; s.plane.split.Heir == previous; n.sleep(100 * millisecond) {
			n.startSplit(parent)
		}
	})
	s.until("the split is accepted", func() bool { return s.plane.split.Heir != previous })
	s.awaitPhase(phase)
}

func (s *script) awaitPhase(phase backend.SplitPhase) {
	s.t.Helper()
	s.until("the split is "+string(phase), func() bool { return s.plane.split.Phase == phase })
}

func (s *script) awaitSeal(parent uint32) {
	s.t.Helper()
	s.until("the parent is sealed", func() bool { return s.layout.IsRetired(parent) })
}

// bystander returns a node that is neither the leader of a shard nor the controller.
func (s *script) bystander(id uint32) *node {
	return s.nodes[slices.IndexFunc(s.nodes, func(n *node) bool { return !n.leads(id) && n.store != s.plane.officer })]
}

func TestASplitPausesWorkBrieflyAndFailsNoRequest(t *testing.T) {
	playSplits(t, 5, func(s *script) {
		s.splitUntil(1, backend.SplitVerifying)
		retried, slowest := s.report.Count(Retried), int64(0)
		for i := 0; s.plane.split.IsRunning(); i++ {
			began := s.now
			s.create(fmt.Sprint("job-", i), s.due(), asItIs)
			slowest = max(slowest, s.now-began)
		}
		if retries := s.report.Count(Retried) - retried; retries > 0 || slowest > 300*millisecond {
			t.Errorf("%d requests were retried, and the slowest took %d ms", retries, slowest/millisecond)
		}
	})
}

func TestASplitFinishesAfterAllNodesCrashInAnyPhase(t *testing.T) {
	for _, phase := range []backend.SplitPhase{backend.SplitCopying, backend.SplitVerifying, backend.SplitSealing, backend.SplitRetiring, backend.SplitDone} {
		t.Run(string(phase), func(t *testing.T) {
			playSplits(t, 3, func(s *script) {
				s.crew.start()
				s.splitUntil(1, phase)
				s.outage(second)
				s.awaitPhase(backend.SplitDone)
			})
		})
	}
}

func TestAClaimFindsItsLeaseAfterTwoSplits(t *testing.T) {
	playSplits(t, 4, func(s *script) {
		j := s.create("j", s.due(), longLease)
		e := s.lease("w")
		for range 2 {
			s.splitUntil(s.home(j), backend.SplitDone)
		}
		if again := s.retry(claim{id: e.ClaimId, worker: "w", queues: []string{"q0"}, max: 1}); len(again) != 1 || leaseOf(again[0]) != leaseOf(e) {
			t.Errorf("the claim got {%v}, and its retry %v", e, again)
		}
		s.succeeded(e)
	})
}

// The model checks that the limit is never exceeded.
func TestAConcurrencyLimitStaysInUseWhenItsCoordinatorSplits(t *testing.T) {
	const limit = 5
	playSplits(t, 3, func(s *script) {
		s.crew.putLimits(ofQueue, &storagev1.Limits{Concurrency: limit}, false, nil)
		s.until("the shard has the limit", func() bool { return s.crew.pausing == 0 })
		s.crew.createMany("j", 1, 90, []string{""}, ignore)
		s.crew.poll("w")
		for range 2 {
			s.splitUntil(s.shardOf(storagev1.LimitOf_LIMIT_OF_QUEUE.String(), limitedQueue), backend.SplitDone)
			s.pass(second) // The parent's leases end.
			s.until("the limit is reached", func() bool { return s.model.limits.running == limit })
		}
	})
}

func TestACorruptCopyFailsTheSplitAndTheNextOneSucceeds(t *testing.T) {
	playSplits(t, 3, func(s *script) {
		s.splitUntil(1, backend.SplitVerifying)
		s.bystander(1).splits.corrupt(s.plane.split.Split)
		if s.awaitPhase(backend.SplitFailed); s.report.Count(CopyRejected) == 0 {
			t.Errorf("the split failed for another reason: %s", s.plane.split.Message)
		}
		s.create("j", s.due(), longLease)
		s.succeeded(s.lease("w"))
		s.splitUntil(1, backend.SplitDone)
	})
}

func TestChildrenServeWithoutTheControlPlane(t *testing.T) {
	playSplits(t, 5, func(s *script) {
		s.splitUntil(1, backend.SplitSealing)
		s.awaitSeal(1)
		s.plane.away = true
		s.plane.mem.SetUnavailable(true)
		s.outage(second)
		for i := range 10 {
			s.create(fmt.Sprint("job-", i), s.due(), longLease)
			s.succeeded(s.lease("w"))
		}
		if s.plane.published.IsRetired(1) {
			t.Error("the split was published during the outage")
		}
	})
}

func TestAFollowerDerivesTheChildrenFromASealedSnapshot(t *testing.T) {
	playSplits(t, 3, func(s *script) {
		s.splitUntil(1, backend.SplitSealing)
		s.isolate(s.bystander(1))
		s.plane.away = true // This delays the seal until the log has been truncated.
		for i := range 10 {
			s.create(fmt.Sprint("job-", i), s.due(), func(job *storagev1.CreateJob) { job.Template.Payload = make([]byte, 32<<10) })
		}
		s.pass(2 * second)
		s.planeBack()
		s.awaitSeal(1)
		clear(s.net.cut)
		if s.awaitPhase(backend.SplitDone); s.report.Count(ChildrenDerived) != 1 {
			t.Errorf("%d replicas derived their children, want 1", s.report.Count(ChildrenDerived))
		}
	})
}

func TestAReplicaThatMissedASplitCanRestoreTheQuorum(t *testing.T) {
	playSplits(t, 3, func(s *script) {
		s.splitUntil(1, backend.SplitSealing)
		late := s.bystander(1)
		late.crash(600 * second)
		s.awaitPhase(backend.SplitDone)
		s.pass(second)
		s.leader(s.plane.split.Heir).crash(600 * second)
		s.pass(3 * second)
		late.start()
		if s.until("every shard is led", s.led); s.report.Count(SealMissed) != 1 {
			t.Error("the replica did not miss the seal")
		}
	})
}

func TestASecondWriterOfASlotIsNoticed(t *testing.T) {
	halves := shard.Split{Parent: 1, Heir: 2, Other: 3, Pivot: keys.Slots / 2, Version: 2}
	for id := uint32(1); id <= 3; id++ {
		c := newCluster(Config{Seed: 1, Splits: true})
		c.layout, _ = c.layout.Apply(halves)
		in := entry{c: c, shard: id}
		if in.requireWritable(&storagev1.Command{CreateJobs: &storagev1.CreateJobs{}}); id != halves.Parent {
			in.requireOwner(&storagev1.Event{Tenant: "t", JobId: "j"})
		}
		if isOwner := id == c.shardOf("t", "j"); isOwner == strings.Contains(fmt.Sprint(c.err), "M1: ") {
			t.Errorf("shard %d owns the job: %t; the check reports: %v", id, isOwner, c.err)
		}
	}
}
