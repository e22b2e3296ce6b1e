package sim

import (
	"fmt"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	"github.com/carillon-scheduler/carillon/node/route"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// wideSteps is how many times more steps a wide run has, so that it lasts about as long as another.
const wideSteps = 3

func TestNineNodesUnderFaults(t *testing.T) {
	testtier.Slow(t)
	for seed := uint64(1); seed <= testtier.Size[uint64](2, 4); seed++ {
		cfg := configOf(seed)
		cfg.isWide, cfg.Steps = true, wideSteps*cfg.Steps
		if r, err := Run(cfg); err != nil || r.Count(Completed) == 0 {
			t.Errorf("seed %d: %d completions: %v", seed, r.Count(Completed), err)
		}
	}
}

// playWide plays a script on nine nodes, each of which leads one shard.
func playWide(t *testing.T, test func(s *script)) {
	playOn(t, wideNodes, Config{Seed: 1, Quiet: true, isWide: true}, func(s *script) {
		for i, shard := range s.shardIDs() {
			s.transfer(shard, s.nodes[i].store)
			s.until("the leadership has moved", func() bool { return s.leader(shard) == s.nodes[i] })
		}
		s.pass(second)
		test(s)
	})
}

// fillShard creates n due jobs in a shard.
func (s *script) fillShard(shard uint32, n int) {
	var items []*storagev1.CreateJob
	for len(items) < n {
		if item := s.definition(fmt.Sprint("job-", s.asks), s.due()); s.shardOf(item.Tenant, item.JobId) == shard {
			longLease(item)
			items = append(items, item)
		}
	}
	s.ask(shard, &storagev1.Command{CreateJobs: &storagev1.CreateJobs{Items: items}})
}

// beginClaim sends worker w's claim for one execution to a node. The returned function waits for the shard that serves it.
func (s *script) beginClaim(n *node) (await func() uint32) {
	s.asks++
	k, shard := claim{id: fmt.Sprint("claim-", s.asks), worker: "w", queues: []string{"q0"}, max: 1}, uint32(0)
	s.crew.claimAt(claimAttempt{n, time.Second, make(chan struct{})}, k, true, func(leases []*storagev1.Execution) {
		for _, e := range leases {
			shard = s.shardOf(e.Tenant, e.JobId)
		}
	})
	return func() uint32 {
		s.until("the claim has a lease", func() bool { return shard != 0 })
		return shard
	}
}

// forBothKindsOfWorker runs a script with a worker that connects to its home, and with one that stays at the first node.
func forBothKindsOfWorker(t *testing.T, test func(s *script, entry func() *node)) {
	for _, follows := range []bool{true, false} {
		t.Run(fmt.Sprint("follows=", follows), func(t *testing.T) {
			playWide(t, func(s *script) {
				test(s, func() *node {
					if home := s.byStore(s.crew.homes["w"]); follows && home != nil {
						return home
					}
					return s.nodes[0]
				})
			})
		})
	}
}

func TestOneWorkerServesEveryBacklogWithinOneStayPerShard(t *testing.T) {
	for pause, claimsPerStay := range map[time.Duration]int{0: route.MaxHomeClaims, route.MaxHomeStay: 1} {
		forBothKindsOfWorker(t, func(s *script, entry func() *node) {
			const circuits = 2
			for _, shard := range s.shardIDs() {
				s.fillShard(shard, 2*circuits*claimsPerStay)
			}
			s.pass(second)
			servedAt, moves := map[uint32]int{}, 0
			for i := 1; i <= circuits*wideNodes*claimsPerStay; i++ {
				shard := s.beginClaim(entry())()
				if servedAt[shard] != i-1 {
					moves++
				}
				servedAt[shard] = i
				for _, other := range s.shardIDs() {
					if i-servedAt[other] > (wideNodes-1)*claimsPerStay {
						s.t.Fatalf("with pauses of %s, shard %d was last served by claim %d of %d", pause, other, servedAt[other], i)
					}
				}
				s.pass(pause.Microseconds())
			}
			if moves > circuits*wideNodes {
				s.t.Errorf("with pauses of %s, the worker changed its leader %d times", pause, moves)
			}
		})
	}
}

func TestASingleJobFindsTheOnlyWorkerAtOnce(t *testing.T) {
	forBothKindsOfWorker(t, func(s *script, entry func() *node) {
		for _, shard := range s.shardIDs() {
			await := s.beginClaim(entry())
			s.pass(50 * millisecond)
			s.fillShard(shard, 1)
			if created := s.now; await() != shard || s.now-created > 100*millisecond {
				s.t.Errorf("the job of shard %d started after %d ms", shard, (s.now-created)/millisecond)
			}
		}
	})
}

func TestARetriedClaimFindsItsLeasesAfterTheHomeHasMoved(t *testing.T) {
	playWide(t, func(s *script) {
		for _, shard := range s.shardIDs() {
			s.fillShard(shard, 3)
		}
		k := claim{id: "retried", worker: "w", queues: []string{"q0"}, max: 1}
		first := s.retry(k)
		for range wideNodes {
			s.pass(route.MaxHomeStay.Microseconds())
			s.beginClaim(s.anyNode())()
			if again := s.retry(k); len(again) != 1 || leaseOf(again[0]) != leaseOf(first[0]) {
				t.Fatalf("the retry got %v instead of %v", again, first)
			}
		}
	})
}

func TestAWorkerThatOnlyPrefetchesIsKeptByALeaderWithALastAttempt(t *testing.T) {
	forBothKindsOfWorker(t, func(s *script, entry func() *node) {
		shards := s.shardIDs()
		s.fillShard(shards[0], 200)
		item := s.definition("last", s.due())
		for i := 0; s.shardOf(item.Tenant, item.JobId) != shards[1]; i++ {
			item = s.definition(fmt.Sprint("last-", i), s.due())
		}
		longLease(item)
		item.Template.AtMostOnce = true
		s.ask(shards[1], &storagev1.Command{CreateJobs: &storagev1.CreateJobs{Items: []*storagev1.CreateJob{item}}})
		s.pass(2 * second)

		// Like a real worker, it has a free slot only after a claim that has brought nothing.
		prefetch := 0
		for i := range 4 * route.MaxHomeClaims {
			var got []*storagev1.Execution
			hasResponse := false
			k := claim{id: fmt.Sprint("prefetch-", i), worker: "w", queues: []string{"q0"}, max: 1, prefetch: prefetch}
			s.crew.claimAt(claimAttempt{entry(), 0, make(chan struct{})}, k, true, func(leases []*storagev1.Execution) {
				got, hasResponse = leases, true
			})
			s.until("the claim has a response", func() bool { return hasResponse })
			if prefetch = len(got); prefetch > 0 && got[0].JobId == item.JobId {
				return
			}
			s.pass(50 * millisecond)
		}
		s.t.Error("the job that cannot be prefetched was never claimed")
	})
}
