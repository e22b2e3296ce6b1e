package dispatch

import (
	"fmt"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// addOf makes one more execution ready.
func (m *model) addOf(tenant, key string) fsm.ReadyRef {
	m.next++
	ref, err := fsm.DecodeReady(fsm.ReadyKey(&storagev1.Execution{
		Tenant: tenant, JobId: fmt.Sprint(m.next), Incarnation: 1, NominalMs: m.next, Kind: storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE,
		Template: &storagev1.Template{Queue: "q", FairnessKey: key},
	}))
	if err != nil {
		m.t.Fatal(err)
	}
	m.rows[string(ref.Key)] = true
	m.d.ready.readyAdded(m.sh, ref)
	return ref
}

// A tenant that was held back, and waits for a load without a flow, goes with its level: it is not settled later.
func TestAThrottledTenantWithoutFlowsIsRemovedOnce(t *testing.T) {
	m := newModel(t, 0)
	m.sh.settings.limits = map[limitName]*storagev1.Limits{tenantLimit("t"): {Era: 1, Concurrency: 1}}
	m.addOf("t", "k")
	b := m.d.ready.levelFor(m.sh, "q", 0)
	m.d.ready.evictBlocked(b, b.tenants["t"].offers.first())
	m.d.ready.resetLevel(b)
	m.rest()
	if n := len(m.sh.limits.tenants); n != 1 {
		t.Errorf("%d tenants are held back, of one", n)
	}
}

// Making room for a new flow has its own tenant give way, whose other rows must still be found.
func TestATenantEvictedForItsOwnFlowKeepsItsRows(t *testing.T) {
	m := newModel(t, 0)
	for range 30 {
		m.addOf("t", "k")
	}
	b := m.d.ready.levelFor(m.sh, "q", 0)
	m.flying = append(m.flying, m.take(b.sq, windowQuota))
	for i := 0; m.d.budget.used < m.d.cfg.MaxReady/4*3; i++ {
		m.addOf(fmt.Sprint("a", i%4), "k")
	}
	m.addOf("b", "k")
	m.d.ready.markUnloaded(b, "z", nil)
	m.addOf("t", "new")
	m.check("making room")
	m.drain()
}

// The room that the loader waits for may be that of a flow and its tenant, which go after their last key.
func TestRemovingAFlowWakesTheLoader(t *testing.T) {
	m := newModel(t, 0)
	ref := m.addOf("t", "k")
	m.d.budget.used = m.d.cfg.MaxReady - 1
	m.d.ready.markUnloaded(m.d.ready.levelFor(m.sh, "other", 0), "t", nil)
	select {
	case <-m.d.wakeLoader:
	default:
	}
	m.d.ready.readyRemoved(m.sh, ref.Key)
	if m.d.budget.full() || len(m.d.wakeLoader) == 0 {
		t.Errorf("the loader sleeps; full: %v", m.d.budget.full())
	}
}

// Keys of a flow that gives way as a load ends are not kept for the next load, by when their rows may be gone.
func TestALoadLeavesNothingMissed(t *testing.T) {
	m := newModel(t, 0)
	for range 40 {
		m.addOf("t", "k")
	}
	b := m.d.ready.levelFor(m.sh, "q", 0)
	m.flying = append(m.flying, m.take(b.sq, 30))
	for i := range 10 {
		m.addOf("t", fmt.Sprint("z", i))
	}
	m.quiet = true
	if err := m.d.loader.loadLevel(b); err != nil || len(b.missed.list) > 0 {
		t.Errorf("%d keys are kept; error %v", len(b.missed.list), err)
	}
}
