package dispatch_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/carillon-scheduler/carillon/node/dispatch"
	"github.com/carillon-scheduler/carillon/node/dispatch/fair"
)

// checkLoads compares what some parties, and all together, have.
func (w *world) checkLoads(when string, all dispatch.Load, want map[fair.Party]dispatch.Load) {
	w.t.Helper()
	got, sum := w.d.Loads()
	if sum != all {
		w.t.Errorf("%s: in all %+v, want %+v", when, sum, all)
	}
	for p, load := range want {
		if got[p] != load {
			w.t.Errorf("%s: %+v has %+v, want %+v", when, p, got[p], load)
		}
	}
	if len(want) != len(got) {
		w.t.Errorf("%s: %d have something: %+v", when, len(got), got)
	}
}

// Who has work that waits, and who had it started, is counted by tenant and fairness key: whether it went from ready into a
// worker's hands or at once, over takeovers, and for a minute.
func TestLoadsOfTenantsAndKeys(t *testing.T) {
	inWorld(t, 4, dispatch.Config{}, func(t *testing.T, w *world) {
		type (
			party = fair.Party
			load  = dispatch.Load
		)
		acme, hot, cold, other := party{Tenant: "acme"}, party{Tenant: "acme", Queue: "q", Key: "hot"}, party{Tenant: "acme", Queue: "q", Key: "cold"}, party{Tenant: "other"}
		w.create(numbered(30, job{id: "h", tenant: "acme", fairness: "hot"})...)
		w.create(numbered(5, job{id: "c", tenant: "acme", fairness: "cold"})...)
		w.create(numbered(7, job{id: "o", tenant: "other"})...)
		time.Sleep(time.Second)
		waiting := map[party]load{acme: {0, 35}, hot: {0, 30}, cold: {0, 5}, other: {0, 7}}
		w.checkLoads("ready", load{0, 42}, waiting)
		for _, sh := range w.shards {
			w.depose(sh)
		}
		w.checkLoads("deposed", load{}, nil)
		for _, sh := range w.shards {
			w.lead(sh)
		}
		synctest.Wait()
		w.checkLoads("taken over", load{0, 42}, waiting)

		w.complete(w.poll("ready", 42, time.Second)...)
		w.checkLoads("started", load{42, 0}, map[party]load{acme: {35, 0}, hot: {30, 0}, cold: {5, 0}, other: {7, 0}})
		time.Sleep(30 * time.Second)
		w.create(job{id: "later", tenant: "other", in: time.Second})
		w.complete(w.poll("due", 1, 2*time.Second)...)
		w.checkLoads("one more", load{43, 0}, map[party]load{acme: {35, 0}, hot: {30, 0}, cold: {5, 0}, other: {8, 0}})
		time.Sleep(30 * time.Second)
		w.checkLoads("a minute after the first", load{1, 0}, map[party]load{other: {1, 0}})
		time.Sleep(time.Minute)
		w.checkLoads("a minute after all", load{}, nil)
	})
}

// However many keys there are, few are remembered, and a hot one is among them with nearly all that it has.
func TestHotKeyAmongManyOthers(t *testing.T) {
	inWorld(t, 1, dispatch.Config{MaxReady: 1000}, func(t *testing.T, w *world) {
		const others = 6000
		var jobs []job
		for i := range others {
			jobs = append(jobs, job{id: fmt.Sprint("o", i), fairness: fmt.Sprint("key-", i)})
			if i%10 == 0 {
				jobs = append(jobs, job{id: fmt.Sprint("h", i), fairness: "hot"})
			}
		}
		w.create(jobs...)
		time.Sleep(10 * time.Second)
		check := func(when string, n func(dispatch.Load) int64) {
			t.Helper()
			loads, all := w.d.Loads()
			if len(loads) > 7*1024 {
				t.Errorf("%s: %d parties are remembered", when, len(loads))
			}
			if got := n(loads[fair.Party{Tenant: "default"}]); n(all) != int64(len(jobs)) || got != n(all) {
				t.Errorf("%s: %d in all, %d of the only tenant; there are %d", when, n(all), got, len(jobs))
			}
			if got := n(loads[fair.Party{Tenant: "default", Queue: "q", Key: "hot"}]); got < others/10*9/10 || got > others/10 {
				t.Errorf("%s: the hot key has %d of %d", when, got, others/10)
			}
		}
		check("ready", func(l dispatch.Load) int64 { return l.Ready })
		for i, left := 0, len(jobs); left > 0; i++ {
			got := w.poll(fmt.Sprint("c", i), 1000, time.Second)
			if len(got) == 0 {
				t.Fatalf("%d are not to be had", left)
			}
			left -= len(got)
			w.complete(got...)
		}
		check("started", func(l dispatch.Load) int64 { return l.Started })
		if _, all := w.d.Loads(); all.Ready != 0 {
			t.Errorf("%d are ready in the end", all.Ready)
		}
	})
}
