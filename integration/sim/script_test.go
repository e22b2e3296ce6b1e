package sim

import (
	"fmt"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// script is a cluster without trouble, in which a test lets happen what it wants, one thing after the other. Everything that is
// checked in a run is checked here too.
type script struct {
	*cluster
	t    *testing.T
	asks int
}

// play plays a script under several seeds: clusters of three to five nodes, each with other dispatchers.
func play(t *testing.T, seeds int, test func(s *script)) {
	if testing.Short() {
		seeds = 1
	}
	for seed := range uint64(seeds) {
		t.Run(fmt.Sprintf("seed %d", seed), func(t *testing.T) {
			playOn(t, 3+int(seed%3), Config{Seed: seed, Quiet: true, SmallLimits: seed > 0}, test)
		})
	}
}

// playOn plays a script once, on that many nodes.
func playOn(t *testing.T, nodes int, cfg Config, test func(s *script)) {
	defer repeatable(cfg.Seed)()
	s := &script{cluster: newCluster(cfg), t: t}
	defer s.scheduler.close()
	if err := s.form(nodes); err != nil {
		t.Fatal(err)
	}
	s.plane.start(s.cluster)
	s.until("every shard is led", s.led)
	s.until("every shard is at the newest level", func() bool { return s.atLevel(bound.MaxLevel) })
	test(s)
	s.pass(second)
}

// until lets time pass until something is so.
func (s *script) until(what string, is func() bool) {
	s.t.Helper()
	for end := s.now + 60*second; !is(); {
		if s.now > end {
			s.t.Fatalf("not within a minute: %s%s", what, s.describe())
		}
		s.goOn()
	}
}

func (s *script) pass(length int64) {
	s.t.Helper()
	for end := s.now + length; s.now < end; {
		s.goOn()
	}
}

func (s *script) goOn() {
	s.t.Helper()
	if s.step(); s.err != nil {
		s.t.Fatal(s.err)
	}
}

// ask asks a shard's leader and waits for the answer.
func (s *script) ask(shard uint32, cmd *storagev1.Command) (answer result.Result) {
	s.t.Helper()
	answered := false
	s.crew.ask(shard, func(*node) *storagev1.Command { return cmd.CloneVT() }, func(r result.Result) { answer, answered = r, true })
	s.until("a request is answered", func() bool { return answered })
	return answer
}

// create makes a job of queue q0, which edit may change before.
func (s *script) create(id string, schedule *storagev1.Schedule, edit func(*storagev1.CreateJob)) job {
	s.t.Helper()
	item := s.definition(id, schedule)
	edit(item)
	if refusal := s.made(item).Refusal; refusal != nil {
		s.t.Fatalf("create %s: %+v", id, refusal)
	}
	return job{shard: s.shardOf(item.Tenant, id), tenant: item.Tenant, id: id}
}

// made asks for a job to be made, and says what came of it.
func (s *script) made(item *storagev1.CreateJob) result.Item {
	s.t.Helper()
	cmd := &storagev1.Command{CreateJobs: &storagev1.CreateJobs{Items: []*storagev1.CreateJob{item}}}
	return s.ask(s.shardOf(item.Tenant, item.JobId), cmd).Items[0]
}

func (s *script) definition(id string, schedule *storagev1.Schedule) *storagev1.CreateJob {
	s.asks++
	_, hash := s.crew.key()
	return &storagev1.CreateJob{
		Tenant: tenants[0], JobId: id, Schedule: schedule, CatchUp: storagev1.CatchUp_CATCH_UP_ALL,
		Hash: hash,
		Template: &storagev1.Template{Queue: "q0", LeaseMs: leaseMS, Retry: &storagev1.RetryPolicy{
			MaxAttempts: 10, FirstDelayMs: 100, FactorThousandths: 1000, MaxDelayMs: 100,
		}},
	}
}

func asItIs(*storagev1.CreateJob) {}

// longLease has leases outlive the script.
func longLease(item *storagev1.CreateJob) { item.Template.LeaseMs = 3_600_000 }

func (s *script) due() *storagev1.Schedule { return &storagev1.Schedule{AtMs: s.trueMS()} }

// worker claims one execution of q0 again and again until it gets one.
func (s *script) worker(name string, got func(leases []*storagev1.Execution)) {
	s.asks++
	k := claim{id: fmt.Sprintf("%s-%d", name, s.asks), worker: name, queues: []string{"q0"}, max: 1}
	s.crew.claim(k, true, func(leases []*storagev1.Execution) {
		if len(leases) == 0 {
			s.after(10*millisecond, func() { s.worker(name, got) })
			return
		}
		got(leases)
	})
}

// retry sends a claim again, to a random node, and returns the response.
func (s *script) retry(k claim) (leases []*storagev1.Execution) {
	s.t.Helper()
	answered := false
	s.claims.of(k.id).delivered = nil // The earlier response counts as lost.
	s.crew.claim(k, false, func(got []*storagev1.Execution) { leases, answered = got, true })
	s.until("the claim is answered", func() bool { return answered })
	return leases
}

// lease waits until a worker has got an execution.
func (s *script) lease(name string) (e *storagev1.Execution) {
	s.t.Helper()
	s.worker(name, func(leases []*storagev1.Execution) { e = leases[0] })
	s.until(name+" has a lease", func() bool { return e != nil })
	return e
}

// complete has a worker say that it succeeded.
func (s *script) complete(e *storagev1.Execution) result.Item {
	s.t.Helper()
	return s.end(e, storagev1.Outcome_OUTCOME_SUCCEEDED)
}

func (s *script) end(e *storagev1.Execution, outcome storagev1.Outcome) result.Item {
	s.t.Helper()
	done := &storagev1.Completion{ExecutionId: keys.ExecutionID(e), Fencing: e.Fencing, Worker: e.Worker, Outcome: outcome}
	answered, item := false, result.Item{}
	j := job{s.shardOf(e.Tenant, e.JobId), e.Tenant, e.JobId}
	s.crew.askAbout(j, s.crew.completion(j, done), func(r result.Result) { answered, item = true, r.Items[0] })
	s.until("a completion is answered", func() bool { return answered })
	return item
}

// beat has a worker say that it lives.
func (s *script) beat(e *storagev1.Execution) result.Item {
	s.t.Helper()
	return s.ask(s.shardOf(e.Tenant, e.JobId), &storagev1.Command{Heartbeats: &storagev1.Heartbeats{Items: []*storagev1.Heartbeat{{
		ExecutionId: keys.ExecutionID(e), Fencing: e.Fencing,
	}}}}).Items[0]
}

// succeeded: the completion counts, and everything is at its end.
func (s *script) succeeded(e *storagev1.Execution) {
	s.t.Helper()
	if item := s.complete(e); item.Refusal != nil || item.State != storagev1.ExecutionState_EXECUTION_STATE_SUCCEEDED {
		s.t.Errorf("the completion under token %d: %+v, %v", e.Fencing, item.Refusal, item.State)
	}
}

// crashLeader crashes a shard's leader and waits until another node leads.
func (s *script) crashLeader(shard uint32) {
	s.t.Helper()
	old := s.leader(shard)
	old.crash(30 * second)
	s.until("another node leads", func() bool { n := s.leader(shard); return n != nil && n != old })
}

// outage crashes every node for that long.
func (s *script) outage(length int64) {
	s.t.Helper()
	for _, n := range s.nodes {
		n.crash(length)
	}
	s.pass(length)
	s.until("every shard is led", s.led)
}

// standstill freezes every node for that long.
func (s *script) standstill(length int64) {
	s.t.Helper()
	for _, n := range s.nodes {
		n.freeze(length)
	}
	s.pass(length)
}
