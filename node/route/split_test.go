package route

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/carillon-scheduler/carillon/shard"
)

// splitOfThird returns the map in which the last of three shards has become 4 and 5.
func splitOfThird(t *testing.T) *shard.Map {
	m, err := shard.EvenMap(1, 1, 2, 3).Apply(shard.Split{Parent: 3, Heir: 4, Other: 5, Pivot: 4000, Version: 2})
	if err != nil {
		t.Fatal(err)
	}
	return m
}

func TestARetriedClaimFollowsASplitDuringItsSearch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, a, b, _ := three(t)
		next := splitOfThird(t)
		live := shard.NewLiveMap(next.First())
		a.poller = NewPoller(a.router, PollerConfig{Leaders: a.poller.cfg.Leaders, Map: live})
		c.lead(4, b.store)
		c.lead(5, b.store)
		b.work.add(5, "q", 2)
		first, err := a.poller.Poll(t.Context(), poll("c1", 5, time.Minute))
		if err != nil || len(first) != 2 {
			t.Fatalf("%v, %v", jobs(first), err)
		}
		// A deposed leader still reports the parent, and the child with the leases misses the first query.
		b.electLate(5)
		a.onHeld = func() { live.Publish(next) }
		a.work.add(1, "q", 20)
		retry := poll("c1", 5, time.Minute)
		retry.FirstTry = false
		if again, err := a.poller.Poll(t.Context(), retry); err != nil || !slices.Equal(jobs(again), jobs(first)) {
			t.Errorf("the retry got %v, %v; want %v", jobs(again), err, jobs(first))
		}
	})
}

func TestReleasesGoToTheParentsLeaderUntilAChildHasOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, a, b, parent := three(t)
		c.lead(4, b.store)
		for child, want := range map[uint32]string{4: b.store, 5: parent.store} {
			if got := a.poller.releaseAt(splitOfThird(t), child); got != want {
				t.Errorf("the leases of shard %d go to %s, want %s", child, got, want)
			}
		}
	})
}
