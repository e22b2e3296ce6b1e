package admission

import (
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/node/internal/backlog"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// withDueTimers returns a controller whose busy dispatcher has had three due jobs of tenant acme in queue q for five seconds.
func withDueTimers(t *testing.T, settings ...*storagev1.Command) *Controller {
	c := &manualClock{now: time.UnixMilli(1_800_000_000_000)}
	n, apply := stalledController(t, c)
	apply(&storagev1.Command{LeaderStart: &storagev1.LeaderStart{Term: 1, Store: "s1"}})
	apply(&storagev1.Command{RaiseLevel: &storagev1.RaiseLevel{Level: bound.MaxLevel}})
	for _, cmd := range settings {
		apply(cmd)
	}
	for _, id := range []string{"a", "b", "c"} {
		apply(&storagev1.Command{CreateJobs: &storagev1.CreateJobs{Items: []*storagev1.CreateJob{{
			Tenant: "acme", JobId: id, Hash: []byte("8 bytes."), CatchUp: storagev1.CatchUp_CATCH_UP_ALL,
			Schedule: &storagev1.Schedule{AtMs: c.now.Add(-time.Second).UnixMilli()},
			Template: &storagev1.Template{Queue: "q", LeaseMs: 30_000, Retry: &storagev1.RetryPolicy{MaxAttempts: 1, FactorThousandths: 1000}},
		}}}})
	}
	d := n.Local.Dispatcher
	d.SetBusy(true)
	d.SetInterest("peer", []string{"q"})
	d.Takeover(0, 1)
	for more := true; more; d.Plan() {
		var err error
		more, err = d.Load(t.Context())
		ok(t, err)
	}
	c.now = c.now.Add(5 * time.Second)
	return n
}

func TestDueTimersCountTowardMaxReady(t *testing.T) {
	s, usage := newQuotaScene(), has(0, 0, true)
	s.dueTimers = newQuotas(withDueTimers(t).Local, false).dueTimers
	usage.Settings.Quota.MaxReadyExecutions, usage.Usage.ReadyExecutions = 4, 1
	s.established(0, 1)
	s.applied(0, []result.UsageRef{usage})
	if full, _ := s.create("here"); !strings.Contains(full, "4 of 4 ready executions") {
		t.Errorf("got %q, want a full quota", full)
	}
	if got := s.metered(s.now).Tenants[0].Usage.ReadyExecutions; got != 4 {
		t.Errorf("%d ready executions are reported to other nodes, want 4", got)
	}
}

func TestDueTimersCountTowardShedAfter(t *testing.T) {
	n := withDueTimers(t)
	n.pressure.bounds = map[string]int64{"q": 4000, "empty": 1000}
	levels, err := n.shedLevels()
	if ok(t, err); len(levels.queues) != 1 || levels.queues["q"] != 3 || levels.lag != 0 {
		t.Errorf("got %+v, want three priorities of q rejected, and no firing lag", levels)
	}
}

func TestARateLimitedTenantCausesNoSheddingAndIsNotLate(t *testing.T) {
	n := withDueTimers(t, &storagev1.Command{PutTenant: &storagev1.TenantSettings{
		Name: "acme", Version: 1, Limits: &storagev1.Limits{Rate: &storagev1.Rate{Starts: 1, PerMs: 60_000}},
	}})
	n.pressure.bounds = map[string]int64{"q": 4000}
	levels, err := n.shedLevels()
	ok(t, err)
	if due := n.Local.Dispatcher.Due(); !levels.none() || due.Late().Jobs != 0 || due.TimersOf("acme") != 3 {
		t.Errorf("shed levels %+v, late %+v, timers %v", levels, due.Late(), due.Timers())
	}
}

func TestDueTimersAreLateOnlyIfTheNodeIsTheBottleneck(t *testing.T) {
	n := withDueTimers(t)
	d := n.Local.Dispatcher
	if late := d.Due().Late(); late != (backlog.Late{Jobs: 3, OldestMS: n.Local.Clock.Now() - 6000}) || d.Due().Timers()[0].OneShots != 3 {
		t.Errorf("on a busy node: %+v, timers %v", late, d.Due().Timers())
	}
	if d.SetBusy(false); d.Due().Late().Jobs != 0 {
		t.Error("an idle node is behind")
	}
	d.SetBusy(true)
	if d.SetInterest("peer", nil); d.Due().Late().Jobs != 0 {
		t.Error("a node without workers is behind")
	}
}
