package dispatch_test

import (
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/node/dispatch"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// limit gives queue q limits, and each shard permits.
func (w *world) limit(version uint64, l *storagev1.Limits, concurrency, parts uint32) {
	l.Era = version
	for _, sh := range w.shards {
		w.do(sh.id, &storagev1.Command{PutQueue: &storagev1.QueueSettings{Name: "q", Version: version, Limits: l}})
		if l.Concurrency > 0 || l.Rate != nil {
			w.permit(sh.id, l.Era, 1, concurrency, parts)
		}
	}
	synctest.Wait()
}

func (w *world) permit(shard uint32, era, version uint64, concurrency, parts uint32) {
	w.do(shard, &storagev1.Command{SetPermits: &storagev1.SetPermits{Items: []*storagev1.PermitItem{{
		Of: storagev1.LimitOf_LIMIT_OF_QUEUE, Name: "q", Era: era, Version: version, Concurrency: concurrency, Parts: parts,
	}}}})
}

func TestNoMoreAreLeasedThanPermitted(t *testing.T) {
	var starved atomic.Int32 // counted by the planner
	inWorld(t, 2, dispatch.Config{Starved: func() { starved.Add(1) }}, func(t *testing.T, w *world) {
		w.limit(1, &storagev1.Limits{Concurrency: 10}, 3, 0)
		w.create(numbered(100, job{})...)
		time.Sleep(time.Second)
		got := w.poll("a", 50, time.Second)
		if len(got) != 6 {
			t.Fatalf("%d leased, two shards are permitted three each", len(got))
		}
		if more := w.poll("b", 50, time.Second); len(more) != 0 {
			t.Fatalf("%d more leased", len(more))
		}
		wants := w.d.Wants()
		if len(wants) != 2 || wants[0].Concurrency != 10 || wants[0].Name != "q" || starved.Load() == 0 {
			t.Fatalf("wants %+v, starved %d", wants, starved.Load())
		}
		time.AfterFunc(100*time.Millisecond, func() { w.complete(got[:2]...) })
		if more := w.poll("c", 50, time.Second); len(more) != 2 {
			t.Fatalf("%d leased after two ended", len(more))
		}
		time.AfterFunc(100*time.Millisecond, func() { w.permit(0, 1, 2, 7, 0) })
		if more := w.poll("d", 50, time.Second); len(more) != 4 {
			t.Fatalf("%d leased after four more were permitted", len(more))
		}
		passed := w.d.Stats().PassedOver
		w.limit(2, &storagev1.Limits{}, 0, 0)
		if more := w.poll("e", 100, time.Second); len(more) != 88 {
			t.Fatalf("%d leased without a limit, 88 are left", len(more))
		}
		if passed != 0 {
			t.Errorf("%d picks were passed over", passed)
		}
	})
}

func TestPermitsAreReadAtTakeover(t *testing.T) {
	inWorld(t, 1, dispatch.Config{}, func(t *testing.T, w *world) {
		w.limit(1, &storagev1.Limits{Concurrency: 10}, 3, 0)
		w.create(numbered(20, job{})...)
		time.Sleep(time.Second)
		if got := w.poll("a", 2, time.Second); len(got) != 2 {
			t.Fatal(len(got))
		}
		w.depose(w.shards[0])
		w.lead(w.shards[0])
		if got := w.poll("b", 10, time.Second); len(got) != 1 {
			t.Fatalf("%d leased, one more is permitted", len(got))
		}
		if n := w.d.Stats().PassedOver; n != 0 {
			t.Errorf("%d picks were passed over", n)
		}
	})
}

func TestStartsKeepTheirRate(t *testing.T) {
	inWorld(t, 1, dispatch.Config{}, func(t *testing.T, w *world) {
		w.limit(1, &storagev1.Limits{Rate: &storagev1.Rate{Starts: 10, PerMs: 1000}}, 0, 1)
		w.create(numbered(100, job{})...)
		time.Sleep(time.Second)
		began := time.Now()
		n := 0
		for i := 0; time.Since(began) < 3*time.Second; i++ {
			n += len(w.poll(fmt.Sprint("c", i), 50, 50*time.Millisecond))
		}
		if n < 29 || n > 31 {
			t.Errorf("%d started in 3 s, want 10 a second", n)
		}
		if passed := w.d.Stats().PassedOver; passed > 3 {
			t.Errorf("%d picks were passed over", passed)
		}
	})
}

func TestKeysAreLimited(t *testing.T) {
	inWorld(t, 1, dispatch.Config{}, func(t *testing.T, w *world) {
		w.limit(1, &storagev1.Limits{KeyConcurrency: 2}, 0, 0)
		for key := range 5 {
			w.create(numbered(10, job{id: fmt.Sprint("k", key, "-"), fairness: fmt.Sprint(key), priority: uint32(key)})...)
		}
		time.Sleep(time.Second)
		got := w.poll("a", 50, time.Second)
		if len(got) != 10 {
			t.Fatalf("%d leased, want two of each of five keys", len(got))
		}
		time.AfterFunc(100*time.Millisecond, func() { w.complete(got[0]) })
		more := w.poll("b", 50, time.Second)
		if len(more) != 1 || more[0].Template.FairnessKey != got[0].Template.FairnessKey {
			t.Fatalf("leased %v after one of key %s ended", ids(more), got[0].Template.FairnessKey)
		}
		w.limit(2, &storagev1.Limits{KeyRate: &storagev1.Rate{Starts: 1, PerMs: 1000}}, 0, 0)
		n, began := 0, time.Now()
		for i := 0; time.Since(began) < 3*time.Second; i++ {
			n += len(w.poll(fmt.Sprint("c", i), 50, 100*time.Millisecond))
		}
		if n < 15 || n > 20 {
			t.Errorf("%d started in 3 s, want one a second of each of five keys", n)
		}
		if passed := w.d.Stats().PassedOver; passed > 5 {
			t.Errorf("%d picks were passed over", passed)
		}
	})
}

// A shard that has some of a rate and could use more asks for it, as one does that has none.
func TestALittleOfARateIsTooLittle(t *testing.T) {
	var starved atomic.Int32 // counted by the planner
	inWorld(t, 1, dispatch.Config{Starved: func() { starved.Add(1) }}, func(t *testing.T, w *world) {
		w.limit(1, &storagev1.Limits{Rate: &storagev1.Rate{Starts: 1000, PerMs: 1000}}, 0, 1)
		w.create(numbered(100, job{})...)
		time.Sleep(time.Second)
		w.poll("a", 50, time.Second)
		if wants := w.d.Wants(); starved.Load() == 0 || len(wants) != 1 || !wants[0].Parts {
			t.Errorf("starved %d times, wants %+v", starved.Load(), wants)
		}
		w.permit(0, 1, 2, 0, 25)
		w.poll("b", 10, time.Second)
		starved.Store(0)
		if w.poll("c", 90, 10*time.Millisecond); starved.Load() != 0 {
			t.Errorf("starved %d times with all of the rate", starved.Load())
		}
	})
}

// A backlog without workers is asked for now and then only, not six times a second for ever; with the first one that comes at once.
func TestPermitRequestsStopForAQueueWithoutWorkers(t *testing.T) {
	var starved atomic.Int32 // counted by the planner
	inWorld(t, 1, dispatch.Config{Starved: func() { starved.Add(1) }}, func(t *testing.T, w *world) {
		w.limit(1, &storagev1.Limits{Concurrency: 1}, 0, 0)
		w.create(numbered(5, job{})...)
		time.Sleep(time.Second)
		starved.Store(0)
		wanted := 0
		for range 300 {
			time.Sleep(100 * time.Millisecond)
			wanted += len(w.d.Wants())
		}
		if n := starved.Swap(0); n != 3 || wanted < 3 || wanted > 6 {
			t.Errorf("in 30 s it starved %d times, and had wants at %d of 300 looks", n, wanted)
		}
		for _, come := range []func(){func() { w.poll("a", 1, 100*time.Millisecond) }, func() { w.d.SetInterest("other", []string{"q"}) }} {
			time.Sleep(2 * time.Second)
			come()
			time.Sleep(100 * time.Millisecond)
			if n, wants := starved.Swap(0), w.d.Wants(); n == 0 || len(wants) != 1 {
				t.Errorf("with a worker it starved %d times, and wants %+v", n, wants)
			}
		}
	})
}

// A shard that has a part of a tenant's rate, and work of it that waits for its turn, wants to keep it. Parts went round and round
// otherwise, and the tenant lost turns far below its rate.
func TestAShardKeepsATenantsPermitsUntilItIsPicked(t *testing.T) {
	inWorld(t, 2, dispatch.Config{}, func(t *testing.T, w *world) {
		l := &storagev1.Limits{Era: 1, Rate: &storagev1.Rate{Starts: 40, PerMs: 1000}}
		for _, sh := range w.shards {
			w.do(sh.id, &storagev1.Command{PutTenant: &storagev1.TenantSettings{Name: "default", Version: 1, Limits: l}})
		}
		w.do(0, &storagev1.Command{SetPermits: &storagev1.SetPermits{Items: []*storagev1.PermitItem{{
			Of: storagev1.LimitOf_LIMIT_OF_TENANT, Name: "default", Era: 1, Version: 1, Parts: 1,
		}}}})
		w.create(numbered(40, job{})...)
		time.Sleep(time.Second)
		if wants := w.d.Wants(); len(wants) != 2 || wants[0].Parts || !wants[1].Parts {
			t.Errorf("without a worker they want %+v", wants)
		}
		w.poll("a", 1, time.Second)
		if wants := w.d.Wants(); len(wants) != 2 || !wants[0].Parts || !wants[1].Parts {
			t.Errorf("with a worker they want %+v", wants)
		} else if wants[0].OldestMS <= wants[1].OldestMS {
			t.Errorf("who has just had a start stands before who has had none: %+v", wants)
		}
	})
}

// An urgent execution in a shard without permits is passed over as long as those that have some start others; the keeper is told.
func TestPassedOverShardsAreReported(t *testing.T) {
	inWorld(t, 2, dispatch.Config{}, func(t *testing.T, w *world) {
		w.limit(1, &storagev1.Limits{Concurrency: 1}, 0, 0)
		w.permit(0, 1, 2, 1, 0)
		w.create(numbered(40, job{tenant: "flood"})...)
		time.Sleep(time.Second)
		passedOver := func() (shards []uint32) {
			for _, want := range w.d.Wants() {
				if want.PassedOver {
					shards = append(shards, want.Shard)
				}
			}
			return shards
		}
		if got := w.poll("a", 1, time.Second); len(got) != 1 {
			t.Fatal(got)
		}
		if shards := passedOver(); len(shards) > 0 {
			t.Fatalf("%v are passed over, though all have the same", shards)
		}
		urgent := job{tenant: "vip", priority: 9}
		for urgent.id = "u"; w.ShardOf(urgent.tenant, urgent.id) != 1; {
			urgent.id += "u"
		}
		w.create(urgent)
		time.Sleep(100 * time.Millisecond)
		if shards := passedOver(); !slices.Equal(shards, []uint32{1}) {
			t.Fatalf("%v are passed over, what is urgent waits in shard 1", shards)
		}
	})
}

// What limits hold back is nothing for workers at other nodes; they are told as soon as it may start.
func TestHintsGoByLimits(t *testing.T) {
	var hints atomic.Int32
	inWorld(t, 1, dispatch.Config{Hint: func(string, []string) { hints.Add(1) }}, func(t *testing.T, w *world) {
		w.limit(1, &storagev1.Limits{Concurrency: 1}, 1, 0)
		w.create(numbered(2, job{})...)
		time.Sleep(time.Second)
		got := w.poll("a", 1, 0)
		w.d.SetInterest("other", []string{"q"})
		time.Sleep(time.Second)
		if n := hints.Load(); len(got) != 1 || n != 0 {
			t.Fatalf("%d leased; %d hints of what may not start", len(got), n)
		}
		w.complete(got...)
		time.Sleep(10 * time.Millisecond)
		if hints.Load() != 1 {
			t.Fatalf("%d hints when one may start", hints.Load())
		}
	})
}

func TestWhatHasLostItsPermitsIsNotPicked(t *testing.T) {
	inWorld(t, 1, dispatch.Config{}, func(t *testing.T, w *world) {
		w.limit(1, &storagev1.Limits{Concurrency: 10}, 3, 0)
		w.create(numbered(10, job{})...)
		time.Sleep(time.Second)
		w.permit(0, 1, 2, 0, 0)
		if got := w.poll("a", 1, time.Second); len(got) != 0 || w.d.Stats().PassedOver != 0 {
			t.Errorf("%v are leased, %d picks were passed over", ids(got), w.d.Stats().PassedOver)
		}
	})
}

// What was picked counts as running until it is decided on. If it is gone by then, what that held back starts.
func TestPicksThatDoNotStartThrottleNothing(t *testing.T) {
	hourly := &storagev1.Rate{Starts: 1, PerMs: time.Hour.Milliseconds()}
	for name, settings := range map[string]*storagev1.Command{
		"key concurrency": {PutQueue: &storagev1.QueueSettings{Name: "q", Version: 1, Limits: &storagev1.Limits{Era: 1, KeyConcurrency: 1}}},
		"key rate":        {PutQueue: &storagev1.QueueSettings{Name: "q", Version: 1, Limits: &storagev1.Limits{Era: 1, KeyRate: hourly}}},
		"tenant rate":     {PutTenant: &storagev1.TenantSettings{Name: "default", Version: 1, Limits: &storagev1.Limits{Era: 1, Rate: hourly}}},
	} {
		t.Run(name, func(t *testing.T) { pickWhatIsGone(t, settings) })
	}
}

func pickWhatIsGone(t *testing.T, settings *storagev1.Command) {
	inWorld(t, 1, dispatch.Config{}, func(t *testing.T, w *world) {
		w.settings(settings)
		w.create(job{id: "gone", priority: 9, fairness: "a"}, job{id: "next", fairness: "a", in: time.Hour})
		time.Sleep(time.Second)
		w.ask()
		w.held.Store(true)
		hash := []byte("0123456789abcdef")
		for _, cmd := range []*storagev1.Command{
			{DeleteJob: &storagev1.DeleteJob{Tenant: "default", JobId: "gone", Hash: hash}},
			{TriggerJob: &storagev1.TriggerJob{Tenant: "default", JobId: "next", Discriminator: "now", Hash: hash}},
		} {
			w.Propose(0, cmd, func(result.Result, error) {})
		}
		time.AfterFunc(100*time.Millisecond, func() {
			w.held.Store(false)
			w.signal()
		})
		got := w.poll("a", 1, time.Second)
		if len(got) != 1 || got[0].JobId != "next" || w.d.Stats().PassedOver != 1 {
			t.Errorf("leased %v, %d picks were passed over; want the next one of the key", ids(got), w.d.Stats().PassedOver)
		}
	})
}
