package ready

import (
	"math"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/node/dispatch/shares"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// A queue of which nothing is left is not remembered as held back.
func TestThrottledWorkIsNotLost(t *testing.T) {
	m := newModel(t, 1)
	m.sh.permits.Load(shares.Read(m, map[shares.Name]*storagev1.Limits{shares.Queue("q"): {Era: 1, Concurrency: 1}}))
	ref := result.ReadyRef{Key: keys.Ready(&storagev1.Execution{
		Tenant: "t", JobId: "j", Template: &storagev1.Template{Queue: "q"},
	}), Queue: "q", Tenant: "t"}
	m.sh.Add(&ref)
	if len(m.sh.throttled.queues) != 1 {
		t.Fatalf("%d queues are held back, without permits", len(m.sh.throttled.queues))
	}
	m.sh.remove(ref.Key)
	if len(m.sh.throttled.queues) != 0 || len(m.sh.queues) != 0 {
		t.Errorf("%d queues are held back, %d known: nothing is left", len(m.sh.throttled.queues), len(m.sh.queues))
	}
}

// A shard that has a tenant's permits and waits for the queue's keeps the former.
// One that has neither counts its wait from when it last had permits.
func TestPermitsOfTenantAndQueueMeet(t *testing.T) {
	for parts, oldestMS := range map[uint32]int64{1: math.MaxInt64, 0: 500} {
		m := newModel(t, 1)
		tenant, rate := shares.Tenant("t"), &storagev1.Limits{Era: 1, Rate: &storagev1.Rate{Starts: 10, PerMs: 1000}}
		m.sh.permits.Load(shares.Read(m, map[shares.Name]*storagev1.Limits{shares.Queue("q"): {Era: 1, Concurrency: 1}, tenant: rate}))
		granted := &storagev1.Permits{Era: 1, Parts: parts}
		if parts == 0 {
			granted.Bucket = &storagev1.Bucket{AtMs: 500}
		}
		m.sh.permits.Set(tenant, granted)
		m.add(readyRef(t, "q", "t", "", "j"))
		if w := m.sh.demand(tenant, m.ix.Limiter.waitingTenants(m.sh, map[shares.Name]bool{tenant: true})); !w.Parts || w.OldestMS != oldestMS {
			t.Errorf("with %d parts it wants %+v", parts, w)
		}
	}
}
