package observe

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/node/expand"
	"github.com/carillon-scheduler/carillon/node/internal/alarm"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	"github.com/carillon-scheduler/carillon/node/replica"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// A replica is reported when it has lagged for several checks in a row, and no longer once it has caught up.
func TestLagIsAnAlarmWhenItLasts(t *testing.T) {
	var w lagWatch
	all := []replica.Status{{Shard: 1}, {Shard: 2}}
	check := func(lag1, lag2 uint64) []string {
		return w.check(all, map[uint32][]replica.Progress{
			1: {{ReplicaID: 1}, {ReplicaID: 2, Lag: lag1}}, 2: {{ReplicaID: 2, Lag: lag2}},
		}, func(s replica.Status, id uint64) string { return fmt.Sprintf("store-%d-%d", s.Shard, id) })
	}
	for i := range lagChecks - 1 {
		if behind := check(lagAlarm, lagAlarm-1); len(behind) > 0 {
			t.Fatalf("check %d: %v", i, behind)
		}
	}
	if behind := check(lagAlarm+5, lagAlarm-1); len(behind) != 1 || behind[0] != "store-1-2 is 10005 entries behind in shard 1" {
		t.Errorf("after %d checks: %v", lagChecks, behind)
	}
	if behind := check(0, lagAlarm); len(behind) > 0 {
		t.Errorf("caught up: %v", behind)
	}
	if behind := check(lagAlarm, lagAlarm); len(behind) > 0 {
		t.Errorf("behind again for a moment: %v", behind)
	}
}

func TestExpanderWatch(t *testing.T) {
	var w expanderWatch
	began := time.Now()
	for _, c := range []struct {
		after time.Duration
		stats expand.Stats
		want  string
	}{
		{0, expand.Stats{Waiting: 5, Oldest: expanderAlarm - time.Second}, ""},
		{1, expand.Stats{Waiting: 5, Oldest: expanderAlarm}, "5 cron jobs are waiting for their next run times to be computed, the oldest for 30s"},
		{2, expand.Stats{}, ""},
		{3, expand.Stats{Counters: expand.Counters{Failed: 2}}, "cron jobs cannot be evaluated and will not fire; see the log for an example"},
		{32, expand.Stats{Counters: expand.Counters{Failed: 2}}, "cron jobs cannot be evaluated and will not fire; see the log for an example"},
		{33, expand.Stats{Counters: expand.Counters{Failed: 2}}, ""},
	} {
		if got := w.check(c.stats, began.Add(c.after*time.Second)); got != c.want {
			t.Errorf("after %d s: %q", c.after, got)
		}
	}
}

// faultyPlane is a control plane with configurable alarms and a configurable error from Map.
type faultyPlane struct {
	control.Plane
	alarms []string
	mapErr error
}

func (p *faultyPlane) Health(context.Context) control.Health {
	return control.Health{Quorum: true, Alarms: p.alarms}
}

func (p *faultyPlane) Map(ctx context.Context) (*control.Map, error) {
	if p.mapErr != nil {
		return nil, p.mapErr
	}
	return p.Plane.Map(ctx)
}

// newControlMonitor returns a monitor whose node and control plane have the same map of two shards.
func newControlMonitor(t *testing.T) (*Monitor, *faultyPlane) {
	memory := control.NewMemory().Plane()
	if err := memory.Bootstrap(t.Context(), control.Seed{ClusterID: "c", Shards: 2, Stores: []string{"s"}}); err != nil {
		t.Fatal(err)
	}
	m, err := memory.Map(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	slots, err := m.ShardMap()
	if err != nil {
		t.Fatal(err)
	}
	plane := &faultyPlane{Plane: memory}
	return &Monitor{
		Plane: plane, Local: &hosted.Shards{Map: shard.NewLiveMap(slots)},
		Alarms: alarm.NewBoard(slog.New(slog.DiscardHandler), func() int64 { return 1 }),
	}, plane
}

func TestASplitThatStaysUnpublishedRaisesAnAlarm(t *testing.T) {
	mo, plane := newControlMonitor(t)
	wantAlarms := func(checks, want int) {
		t.Helper()
		for range checks {
			if mo.checkControlPlane(t.Context()); len(mo.Alarms.List()) != want {
				t.Fatalf("the alarms are %v, want %d", mo.Alarms.List(), want)
			}
		}
	}
	splits := []shard.Split{{Parent: 1, Heir: 3, Other: 4, Pivot: 8, Version: 2}, {Parent: 3, Heir: 5, Other: 6, Pivot: 4, Version: 3}}
	for _, s := range splits { // each split gets the whole grace period
		next, err := mo.Local.Map.Current().Apply(s)
		if err != nil {
			t.Fatal(err)
		}
		mo.Local.Map.Publish(next)
		wantAlarms(mapLagChecks, 0)
		wantAlarms(2, 1)
		r, _, err := plane.GetSplit(t.Context())
		r.Split, r.Phase = s, backend.SplitRetiring
		if err := errors.Join(err, plane.PutSplit(t.Context(), r)); err != nil {
			t.Fatal(err)
		}
	}
	wantAlarms(mapLagChecks+1, 0)
}

// A fault of the control plane raises an alarm for as long as it lasts, whether it shows in Health or as an error.
func TestControlPlaneFaultsRaiseAlarms(t *testing.T) { synctest.Test(t, controlPlaneFaultsRaiseAlarms) }

func controlPlaneFaultsRaiseAlarms(t *testing.T) {
	mo, plane := newControlMonitor(t)
	slots := mo.Local.Map.Current()
	for _, c := range []struct {
		alarms []string
		mapErr error
		want   string
	}{
		{nil, nil, ""},
		{[]string{"alarm:NOSPACE"}, nil, "control-plane: alarm:NOSPACE; "},
		{nil, nil, ""},
		{nil, control.ErrUnavailable, "control-plane: " + control.ErrUnavailable.Error() + "; "},
		{nil, control.ErrNoMap, "slot-map: the control plane has lost the slot map; the node continues with its own copy; "},
		{nil, nil, ""},
	} {
		plane.alarms, plane.mapErr = c.alarms, c.mapErr
		mo.checkControlPlane(t.Context())
		got := ""
		for _, a := range mo.Alarms.List() {
			got += fmt.Sprintf("%s: %s; ", a.Name, a.Message)
		}
		if got != c.want {
			t.Errorf("alarms are %q, want %q", got, c.want)
		}
	}
	mo.Local.Map.Publish(shard.EvenMap(slots.Version()+1, slots.Shards()...)) // the node's map now differs from the control plane's
	mo.checkControlPlane(t.Context())
	if all := mo.Alarms.List(); len(all) != 1 || all[0].Name != "slot-map" {
		t.Errorf("alarms are %v", all)
	}
}

// switchingPlane is unavailable until a time, like that of a node whose etcd member has just been removed.
type switchingPlane struct {
	control.Plane
	until time.Time
}

func (p switchingPlane) Map(ctx context.Context) (*control.Map, error) {
	if time.Now().Before(p.until) {
		return nil, control.ErrUnavailable
	}
	return p.Plane.Map(ctx)
}

func TestGivingUpAVoteRaisesNoAlarm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mo, plane := newControlMonitor(t)
		mo.Plane = switchingPlane{plane, time.Now().Add(time.Second)}
		if mo.checkControlPlane(t.Context()); len(mo.Alarms.List()) > 0 {
			t.Errorf("alarms are %v", mo.Alarms.List())
		}
	})
}
