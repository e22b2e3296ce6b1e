package sim

import (
	"fmt"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// Cases from the field, each under several seeds.

// W1: a worker dies between claim and completion.
func TestCaseW1DeadWorker(t *testing.T) {
	play(t, 10, func(s *script) {
		s.create("j", s.due(), asItIs)
		first := s.lease("a")
		since := s.now
		second := s.lease("b")
		if keys.ExecutionID(second) != keys.ExecutionID(first) || second.Fencing <= first.Fencing {
			s.t.Errorf("after %v came %v", first, second)
		}
		if passed := (s.now - since) / millisecond; passed > leaseMS+1000 {
			s.t.Errorf("leased again only after %d ms", passed)
		}
		if s.report.Counts[LeaseLost] != 1 {
			s.t.Errorf("%d leases were lost", s.report.Counts[LeaseLost])
		}
		s.succeeded(second)
	})
}

// W2: a worker freezes beyond its lease, another one claims, the first thaws.
func TestCaseW2FrozenWorker(t *testing.T) {
	play(t, 10, func(s *script) {
		s.create("j", s.due(), asItIs)
		first := s.lease("a")
		second := s.lease("b")
		if r := s.complete(first).Refusal; r == nil || r.Code != result.FailedPrecondition {
			s.t.Errorf("the first one's completion: %+v", r)
		}
		if s.beat(first).Refusal == nil {
			s.t.Error("the first one is not told to stop")
		}
		s.succeeded(second)
	})
}

// W3: a worker is stopped in the middle of the only attempt that there is, and gives its lease back.
func TestCaseW3StoppedWorker(t *testing.T) {
	play(t, 10, func(s *script) {
		s.create("j", s.due(), func(item *storagev1.CreateJob) {
			longLease(item)
			item.Template.Retry.MaxAttempts = 1
		})
		first := s.lease("a")
		if r := s.end(first, storagev1.Outcome_OUTCOME_RELEASED).Refusal; r != nil {
			s.t.Fatalf("it is not taken back: %+v", r)
		}
		since := s.now
		second := s.lease("b")
		if passed := (s.now - since) / millisecond; passed > 1000 {
			s.t.Errorf("leased again only after %d ms", passed)
		}
		if second.Attempt != 1 || second.Fencing <= first.Fencing || s.report.Counts[LeaseLost] != 0 {
			s.t.Errorf("what was given back counts: %v", second)
		}
		s.succeeded(second)
	})
}

// W4: a running execution is cancelled.
func TestCaseW4Cancelled(t *testing.T) {
	play(t, 10, func(s *script) {
		j := s.create("j", s.due(), longLease)
		e := s.lease("a")
		if r := s.ask(j.shard, &storagev1.Command{CancelExecution: &storagev1.CancelExecution{
			ExecutionId: keys.ExecutionID(e), Hint: keys.Leased(e.Fencing),
		}}); r.Refusal != nil {
			s.t.Fatalf("cancel: %+v", r.Refusal)
		}
		if !s.beat(e).CancelRequested {
			s.t.Error("the next heartbeat does not tell")
		}
		for range 2 {
			if item := s.complete(e); item.Refusal == nil || item.State != storagev1.ExecutionState_EXECUTION_STATE_CANCELLED {
				s.t.Errorf("a late success: %+v, %v", item.Refusal, item.State)
			}
		}
		if left := s.model.unfinished(); left != "" {
			s.t.Error(left)
		}
	})
}

// W5: the answer to a create is lost; it is asked for again, at any node, and after a failover.
func TestCaseW5CreateMadeAgain(t *testing.T) {
	play(t, 10, func(s *script) {
		item := s.definition("j", s.due())
		longLease(item)
		shardID := s.shardOf(item.Tenant, item.JobId)
		leader := s.leader(shardID)
		leader.core.Propose(shard.Command{Shard: shardID, Done: func(result.Result, error) {}, Command: &storagev1.Command{
			CreateJobs: &storagev1.CreateJobs{Items: []*storagev1.CreateJob{item.CloneVT()}},
		}})
		leader.poke()
		s.until("it is made", func() bool { return s.model.shards[shardID].jobs["j"] != nil })
		again := func(when string) {
			s.t.Helper()
			if r := s.made(item); r.Refusal != nil || !r.Duplicate || r.Incarnation != s.model.shards[shardID].jobs["j"].incarnation {
				s.t.Errorf("%s: %+v", when, r)
			}
			other := item.CloneVT()
			other.Hash = []byte("another body")
			if r := s.made(other).Refusal; r == nil || r.Code != result.AlreadyExists {
				s.t.Errorf("%s, with another body: %+v", when, r)
			}
		}
		again("at any node")
		s.crashLeader(shardID)
		again("after a failover")
		s.succeeded(s.lease("a"))
		again("after its end")
		if n := len(s.model.shards[shardID].executions); n != 1 || s.report.Counts[Created] != 1 {
			s.t.Errorf("%d jobs were made, with %d executions", s.report.Counts[Created], n)
		}
	})
}

// W10: 300 polls for one execution each at all nodes, 100 ready.
func TestCaseW10NoMoreThanThereIs(t *testing.T) {
	play(t, 6, func(s *script) {
		for i := range 100 {
			s.create(fmt.Sprintf("j%d", i), s.due(), longLease)
		}
		executions := map[string]bool{}
		leases := 0
		for i := range 300 {
			s.worker(fmt.Sprintf("w%d", i), func(got []*storagev1.Execution) {
				for _, e := range got {
					leases++
					executions[keys.ExecutionID(e)] = true
				}
			})
		}
		s.until("all are leased", func() bool { return len(executions) == 100 })
		s.pass(3 * second)
		if leases != 100 || s.report.Counts[Leased] != 100 {
			s.t.Errorf("%d leases, %d were handed out", s.report.Counts[Leased], leases)
		}
	})
}

// W11: the answer to a claim is lost; it is made again at another node, and after the dispatcher was thrown away, and after a
// failover.
func TestCaseW11ClaimMadeAgain(t *testing.T) {
	play(t, 10, func(s *script) {
		j := s.create("j", s.due(), longLease)
		k := claim{id: "c", worker: "a", queues: []string{"q0"}, max: 5}
		req := backend.PollRequest{ClaimID: k.id, Worker: k.worker, Queues: k.queues, Max: k.max, Wait: 1}
		var first []*storagev1.Execution
		s.until("it is leased", func() bool {
			if s.report.Counts[Leased] == 0 {
				leases, _, err := s.leader(j.shard).dispatcher.real.Begin(req)
				if err != nil {
					s.t.Fatal(err)
				}
				first = leases
				s.leader(j.shard).dispatcher.look()
			}
			return s.report.Counts[Leased] > 0
		})
		if len(first) != 0 {
			s.t.Fatalf("leased at once: %v", first)
		}
		s.pass(100 * millisecond)
		first = s.retry(k)
		again := func(when string) {
			s.t.Helper()
			s.until("the dispatchers are loaded", func() bool { return s.leader(j.shard).dispatcher.real.ShardReady(j.shard) })
			got := s.retry(k)
			at, waiter, err := s.leader(j.shard).dispatcher.real.Begin(req)
			if len(first) != 1 || len(got) != 1 || got[0].Fencing != first[0].Fencing ||
				err != nil || waiter != nil || len(at) != 1 || at[0].Fencing != first[0].Fencing {
				s.t.Errorf("%s: %v, asked for at the others %v, made again %v, %v", when, first, got, at, err)
			}
		}
		again("at another node")
		s.leader(j.shard).rebuild()
		again("after the dispatcher was thrown away")
		s.crashLeader(j.shard)
		again("after a failover")
		if s.report.Counts[Leased] != 1 {
			s.t.Errorf("%d leases", s.report.Counts[Leased])
		}
		s.succeeded(first[0])
	})
}

// W12: the leader dies between a claim and its completion.
func TestCaseW12TokenOfTheLeaderBefore(t *testing.T) {
	play(t, 10, func(s *script) {
		j := s.create("j", s.due(), func(item *storagev1.CreateJob) { item.Template.LeaseMs = 10_000 })
		e := s.lease("a")
		s.crashLeader(j.shard)
		s.succeeded(e)
	})
}

// W13: all nodes are down for ten minutes while the worker goes on.
func TestCaseW13OutageEndsNoLease(t *testing.T) {
	play(t, testtier.Size(2, 6), func(s *script) {
		s.create("j", s.due(), func(item *storagev1.CreateJob) { item.Template.LeaseMs = 10_000 })
		e := s.lease("a")
		s.outage(600 * second)
		s.succeeded(e)
		if s.report.Counts[LeaseLost] != 0 {
			s.t.Error("the outage ended the lease")
		}
	})
}

// All nodes stand still for longer than a lease, and go on as the leaders that they were. One worker lives, another has died.
func TestCaseStandstillEndsNoLease(t *testing.T) {
	const lease, still = 3 * second, 8 * second
	test := func(s *script) {
		withLease := func(item *storagev1.CreateJob) { item.Template.LeaseMs = lease / millisecond }
		s.pass(5 * second) // leaderships are where they stay
		s.create("lives", s.due(), withLease)
		living := s.lease("a")
		s.create("dies", s.due(), withLease)
		dead := s.lease("b")
		elected := s.report.Counts[Elected]
		s.standstill(still)
		resumed := s.now
		var again *storagev1.Execution
		var after int64
		s.worker("c", func(leases []*storagev1.Execution) {
			again, after = leases[0], s.now-resumed
			s.crew.work(s.shardOf(again.Tenant, again.JobId), again)
		})
		// The timers come before the first heartbeat, and the last one after entries have ceased to tell of the standstill.
		for s.now < resumed+still+lease {
			s.pass(lease * 2 / 3)
			if r := s.beat(living).Refusal; r != nil {
				s.t.Fatalf("the heartbeat %d ms after the standstill: %+v", (s.now-resumed)/millisecond, r)
			}
		}
		s.succeeded(living)
		if again == nil || keys.ExecutionID(again) != keys.ExecutionID(dead) || after < lease-millisecond || after > lease+second {
			s.t.Errorf("%d ms after the standstill %v was leased; want the dead worker's, one lease after it", after/millisecond, again)
		}
		if lost, left := s.report.Counts[LeaseLost], s.model.unfinished(); lost != 1 || left != "" {
			s.t.Errorf("%d leases were lost; not at its end: %q", lost, left)
		}
		if s.report.Counts[Elected] != elected {
			s.t.Error("a new leadership has granted the leases anew: the case shows nothing")
		}
	}
	for _, nodes := range []int{1, 3} {
		for seed := range uint64(5) {
			t.Run(fmt.Sprintf("%d nodes, seed %d", nodes, seed), func(t *testing.T) {
				playOn(t, nodes, Config{Seed: seed, Quiet: true, SmallLimits: seed > 0}, test)
			})
		}
	}
}

// R4: an outage of 144 of a job's intervals: sixty times faster than a day and a job of each ten minutes, which are the same
// otherwise. What is caught up with starts at the job's pace, though workers wait for all of it.
func TestCaseR4LongOutage(t *testing.T) {
	testtier.Slow(t)
	for _, test := range []struct {
		catchUp  storagev1.CatchUp
		min, max int
	}{
		{storagev1.CatchUp_CATCH_UP_NONE, 0, 0}, {storagev1.CatchUp_CATCH_UP_LATEST, 1, 1}, {storagev1.CatchUp_CATCH_UP_ALL, 137, 144},
	} {
		t.Run(test.catchUp.String(), func(t *testing.T) {
			play(t, testtier.Size(1, 2), func(s *script) {
				j := s.create("j", &storagev1.Schedule{Every: &storagev1.Every{IntervalMs: 10_000}}, func(item *storagev1.CreateJob) {
					longLease(item)
					item.CatchUp, item.CatchUpWindowMs, item.CatchUpPerMinute = test.catchUp, 1_440_000, 600
				})
				began := s.trueMS()
				s.outage(1440 * second)
				ended := s.trueMS()
				// The last minute's are late, and not missed.
				missed := func(nominalMS int64) bool { return nominalMS > began && nominalMS < ended-60_000 }
				var startsMS []int64
				for i := range test.max + 20 { // enough for the late and the new occurrences too
					s.worker(fmt.Sprintf("w%d", i), func(leases []*storagev1.Execution) {
						if missed(leases[0].NominalMs) {
							startsMS = append(startsMS, s.trueMS())
						}
					})
				}
				s.pass(60 * second)
				started := 0
				for id := range s.model.shards[j.shard].executions {
					if missed(id.NominalMS) {
						started++
					}
				}
				if started < test.min || started > test.max || len(startsMS) != started {
					s.t.Errorf("%d of what was missed fired and %d started; want %d to %d", started, len(startsMS), test.min, test.max)
				}
				if n := int64(len(startsMS)); n > 1 {
					if gap := (startsMS[n-1] - startsMS[0]) / (n - 1); gap < 90 || gap > 110 {
						s.t.Errorf("%d of what was missed started, %d ms apart on average; 600 a minute are 100 ms", n, gap)
					}
				}
			})
		})
	}
}

// R5: overlap is forbidden, and the leader dies in the middle of a run, and then the worker.
func TestCaseR5NoOverlap(t *testing.T) {
	play(t, 10, func(s *script) {
		j := s.create("j", &storagev1.Schedule{Every: &storagev1.Every{IntervalMs: 500}}, func(item *storagev1.CreateJob) {
			item.Overlap, item.Template.LeaseMs = storagev1.Overlap_OVERLAP_SKIP, 10_000
		})
		s.lease("a")
		s.crashLeader(j.shard)
		// Its lease is granted anew by the leadership that began just now, at the earliest.
		since := s.model.shards[j.shard].since
		s.lease("b")
		if s.trueMS()+1 < since+10_000-2*clockLimit/millisecond || s.report.Counts[Leased] != 2 {
			s.t.Errorf("leased again %d ms after the leadership began, %d leases", s.trueMS()-since, s.report.Counts[Leased])
		}
	})
}

// R6: a queue is paused, and a job deleted, while the dispatcher is working.
func TestCaseR6StoppedAtWork(t *testing.T) {
	play(t, 10, func(s *script) {
		for i := range 60 {
			s.create(fmt.Sprintf("j%d", i), s.due(), longLease)
		}
		gone := s.create("gone", &storagev1.Schedule{Every: &storagev1.Every{IntervalMs: 200}}, longLease)
		var work func(name string)
		work = func(name string) {
			s.worker(name, func([]*storagev1.Execution) { s.after(5*millisecond, func() { work(name) }) })
		}
		for i := range 5 {
			work(fmt.Sprintf("w%d", i))
		}
		s.until("the dispatchers are at it", func() bool { return s.report.Counts[Leased] >= 10 })
		for _, shard := range s.shardIDs() {
			s.ask(shard, frozen[0](&storagev1.Pause{Resume: storagev1.CatchUp_CATCH_UP_ALL}, true, 1))
		}
		before := s.report.Counts[Leased]
		if before >= 60 {
			s.t.Error("nothing was left to be held back")
		}
		s.pass(3 * second)
		if s.report.Counts[Leased] != before {
			s.t.Errorf("%d leases of a paused queue", s.report.Counts[Leased]-before)
		}
		s.ask(gone.shard, s.crew.remove(gone)(s.leader(gone.shard)))
		deleted := s.trueMS()
		for _, shard := range s.shardIDs() {
			s.ask(shard, frozen[0](&storagev1.Pause{Resume: storagev1.CatchUp_CATCH_UP_ALL}, false, 2))
		}
		s.until("what waited is leased", func() bool { return s.report.Counts[Leased] >= 60 })
		s.pass(3 * second)
		for id := range s.model.shards[gone.shard].executions {
			if id.JobID == gone.id && id.NominalMS > deleted {
				s.t.Errorf("%s began after its job was deleted", id)
			}
		}
		v, there := query.GetJob(s.leader(gone.shard).rows(gone.shard), gone.tenant, gone.id)
		if there && v.State != storagev1.JobState_JOB_STATE_DELETED {
			s.t.Error("the job is there again")
		}
	})
}

// A rate is kept, and all of it used, while more is due in every shard than may start, and dispatchers are thrown away.
func TestCaseRateIsKeptAndUsed(t *testing.T) {
	play(t, testtier.Size(2, 5), func(s *script) {
		const perSecond, each = 100, 150
		s.crew.putLimits(ofQueue, &storagev1.Limits{Rate: &storagev1.Rate{Starts: perSecond, PerMs: 1000}}, false, nil)
		s.until("all shards have the limit", func() bool { return s.crew.pausing == 0 })
		made := 0
		for _, shard := range s.shardIDs() {
			s.crew.createMany("j", shard, each, []string{""}, func(result.Result) { made += each })
		}
		all := each * len(s.shardIDs())
		s.until("all are made", func() bool { return made == all })
		for i := range 100 { // so many that some wait at each leader at any time
			s.crew.poll(fmt.Sprintf("w%d", i))
		}
		began := s.now
		started := func(n int) func() bool { return func() bool { return s.report.Counts[PermitsUsed] >= n } }
		s.until("half have started", started(all/2))
		for _, n := range s.nodes {
			n.rebuild()
		}
		s.until("all have started", started(all))
		if took, want := (s.now-began)/millisecond, int64(all*1000/perSecond); took > want*3/2 {
			s.t.Errorf("%d started in %d ms, the rate allows it in %d", all, took, want)
		}
	})
}
