package sim

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	"github.com/carillon-scheduler/carillon/node/dispatch"
	"github.com/carillon-scheduler/carillon/node/dispatch/fair"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// Cases from the field that are about amounts and sizes.

// W6: one tenant floods the most urgent priority. Before and after all dispatchers are thrown away the others have their shares.
func TestCaseW6SharesBesideAFlood(t *testing.T) {
	testtier.Slow(t)
	play(t, testtier.Size(1, 2), func(s *script) {
		s.withUsualDispatchers()
		const looked = 2000
		weights := fair.DefaultShares().Weights
		part := func(priority int) float64 {
			return float64(weights[priority]) / float64(weights[9]+weights[5]+weights[2])
		}
		parties := []struct {
			tenant   string
			priority uint32
			ready    int
			share    float64
		}{{"t", 9, 5000, part(9) / 2}, {"u", 9, 2200, part(9) / 2}, {"u", 5, 600, part(5) / 2}, {"v", 5, 600, part(5) / 2}, {"v", 2, 400, part(2)}}
		for _, p := range parties {
			s.createMany(p.ready, func(_ int, item *storagev1.CreateJob) { item.Tenant, item.Template.Priority = p.tenant, p.priority })
		}
		s.pass(second)
		g := s.gang(10, storagev1.Outcome_OUTCOME_SUCCEEDED)
		for round := range 2 {
			s.until("enough have run", func() bool { return len(g.got) >= (round+1)*looked })
			for _, p := range parties {
				had := 0.0
				for _, e := range g.got[round*looked:][:looked] {
					if e.Tenant == p.tenant && e.Template.Priority == p.priority {
						had++
					}
				}
				if want := p.share * looked; math.Abs(had-want) > want/10 {
					s.t.Errorf("round %d: tenant %s had %.0f turns at priority %d; want %.0f", round, p.tenant, had, p.priority, want)
				}
			}
			s.withUsualDispatchers()
		}
	})
}

// W7: what would break a key is refused by its field; bytes come back as they were from the next leader; a result that is too long
// fails its attempt. The tighter limits of package rpc are not in the game.
func TestCaseW7BytesAsTheyAre(t *testing.T) {
	play(t, 3, func(s *script) {
		for _, bad := range []struct {
			field string
			spoil func(*storagev1.CreateJob)
		}{
			{"job_id", func(item *storagev1.CreateJob) { item.JobId = "a\x00b" }},
			{"tenant", func(item *storagev1.CreateJob) { item.Tenant = "a\x00b" }},
			{"queue", func(item *storagev1.CreateJob) { item.Template.Queue = "a\x00b" }},
			{"fairness_key", func(item *storagev1.CreateJob) { item.Template.FairnessKey = "a\x00b" }},
		} {
			item := s.definition("bad", s.due())
			bad.spoil(item)
			if r := s.made(item).Refusal; r == nil || r.Field != bad.field {
				s.t.Errorf("a NUL in %s: %+v", bad.field, r)
			}
		}
		body := bytes.Repeat([]byte("\x00\xff\xc3\x28"), bound.MaxResultBytes/4)
		j := s.create("j", s.due(), func(item *storagev1.CreateJob) { longLease(item); item.Template.Payload = body })
		finish := func(e *storagev1.Execution, result []byte) *result.Refusal {
			cmd := completions([]*storagev1.Execution{e}, storagev1.Outcome_OUTCOME_SUCCEEDED)
			cmd.Completions.Items[0].Result = result
			return s.ask(j.shard, cmd).Items[0].Refusal
		}
		if r := finish(s.lease("a"), append(bytes.Clone(body), 0)); r == nil || r.Field != "result" {
			s.t.Errorf("a result that is a byte too long: %+v", r)
		}
		s.crashLeader(j.shard)
		e := s.lease("b")
		payload, _ := s.leader(j.shard).rows(j.shard).Get(keys.Blob(e.Tenant, e.JobId, e.Incarnation, e.Template.BlobVersion))
		if !bytes.Equal(payload, body) || e.Attempt != 2 || !strings.Contains(e.Error, "result") {
			s.t.Errorf("attempt %d, after %q, has a payload of %d bytes", e.Attempt, e.Error, len(payload))
		}
		if r := finish(e, body); r != nil {
			s.t.Fatalf("a result at the limit: %+v", r)
		}
		if ended, _, _ := query.Find(s.leader(j.shard).rows(j.shard), keys.ExecutionID(e)); !bytes.Equal(ended.GetResult(), body) {
			s.t.Errorf("the result came back as %d other bytes", len(ended.GetResult()))
		}
	})
}

// W8: 10,001 dead letters outlast housekeeping and a crash of all nodes between two pages, and are listed once each.
func TestCaseW8ManyDeadLetters(t *testing.T) {
	testtier.Slow(t)
	play(t, testtier.Size(1, 2), func(s *script) {
		const n = 10_001
		s.createMany(n, func(_ int, item *storagev1.CreateJob) { item.Template.Retry.MaxAttempts = 1 })
		s.gang(200, storagev1.Outcome_OUTCOME_FAILED)
		s.until("all have failed", func() bool { return s.report.Counts[Completed] == n })
		listed, seen := 0, map[string]bool{}
		for _, shard := range s.shardIDs() {
			var page []*storagev1.Execution
			var cursor []byte
			for first := true; first || cursor != nil; first = false {
				s.ask(shard, &storagev1.Command{Housekeep: &storagev1.Housekeep{}})
				s.until("every shard is led", s.led)
				page, cursor = query.ListExecutions(s.leader(shard).rows(shard), &storagev1.Selection{Tenant: tenants[0], States: []storagev1.ExecutionState{storagev1.ExecutionState_EXECUTION_STATE_DEAD}}, cursor, 700, n)
				for _, e := range page {
					listed++
					seen[e.JobId] = true
				}
				if first {
					s.outage(10 * second)
				}
			}
		}
		if listed != n || len(seen) != n {
			s.t.Errorf("%d dead letters are listed, of %d jobs; want %d", listed, len(seen), n)
		}
	})
}

// W9: 2,000 are due in one second, then 20,000, or 200,000 with "make cases". Work takes no virtual time: the bounds show that
// nothing waits for pace, rounds, loads and syncs longer than it may. What a processor can do is for "carillon bench burst".
func TestCaseW9DueAtOnce(t *testing.T) {
	testtier.Slow(t)
	burst := testtier.Size(20_000, 200_000)
	play(t, 1, func(s *script) {
		s.withUsualDispatchers()
		g := s.gang(1000, storagev1.Outcome_OUTCOME_SUCCEEDED)
		for _, n := range []int{2000, burst} {
			g.got, g.lateMS = nil, nil
			due := s.trueMS() + 10_000
			s.createMany(n, func(i int, item *storagev1.CreateJob) { item.Schedule.AtMs = due + int64(i*1000/n) })
			s.until("they begin", func() bool { return len(g.got) > 0 })
			for len(g.got) < n {
				asked := s.now
				s.create(fmt.Sprint("other-", asked), &storagev1.Schedule{DelayMs: 3_600_000}, asItIs)
				if s.now-asked > second {
					s.t.Errorf("of %d: another call took %d ms", n, (s.now-asked)/millisecond)
				}
				if took := s.trueMS() - due; took > 2000+int64(n)/20 {
					s.t.Fatalf("%d of %d after %d ms: less than 20,000 a second", len(g.got), n, took)
				}
				s.pass(20 * millisecond)
			}
			if p99 := slices.Sorted(slices.Values(g.lateMS))[n*99/100]; n == 2000 && p99 > 1000 {
				s.t.Errorf("p99 of lateness is %d ms", p99)
			}
			youngest := int64(0)
			for _, e := range g.got {
				if youngest = max(youngest, e.NominalMs); youngest-e.NominalMs > 500 {
					s.t.Fatalf("of %d: %s came after one that is %d ms younger", n, e.JobId, youngest-e.NominalMs)
				}
			}
		}
	})
}

// withUsualDispatchers throws all dispatchers away, for such as have the usual memory and pace.
func (s *script) withUsualDispatchers() {
	s.cfg.SmallLimits = false
	for _, n := range s.nodes {
		n.rebuild()
	}
}

// createMany makes n jobs with long leases that are due now, but for what edit changes.
func (s *script) createMany(n int, edit func(i int, item *storagev1.CreateJob)) {
	s.t.Helper()
	items := map[uint32][]*storagev1.CreateJob{}
	for i := range n {
		item := s.definition(fmt.Sprint("many-", s.asks), s.due())
		longLease(item)
		edit(i, item)
		shard := s.shardOf(item.Tenant, item.JobId)
		items[shard] = append(items[shard], item)
	}
	before := s.report.Counts[Created]
	for _, shard := range s.shardIDs() {
		for batch := range slices.Chunk(items[shard], bound.MaxBatch) {
			s.ask(shard, &storagev1.Command{CreateJobs: &storagev1.CreateJobs{Items: batch}})
		}
	}
	if made := s.report.Counts[Created] - before; made != n {
		s.t.Fatalf("%d of %d jobs were made", made, n)
	}
}

// gang is what workers got, in its order, and how late each was.
type gang struct {
	got    []*storagev1.Execution
	lateMS []int64
}

// gang has workers ask the leader of each shard for so many every 20 ms, and end them at once.
func (s *script) gang(most int, outcome storagev1.Outcome) *gang {
	g := &gang{}
	work := func(leases []*storagev1.Execution) {
		of := map[uint32][]*storagev1.Execution{}
		for _, e := range leases {
			g.got, g.lateMS = append(g.got, e), append(g.lateMS, s.trueMS()-e.NominalMs)
			shard := s.shardOf(e.Tenant, e.JobId)
			of[shard] = append(of[shard], e)
		}
		for _, shard := range s.shardIDs() {
			if len(of[shard]) > 0 {
				s.crew.ask(shard, func(*node) *storagev1.Command { return completions(of[shard], outcome) }, func(result.Result) {})
			}
		}
	}
	var ask func()
	ask = func() {
		for _, shard := range s.shardIDs() {
			if at := s.leader(shard); at != nil {
				s.asks++
				req := backend.PollRequest{
					ClaimID: fmt.Sprint("gang-", s.asks), Worker: "gang", Queues: []string{"q0"}, Max: most, Wait: 20 * time.Millisecond,
				}
				at.spawn(func() {
					leases, err := at.dispatcher.poll(s.t.Context(), req)
					if err != nil && !errors.Is(err, dispatch.ErrInDoubt) {
						s.fail("poll at %s: %w", at, err)
					}
					work(leases)
				})
			}
		}
		s.after(20*millisecond, ask)
	}
	ask()
	return g
}
