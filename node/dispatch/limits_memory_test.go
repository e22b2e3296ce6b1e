package dispatch

import (
	"math"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Permits that an entry brings while settings are read are newer than what is read, whatever they were before.
func TestAppliedPermitsOverrideLoadedOnes(t *testing.T) {
	m := newModel(t, 1)
	name := queueLimit("q")
	set := func(p *storagev1.Permits) {
		m.d.ready.applyPermits(m.sh, &fsm.Effects{Permits: []fsm.PermitRef{{Of: name.of, Name: name.name, Permits: p}}})
	}
	read := map[limitName]*storagev1.Permits{name: {Era: 1, Version: 7}}
	m.d.mu.Lock()
	defer m.d.mu.Unlock()
	m.d.ready.setLimits(m.sh, read, nil)
	if p := m.sh.limits.permits[name]; p.GetVersion() != 7 {
		t.Fatalf("read %v", p)
	}
	set(&storagev1.Permits{Era: 2, Version: 1})
	m.d.ready.setLimits(m.sh, read, nil)
	if p := m.sh.limits.permits[name]; p.GetEra() != 2 {
		t.Errorf("what was read before replaced the permits of an entry: %v", p)
	}
}

// A queue of which nothing is left is not remembered as held back.
func TestThrottledWorkIsNotLost(t *testing.T) {
	m := newModel(t, 1)
	m.d.mu.Lock()
	defer m.d.mu.Unlock()
	m.sh.settings.limits = map[limitName]*storagev1.Limits{queueLimit("q"): {Era: 1, Concurrency: 1}}
	ref := fsm.ReadyRef{Key: fsm.ReadyKey(&storagev1.Execution{
		Tenant: "t", JobId: "j", Template: &storagev1.Template{Queue: "q"},
	}), Queue: "q", Tenant: "t"}
	m.d.ready.readyAdded(m.sh, ref)
	if len(m.sh.limits.queues) != 1 {
		t.Fatalf("%d queues are held back, without permits", len(m.sh.limits.queues))
	}
	m.d.ready.readyRemoved(m.sh, ref.Key)
	if len(m.sh.limits.queues) != 0 || len(m.sh.queues) != 0 {
		t.Errorf("%d queues are held back, %d known: nothing is left", len(m.sh.limits.queues), len(m.sh.queues))
	}
}

// A shard that has a tenant's permits and waits for the queue's keeps the former; one that has neither stands behind who waits since it last had some.
func TestPermitsOfTenantAndQueueMeet(t *testing.T) {
	for parts, oldestMS := range map[uint32]int64{1: math.MaxInt64, 0: 500} {
		m := newModel(t, 1)
		tenant, rate := tenantLimit("t"), &storagev1.Limits{Era: 1, Rate: &storagev1.Rate{Starts: 10, PerMs: 1000}}
		m.sh.settings.limits = map[limitName]*storagev1.Limits{queueLimit("q"): {Era: 1, Concurrency: 1}, tenant: rate}
		m.sh.limits.permits[tenant] = &storagev1.Permits{Era: 1, Parts: parts}
		if parts == 0 {
			m.sh.limits.permits[tenant].Bucket = &storagev1.Bucket{AtMs: 500}
		}
		m.add(readyRef(t, "q", "t", "", "j"))
		if w := m.sh.demand(tenant, rate, m.d.limiter.waitingTenants(m.sh, map[limitName]bool{tenant: true})); !w.Parts || w.OldestMS != oldestMS {
			t.Errorf("with %d parts it wants %+v", parts, w)
		}
	}
}
