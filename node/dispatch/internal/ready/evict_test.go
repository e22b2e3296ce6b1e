package ready

import (
	"fmt"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/node/dispatch/shares"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// addOf makes one more execution ready.
func (m *model) addOf(tenant, key string) result.ReadyRef {
	m.next++
	ref, err := query.DecodeReady(keys.Ready(&storagev1.Execution{
		Tenant: tenant, JobId: fmt.Sprint(m.next), Incarnation: 1, NominalMs: m.next, Kind: storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE,
		Template: &storagev1.Template{Queue: "q", FairnessKey: key},
	}))
	if err != nil {
		m.t.Fatal(err)
	}
	m.rows[string(ref.Key)] = true
	m.sh.Add(&ref)
	return ref
}

// A tenant that was held back, and waits for a load without a flow, goes with its level: it is not settled later.
func TestAThrottledTenantWithoutFlowsIsRemovedOnce(t *testing.T) {
	m := newModel(t, 0)
	m.sh.permits.Load(shares.Read(m, map[shares.Name]*storagev1.Limits{shares.Tenant("t"): {Era: 1, Concurrency: 1}}))
	m.addOf("t", "k")
	b := m.sh.levelFor("q", rankOf(0))
	b.evictBlocked(b.tenants["t"].offers.First())
	b.reset()
	m.rest()
	if n := len(m.sh.throttled.tenants); n != 1 {
		t.Errorf("%d tenants are held back, of one", n)
	}
}

// Making room for a new flow has its own tenant give way, whose other rows must still be found.
func TestATenantEvictedForItsOwnFlowKeepsItsRows(t *testing.T) {
	m := newModel(t, 0)
	for range 30 {
		m.addOf("t", "k")
	}
	b := m.sh.levelFor("q", rankOf(0))
	m.flying = append(m.flying, m.take(b.sq, windowQuota))
	for i := 0; m.ix.budget.used < m.ix.cfg.MaxReady/4*3; i++ {
		m.addOf(fmt.Sprint("a", i%4), "k")
	}
	m.addOf("b", "k")
	b.markUnloaded("z", "")
	m.addOf("t", "new")
	m.check("making room")
	m.drain()
}

// The room that the loader waits for may be that of a flow and its tenant, which go after their last key.
func TestRemovingAFlowWakesTheLoader(t *testing.T) {
	m := newModel(t, 0)
	ref := m.addOf("t", "k")
	m.ix.budget.used = m.ix.cfg.MaxReady - 1
	m.sh.levelFor("other", rankOf(0)).markUnloaded("t", "")
	m.loaderWoken = false
	m.sh.remove(ref.Key)
	if m.ix.budget.full() || !m.loaderWoken {
		t.Errorf("the loader sleeps; full: %v", m.ix.budget.full())
	}
}

// Keys of a flow that gives way as a load ends are not kept for the next load, by when their rows may be gone.
func TestALoadLeavesNothingMissed(t *testing.T) {
	m := newModel(t, 0)
	for range 40 {
		m.addOf("t", "k")
	}
	b := m.sh.levelFor("q", rankOf(0))
	m.flying = append(m.flying, m.take(b.sq, 30))
	for i := range 10 {
		m.addOf("t", fmt.Sprint("z", i))
	}
	m.quiet = true
	if err := m.loadLevel(b); err != nil || b.isLoading() {
		t.Errorf("the level keeps the load: %t; error %v", b.isLoading(), err)
	}
}

// An execution becomes ready while its level is read, and a claim that had it is refused it: it is offered again.
func TestPassedOverDuringALoad(t *testing.T) {
	m := newModel(t, 0)
	m.quiet = true
	late, read := readyRef(t, "q", "t0", "k", "a"), readyRef(t, "q", "t0", "k", "b")
	m.add(read)
	b := m.sh.queues["q"].levels[rankOf(0)]
	b.unloaded.add(b.prefix, false) // as after another flow was forgotten while memory was crowded
	m.ix.Loader.schedule(b)
	load := m.ix.Loader.Begin(b)
	snapshot := &model{t: t, random: m.random, quiet: true, rows: map[string]bool{string(read.Key): true}}
	m.add(late) // after the snapshot
	c := m.take(m.sh.queues["q"], 2)
	if err := load.Scan.Read(snapshot); err != nil {
		t.Fatal(err)
	}
	delete(m.rows, string(read.Key))
	m.ix.Picker.Claimed(c, []*storagev1.Execution{executionAt(t, read.Key)})
	m.check("the claim")
	m.ix.Loader.End(load)
	m.check("the load")
}

// A level that waits for the loader when its shard is given up takes nothing from the queue that others still have.
func TestALoadAfterAStepDown(t *testing.T) {
	m := newModel(t, 0)
	m.add(readyRef(t, "q", "t", "", "x"))
	m.sh.queues["q"].levels[rankOf(0)].invalidateFrom(entryOf(new(readyRef(t, "q", "t", "", "x"))))
	q := m.ix.Acquire("q")
	m.ix.DropShard(m.sh)
	m.rest()
	if m.ix.queues["q"] != q || q.refs != 1 {
		t.Errorf("the queue has %d references, want one", q.refs)
	}
}

func TestRowsAreAccountedForWhenAnotherQueueNeedsMemory(t *testing.T) {
	m := newModel(t, 0)
	for i := range 200 {
		m.add(readyRef(t, "unattended", "t", fmt.Sprint(i), fmt.Sprint(i)))
	}
	m.rest()
	m.add(readyRef(t, "q", "t", "", "x"))
	m.rest()
	m.check("a load of another queue")
	m.drain()
}
