package admission

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/store"
)

// quotaScene is a node's sums, and the rows of the shards that it leads.
type quotaScene struct {
	*quotas
	rows map[uint32][]result.UsageRef
	fail error
	now  time.Time
}

func newQuotaScene() *quotaScene {
	s := &quotaScene{rows: map[uint32][]result.UsageRef{}, now: time.Now()}
	s.quotas = &quotas{
		maybeUncounted: map[shardTenant]bool{},
		self:           "here", uncounted: loop.NewSignal(), unread: map[uint32]uint64{}, led: map[uint32]map[string]result.UsageRef{},
		reported: map[string]map[string]*reportedUsage{}, taken: map[string]*reservation{},
		read:      func(shard uint32) ([]result.UsageRef, error) { return s.rows[shard], s.fail },
		dueTimers: func(string) int64 { return 0 },
	}
	return s
}

// has is what a shard has of tenant acme, which may have 10 pending jobs and 100 stored bytes.
func has(pending, bytes int64, isCounted bool) result.UsageRef {
	return result.UsageRef{
		Tenant:   "acme",
		Settings: &storagev1.TenantSettings{Name: "acme", Version: 1, Quota: &storagev1.Quota{MaxPendingJobs: 10, MaxStoredBytes: 100}},
		Usage:    &storagev1.Usage{PendingJobs: pending, StoredBytes: bytes, Counted: isCounted},
	}
}

// create takes room for a job that goes to a leader.
func (s *quotaScene) create(leader string) (full string, done func(made bool)) {
	full, done, _ = s.take(leader, "acme", rows.Usage{PendingJobs: 1, StoredBytes: 1}, s.now)
	return full, done
}

// room is how many jobs could come at once.
func (s *quotaScene) room() (n int) {
	var all []func(bool)
	for ; n < 1000; n++ {
		full, done := s.create("here")
		if full != "" {
			break
		}
		all = append(all, done)
	}
	for _, done := range all {
		done(false)
	}
	return n
}

func (s *quotaScene) wantRoom(t *testing.T, want int, when string) {
	t.Helper()
	if got := s.room(); got != want {
		t.Errorf("%s: room for %d jobs, want %d", when, got, want)
	}
}

// What calls under way have taken counts until they have their answer, when the shard's usage has it.
func TestQuotaCountsRequestsInFlight(t *testing.T) {
	s := newQuotaScene()
	s.wantRoom(t, 1000, "without a quota")
	s.established(1, 5)
	s.established(2, 5)
	s.rows[1], s.rows[2] = []result.UsageRef{has(4, 10, true)}, []result.UsageRef{has(3, 10, true)}
	if err := s.readNew(); err != nil {
		t.Fatal(err)
	}
	s.wantRoom(t, 3, "with 7 of 10")
	_, done := s.create("here")
	s.wantRoom(t, 2, "with a call under way")
	s.applied(1, []result.UsageRef{has(5, 11, true)})
	done(true)
	s.wantRoom(t, 2, "when it is answered")
	s.applied(2, []result.UsageRef{has(3, 90, true)})
	full, _ := s.create("here")
	if want := `tenant "acme" has 101 of 100 stored bytes; wait until it has less, or raise its quota`; full != want {
		t.Errorf("%s; want %s", full, want)
	}
	// A trigger makes no job.
	s.applied(2, []result.UsageRef{has(50, 0, true)})
	if full, _, _ := s.take("here", "acme", rows.Usage{ReadyExecutions: 1}, s.now); full != "" {
		t.Error(full)
	}
	if full, _ := s.create("here"); !strings.Contains(full, "55 of 10 pending jobs") {
		t.Error(full)
	}
	s.applied(1, []result.UsageRef{{Tenant: "acme"}})
	s.applied(2, []result.UsageRef{{Tenant: "acme"}})
	s.wantRoom(t, 1000, "when the quota is gone")
}

// Who finds no room because of calls under way waits for what they make, but no longer than its timeout, and not at all if the
// tenant has as much as it may have anyway.
func TestQuotaWaitsForRequestsInFlight(t *testing.T) {
	for _, test := range []struct {
		name      string
		end       func(s *quotaScene, done func(bool))
		timeout   time.Duration
		want      string
		wantAfter time.Duration
	}{
		{name: "a retry", end: func(_ *quotaScene, done func(bool)) { done(false) }, timeout: time.Minute, wantAfter: time.Second},
		{name: "a new job", end: func(s *quotaScene, done func(bool)) {
			s.applied(1, []result.UsageRef{has(10, 0, true)})
			done(true)
		}, timeout: time.Minute, wantAfter: time.Second, want: `tenant "acme" has 10 of 10 pending jobs; wait until it has less, or raise its quota`},
		{name: "no answer", end: func(*quotaScene, func(bool)) {}, timeout: time.Minute, wantAfter: time.Minute,
			want: `tenant "acme" has 10 of 10 pending jobs; wait until it has less, or raise its quota`},
		{name: "no timeout", end: func(*quotaScene, func(bool)) {}, want: `tenant "acme" has 10 of 10 pending jobs; wait until it has less, or raise its quota`},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newQuotaScene()
				s.established(1, 5)
				s.applied(1, []result.UsageRef{has(9, 0, true)})
				_, done := s.create("here")
				time.AfterFunc(time.Second, func() { test.end(s, done) })
				start := time.Now()
				full, _ := s.await(t.Context(), test.timeout, "here", "acme", rows.Usage{PendingJobs: 1})
				if after := time.Since(start); full != test.want || after != test.wantAfter {
					t.Errorf("answered %q after %s; want %q after %s", full, after, test.want, test.wantAfter)
				}
			})
		})
	}
}

// Rows of a shard that comes here are read before anything is let in, and are never newer than what entries bring.
func TestQuotaAfterATakeover(t *testing.T) {
	s := newQuotaScene()
	s.established(1, 5)
	s.rows[1] = []result.UsageRef{has(4, 0, true)}
	s.applied(1, []result.UsageRef{has(8, 0, true)})
	s.fail = store.ErrReplaced
	if err := s.readNew(); err != nil || len(s.unread) != 1 {
		t.Fatalf("%v, unread %v", err, s.unread)
	}
	s.fail = errors.New("disk")
	if err := s.readNew(); !errors.Is(err, s.fail) {
		t.Fatal(err)
	}
	s.fail = nil
	if err := s.readNew(); err != nil || len(s.unread) != 0 {
		t.Fatalf("%v, unread %v", err, s.unread)
	}
	s.wantRoom(t, 2, "with 8 of 10")
	s.steppedDown(1)
	s.applied(1, []result.UsageRef{has(8, 0, true)})
	s.wantRoom(t, 1000, "when the shard has gone")
	if s.metered(s.now); s.busy.Load() {
		t.Error("a node that knows of no quota looks for them")
	}
}

// What has come since the quota was set counts at once: a tenant that had nothing is held to it from its first job on.
func TestQuotaHoldsWhileItIsCounted(t *testing.T) {
	s := newQuotaScene()
	s.established(1, 5)
	s.established(2, 5)
	s.applied(1, []result.UsageRef{has(7, 0, false)})
	s.applied(2, []result.UsageRef{has(-3, -100, false)})
	s.wantRoom(t, 3, "with 7 new jobs of 10")
}

// What is not counted yet lets work in; it is told, and roused for.
func TestQuotaBeforeCounting(t *testing.T) {
	s := newQuotaScene()
	s.established(1, 5)
	s.established(2, 5)
	s.applied(1, []result.UsageRef{has(-3, -100, false)})
	s.applied(2, []result.UsageRef{has(6, 0, true)})
	select {
	case <-s.uncounted:
	default:
		t.Error("nobody is asked to count")
	}
	if got := s.toCount(); len(got) != 1 || !slices.Equal(got[1], []string{has(0, 0, false).Tenant}) {
		t.Errorf("shards to count are %v", got)
	}
	s.wantRoom(t, 4, "with one shard counted")
	if told := s.metered(s.now).GetTenants(); len(told) != 1 || told[0].GetUsage().GetCounted() || told[0].GetUsage().GetPendingJobs() != 6 {
		t.Errorf("told is %v", told)
	}
	s.applied(1, []result.UsageRef{has(1, 0, true)})
	if got := s.toCount(); len(got)+len(s.maybeUncounted) > 0 {
		t.Errorf("after the count, %v is still to be counted and %v to be checked", got, s.maybeUncounted)
	}
}

// Other nodes' shards count as they last told, with what was let in here for them since; silence is forgotten.
func TestQuotaOfOtherNodes(t *testing.T) {
	s := newQuotaScene()
	tell := func(store string, version uint64, pending int64) {
		s.learn(store, &clusterv1.MeteredTenants{Tenants: []*clusterv1.MeteredTenant{{
			Tenant: "acme", Version: version, Quota: &storagev1.Quota{MaxPendingJobs: 10 * version},
			Usage: &storagev1.Usage{PendingJobs: pending, Counted: true},
		}}}, s.now)
	}
	tell("b", 1, 3)
	tell("c", 1, 4)
	s.wantRoom(t, 3, "with 7 of 10 elsewhere")
	for range 2 {
		_, done := s.create("b")
		done(true)
		_, done = s.create("b")
		done(false) // a retry
	}
	s.wantRoom(t, 1, "with two let in for another node")
	tell("b", 1, 5)
	s.wantRoom(t, 1, "when it has told of them")
	tell("c", 2, 4)
	s.wantRoom(t, 11, "with a newer quota")
	s.now = s.now.Add(usageTTL + 1)
	tell("b", 2, 5)
	s.wantRoom(t, 15, "when a node is silent")
	s.metered(s.now)
	if got := slices.Collect(maps.Keys(s.reported)); !slices.Equal(got, []string{"b"}) {
		t.Errorf("nodes remembered: %v", got)
	}
}

// What a node told of tenants that its shards have no more is taken back.
func TestRemovedUsageIsReportedAsZero(t *testing.T) {
	last := []*clusterv1.MeteredTenant{{Tenant: "a", Usage: &storagev1.Usage{PendingJobs: 3}}, {Tenant: "b"}}
	gone := goneSince(last, []*clusterv1.MeteredTenant{{Tenant: "b"}})
	if len(gone) != 1 || gone[0].Tenant != "a" || gone[0].Usage.PendingJobs != 0 || !gone[0].Usage.Counted {
		t.Errorf("%v", gone)
	}
}

// What a tenant has in shards that are not led yet would be room for more.
func TestASingleNodeRejectsWorkUntilItLeadsAllShards(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := func(clustered bool) *Controller {
			local := &hosted.Shards{Store: "here", Map: shard.NewLiveMap(shard.EvenMap(1, 1, 2))}
			n := &Controller{pressure: newPressure(), disks: &disks{}, quotas: newQuotas(local, clustered)}
			n.quotas.established(1, 1)
			return n
		}
		admits := func(n *Controller, want bool, when string) {
			t.Helper()
			if err := n.Admit(1, "q", 5); (err == nil) != want {
				t.Errorf("%s: new work is answered with %v", when, err)
			}
		}
		n := start(false)
		admits(n, false, "one of two shards is led")
		n.quotas.established(2, 1)
		admits(n, true, "both are")
		n = start(true)
		admits(n, false, "the usage on other nodes is unknown")
		n.quotas.awaitPeers(t.Context(), func(context.Context) ([]*storagev1.TenantSettings, error) { return nil, nil }, nil)
		admits(n, true, "others may lead the rest")
		n = start(false)
		time.Sleep(time.Minute)
		admits(n, true, "a shard stays away")
	})
}

// A node among others waits for what they tell, but only where there are quotas, and not long.
func TestQuotaOfANodeThatStartsAmongOthers(t *testing.T) {
	const ms, never = time.Millisecond, time.Hour
	const pollInterval = 100 * ms // of loop.Until
	metered := has(0, 0, true).Settings
	for name, c := range map[string]struct {
		tenant                 *storagev1.TenantSettings // nil: the control plane is silent
		firstLed, allLed, told time.Duration
		want                   time.Duration
	}{
		"no quotas":               {&storagev1.TenantSettings{Name: "acme"}, never, never, never, 0},
		"the others tell":         {metered, 0, 0, 400 * ms, 400 * ms},
		"one is silent":           {metered, 0, 0, never, usageTTL},
		"a shard stays away":      {metered, 0, never, 400 * ms, usageTTL},
		"told before it led":      {metered, 0, 600 * ms, 400 * ms, usageTTL},
		"the others come late":    {metered, time.Minute, time.Minute, time.Minute + 400*ms, time.Minute + 400*ms},
		"no word of the settings": {nil, 0, 0, 1400 * ms, 1400 * ms},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newQuotaScene()
				s.shards = shard.NewLiveMap(shard.EvenMap(1, 1, 2))
				s.awaitingPeers.Store(true)
				defer time.AfterFunc(c.told, func() {
					s.learn("there", &clusterv1.MeteredTenants{Tenants: []*clusterv1.MeteredTenant{{Tenant: "acme"}}}, time.Now())
				}).Stop()
				s.awaitPeers(t.Context(), func(ctx context.Context) ([]*storagev1.TenantSettings, error) {
					if c.tenant == nil {
						<-ctx.Done()
					}
					return []*storagev1.TenantSettings{c.tenant}, ctx.Err()
				}, func([]uint32) (stores []string) {
					if time.Since(s.now) >= c.firstLed {
						stores = append(stores, "here")
					}
					if time.Since(s.now) >= c.allLed {
						stores = append(stores, "there")
					}
					return stores
				})
				if took := time.Since(s.now); s.starting() || took < c.want || took > c.want+pollInterval {
					t.Errorf("starting is %v after %v; want it over after %v", s.starting(), took, c.want)
				}
			})
		})
	}
}

func TestQuotaCountsWorkForALeaderThatHasNotReportedYet(t *testing.T) {
	s := newQuotaScene()
	s.established(1, 5)
	s.applied(1, []result.UsageRef{has(4, 10, true)})
	for _, made := range []bool{true, false, true} {
		_, done := s.create("there")
		done(made)
	}
	s.wantRoom(t, 4, "with 4 here and 2 made there")
}

func TestAStartingNodeWaitsForTheShardsOfANewMap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		live := shard.NewLiveMap(shard.EvenMap(1, 1))
		q := newQuotas(&hosted.Shards{Map: live}, false)
		live.Publish(shard.EvenMap(2, 2, 3))
		for _, id := range []uint32{1, 2, 3} {
			if q.established(id, 1); q.starting() != (id < 3) {
				t.Errorf("after shard %d is led, starting is %v", id, q.starting())
			}
		}
	})
}
