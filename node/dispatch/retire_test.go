package dispatch

import (
	"fmt"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// readyRef is an execution of priority 0 that is ready.
func readyRef(t *testing.T, queue, tenant, key, id string) fsm.ReadyRef {
	t.Helper()
	ref, err := fsm.DecodeReady(fsm.ReadyKey(&storagev1.Execution{
		Tenant: tenant, JobId: id, Incarnation: 1, NominalMs: 1, Kind: storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE,
		Template: &storagev1.Template{Queue: queue, FairnessKey: key},
	}))
	if err != nil {
		t.Fatal(err)
	}
	return ref
}

func (m *model) add(ref fsm.ReadyRef) {
	m.rows[string(ref.Key)] = true
	m.d.ready.readyAdded(m.sh, ref)
}

// A queue without workers fills memory: what becomes ready in another one is offered all the same, and what the first has is offered when a
// worker comes.
func TestAQueueWithoutWorkersKeepsNobodyOut(t *testing.T) {
	m := newModel(t, 0)
	for i := range 200 {
		m.add(readyRef(t, "dead", "t", fmt.Sprint(i), fmt.Sprint(i)))
	}
	m.rest()
	m.add(readyRef(t, "live", "t", "", "x"))
	m.rest()
	m.check("the first poll of another queue")
	if sq := m.sh.queues["live"]; sq.mask == 0 {
		t.Errorf("nothing of queue live is offered; memory %d of %d", m.d.budget.used, m.d.cfg.MaxReady)
	}
	if _, err := m.d.enter(&PollRequest{ClaimID: "1", Queues: []string{"dead"}, Max: 1}, 0, true); err != nil {
		t.Fatal(err)
	}
	m.rest()
	if sq := m.sh.queues["dead"]; sq.mask == 0 || len(m.d.polls.byClaim) != 1 {
		t.Errorf("nothing of queue dead is offered to a poll without a wait; memory %d of %d", m.d.budget.used, m.d.cfg.MaxReady)
	}
}

// An execution becomes ready while its level is read, and a claim that had it is refused it: it is offered again.
func TestPassedOverDuringALoad(t *testing.T) {
	m := newModel(t, 0)
	m.quiet = true
	d := m.d
	late, read := readyRef(t, "q", "t0", "k", "a"), readyRef(t, "q", "t0", "k", "b")
	m.add(read)
	b := m.sh.queues["q"].levels[rankOf(0)]
	b.unloaded.add(b.prefix, false) // as after another flow was forgotten while memory was crowded
	d.ready.scheduleLoad(b)
	s, _ := d.loader.beginScan(b)
	s.rows = &model{t: t, random: m.random, quiet: true, rows: map[string]bool{string(read.Key): true}}
	m.add(late) // after the snapshot
	c := &claim{taken: m.take(m.sh.queues["q"], 2)}
	s.read()
	delete(m.rows, string(read.Key))
	d.ready.claimed(c, []*storagev1.Execution{executionAt(t, read.Key)})
	m.check("the claim")
	d.loader.endScan(s)
	m.check("the load")
}

// A tenant that is far ahead waits for a busy shard; other queues do not.
func TestABusyShardHoldsUpItsOwnQueueOnly(t *testing.T) {
	m := newModel(t, 0)
	d := m.d
	d.Takeover(1, 1)
	d.loader.pending.takeovers = nil
	busy := d.shards.byID[1]
	busy.discovered, busy.ready = true, true
	for i := range 5 {
		m.add(readyRef(t, "a", "ahead", "", fmt.Sprint("x", i)))
		m.add(readyRef(t, "b", "other", "", fmt.Sprint("z", i)))
		d.ready.readyAdded(busy, readyRef(t, "a", "behind", "", fmt.Sprint("y", i)))
	}
	d.queues.byName["a"].accounts[rankOf(0)].children["ahead"].pass += 1000 * pickCost
	now := time.Now()
	busy.round = &round{shard: busy, began: now}
	both, err := d.enter(&PollRequest{ClaimID: "1", Queues: []string{"a", "b"}, Max: 1, Wait: time.Minute}, 0, true)
	if err != nil {
		t.Fatal(err)
	}
	only, err := d.enter(&PollRequest{ClaimID: "2", Queues: []string{"b"}, Max: 1, Wait: time.Minute}, 0, true)
	if err != nil {
		t.Fatal(err)
	}
	if _, sleep := d.plan(now, nil); both.reserved == 0 || only.reserved == 0 {
		t.Errorf("of 5 ready in b: a poll of a and b gets %d, one of b %d; the planner sleeps %v", both.reserved, only.reserved, sleep)
	}
}

func TestABusyShardWithSomethingFarOlderIsWaitedForAWhile(t *testing.T) {
	for _, c := range []struct {
		name, key string
		olderMS   int64
		busy      time.Duration
		want      int
	}{
		{"far older", "", farOlderMS + 1, 0, 0},
		{"a little older", "", farOlderMS, 0, 1},
		{"busy for long", "", farOlderMS + 1, busyFor, 1},
		{"of another key", "k", farOlderMS + 1, 0, 1},
	} {
		m := newModel(t, 0)
		d, now := m.d, time.Now()
		d.Takeover(1, 1)
		busy := d.shards.byID[1]
		busy.discovered, busy.ready, busy.round = true, true, &round{shard: busy, began: now.Add(-c.busy)}
		m.add(readyRef(t, "q", "t", "", "young"))
		d.ready.readyAdded(busy, readyRef(t, "q", "t", c.key, "old"))
		busy.queues["q"].levels[rankOf(0)].offers.first().oldest().nominal -= c.olderMS
		p, err := d.enter(&PollRequest{ClaimID: "1", Queues: []string{"q"}, Max: 1, Wait: time.Minute}, 0, true)
		if err != nil {
			t.Fatal(err)
		}
		if d.plan(now, nil); p.reserved != c.want {
			t.Errorf("%s: the poll gets %d, want %d", c.name, p.reserved, c.want)
		}
	}
}

// A level that waits for the loader when its shard is given up takes nothing from the queue that others still have.
func TestALoadAfterAStepDown(t *testing.T) {
	m := newModel(t, 0)
	m.add(readyRef(t, "q", "t", "", "x"))
	m.d.ready.invalidateFrom(m.sh.queues["q"].levels[rankOf(0)], entryOf(new(readyRef(t, "q", "t", "", "x"))))
	q := m.d.queues.acquire("q")
	m.d.StepDown(0)
	m.rest()
	if m.d.queues.byName["q"] != q || q.refs != 1 {
		t.Errorf("the queue has %d references, want one", q.refs)
	}
}
