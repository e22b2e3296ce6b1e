package dispatch_test

import (
	"cmp"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	"github.com/carillon-scheduler/carillon/node/dispatch"
	"github.com/carillon-scheduler/carillon/node/dispatch/shares"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// ask gets the shards what they want of limits, as a node does.
func (w *world) ask() { w.exchangePermits(w.do) }

func (w *world) exchangePermits(do func(uint32, *storagev1.Command) result.Result) *shares.Asking {
	var shards []uint32
	for _, sh := range w.shards {
		shards = append(shards, sh.id)
	}
	asking := shares.NewAsking(w.d.Wants(), shards, w.ShardOf)
	for words := asking.Next(); len(words) > 0; words = asking.Next() {
		results := make([]result.Result, len(words))
		for i, word := range words {
			results[i] = do(word.Shard, word.Command)
		}
		asking.Answered(results)
	}
	return asking
}

// work has workers, more than any limit allows, start n executions of about 200 ms each. It returns them, and how long that took
// on the world's clock, which is synctest's.
func (w *world) work(n int) (started []*storagev1.Execution, took time.Duration) {
	return w.workOn(slices.Repeat([]string{"q"}, 30), n)
}

// workOn is work by one worker for each element of queues.
func (w *world) workOn(queues []string, n int) (started []*storagev1.Execution, took time.Duration) {
	var (
		mu      sync.Mutex
		workers sync.WaitGroup
	)
	began := time.Now()
	goesOn := func() bool {
		mu.Lock()
		defer mu.Unlock()
		return len(started) < n && time.Since(began) < 10*time.Minute
	}
	for worker, queue := range queues {
		workers.Go(func() {
			for claim := 0; goesOn(); claim++ {
				req := backend.PollRequest{ClaimID: fmt.Sprint(worker, "-", claim), Worker: "w", Queues: []string{queue}, Max: 1, Wait: time.Second}
				for _, e := range w.pollFor(req) {
					mu.Lock()
					started = append(started, e)
					mu.Unlock()
					time.Sleep(time.Duration(150+worker*100/len(queues)) * time.Millisecond)
					w.complete(e)
				}
			}
		})
	}
	for ; goesOn(); time.Sleep(dispatch.AskingPace) {
		w.ask()
	}
	took = time.Since(began)
	workers.Wait()
	if len(started) < n {
		w.t.Fatalf("only %d have started", len(started))
	}
	return started[:n], took
}

func rateOf(perSecond uint32) *storagev1.Limits {
	return &storagev1.Limits{Era: 1, Rate: &storagev1.Rate{Starts: perSecond, PerMs: 1000}}
}

func isOfB(e *storagev1.Execution) bool { return e.JobId[0] == '{' }

// isSampled reports whether to run a cell of a table of combinations. The full tier runs every cell, and the others run every third
// diagonal, which includes each row and each column.
func isSampled(row, column int) bool { return (row+column)%testtier.Size(3, 1) == 0 }

// Party A has an old backlog in all shards, B a younger one in a single shard. Whatever the limit, B has its share, and the limit is used.
func TestSharesHoldUnderLimits(t *testing.T) {
	testtier.Slow(t)
	strict := &storagev1.PriorityShares{Strict: true, FloorPercent: 10}
	for row, parties := range []struct {
		name    string
		a, b    job
		shares  *storagev1.PriorityShares
		percent int
	}{
		{name: "tenants", a: job{tenant: "a"}, b: job{tenant: "b"}, percent: 50},
		{name: "keys", a: job{fairness: "a"}, b: job{fairness: "b"}, percent: 50},
		{name: "urgent", a: job{priority: 5}, b: job{priority: 9}, percent: 83},
		{name: "not urgent", a: job{priority: 9}, b: job{priority: 7}, percent: 31},
		{name: "strict, urgent", a: job{priority: 0}, b: job{priority: 9}, shares: strict, percent: 90},
		{name: "strict, floor", a: job{priority: 9}, b: job{priority: 0}, shares: strict, percent: 10},
	} {
		for column, limit := range []struct {
			name string
			// ofTenant are A's and B's tenant's.
			limits, ofTenant *storagev1.Limits
			perSecond        float64
		}{
			{"one at once", &storagev1.Limits{Era: 1, Concurrency: 1}, nil, 5},
			{"20 at once", &storagev1.Limits{Era: 1, Concurrency: 20}, nil, 100},
			{"a rate", rateOf(100), nil, 100},
			{"both", &storagev1.Limits{Era: 1, Concurrency: 10, Rate: rateOf(1000).Rate}, nil, 50},
			{"a tenant's small rate", nil, rateOf(10), 10},
			{"a tenant's rate", nil, rateOf(100), 100},
		} {
			if limit.ofTenant != nil && parties.a.tenant != parties.b.tenant || !isSampled(row, column) {
				continue
			}
			t.Run(parties.name+", "+limit.name, func(t *testing.T) {
				inWorld(t, 16, dispatch.Config{}, func(t *testing.T, w *world) {
					w.settings(&storagev1.Command{PutQueue: &storagev1.QueueSettings{Name: "q", Version: 1, Shares: parties.shares, Limits: limit.limits}})
					w.settings(&storagev1.Command{PutTenant: &storagev1.TenantSettings{Name: "t", Version: 1, Limits: limit.ofTenant}})
					a, b := parties.a, parties.b
					a.tenant, b.tenant = cmp.Or(a.tenant, "t"), cmp.Or(b.tenant, "t")
					a.id, b.id, b.in = "a", "{b}", time.Second
					n := max(testtier.Size(300, 500), testtier.Size(8, 20)*int(limit.perSecond))
					if parties.percent <= 10 {
						n *= 2 // the order of the workers' goroutines moves a few starts, which is much of a small share
					}
					w.create(slices.Concat(numbered(n+200, a), numbered(n+200, b))...)
					time.Sleep(2 * time.Second)
					started, took := w.work(n)
					rate := float64(n) / took.Seconds()
					t.Logf("B has %d of %d; %.1f start a second", countBy(started, isOfB)[true], n, rate)
					checkShares(t, countBy(started, isOfB), map[bool]int{true: parties.percent, false: 100 - parties.percent})
					if rate < 0.9*limit.perSecond {
						t.Errorf("%.1f start a second, of %.0f that may", rate, limit.perSecond)
					}
				})
			})
		}
	}
}

// A key or tenant that is at its limit shares its starts among its priorities as the queue says: alone, and beside a tenant that fills one of them.
func TestALimitOfAKeyOrTenantKeepsItsPrioritiesShares(t *testing.T) {
	testtier.Slow(t)
	for row, limit := range []struct {
		name            string
		queue, ofTenant *storagev1.Limits
		// lowTag is where the lower priority waits, the higher one under {high}.
		lowTag string
	}{
		{"key concurrency", &storagev1.Limits{Era: 1, KeyConcurrency: 2}, nil, "{high}"},
		{"key rate", &storagev1.Limits{Era: 1, KeyRate: rateOf(20).Rate}, nil, "{high}"},
		{"tenant rate", nil, rateOf(20), "{high}"},
		{"tenant rate, two shards", nil, rateOf(20), "{low}"},
	} {
		for column, c := range []struct {
			name   string
			beside []job
			shares *storagev1.PriorityShares
			want   map[uint32]int
		}{
			{"alone", nil, nil, map[uint32]int{9: 75, 5: 15}},
			{"beside its lower one", numbered(2000, job{id: "b", tenant: "b", priority: 5}), nil, map[uint32]int{9: 75, 5: 15}},
			{"beside its higher one", numbered(2000, job{id: "b", tenant: "b", priority: 9}), nil, map[uint32]int{9: 75, 5: 15}},
			{"strict", numbered(2000, job{id: "b", tenant: "b", priority: 5}), &storagev1.PriorityShares{Strict: true, FloorPercent: 10}, map[uint32]int{9: 90, 5: 10}},
		} {
			if !isSampled(row, column) {
				continue
			}
			t.Run(limit.name+", "+c.name, func(t *testing.T) {
				inWorld(t, 8, dispatch.Config{}, func(t *testing.T, w *world) {
					w.settings(&storagev1.Command{PutQueue: &storagev1.QueueSettings{Name: "q", Version: 1, Shares: c.shares, Limits: limit.queue}})
					w.settings(&storagev1.Command{PutTenant: &storagev1.TenantSettings{Name: "a", Version: 1, Limits: limit.ofTenant}})
					w.create(slices.Concat(c.beside,
						numbered(400, job{id: "{high}9-", tenant: "a", fairness: "k", priority: 9}),
						numbered(400, job{id: limit.lowTag + "5-", tenant: "a", fairness: "k", priority: 5}))...)
					time.Sleep(time.Second)
					started, _ := w.work(max(200, len(c.beside)))
					ofA := slices.DeleteFunc(started, func(e *storagev1.Execution) bool { return e.Tenant != "a" })
					if len(ofA) < 100 {
						t.Errorf("only %d of the limited party have started", len(ofA))
					}
					checkShares(t, countBy(ofA, priorityOf), c.want)
				})
			})
		}
	}
}

// Where workers are what is scarce, the one part of a tenant's rate goes to its priorities by their shares, and does not stay with one that waits for its turn
// among many tenants.
func TestARateThatIsNotUsedUp(t *testing.T) {
	testtier.Slow(t)
	for _, c := range []struct {
		others int
		// high and low are how many of 1,200 turns its priorities 9 and 5 are to have at least.
		high, low int
	}{{0, 900, 180}, {200, 400, 1}} {
		t.Run(fmt.Sprint("beside ", c.others), func(t *testing.T) {
			inWorld(t, 8, dispatch.Config{}, func(t *testing.T, w *world) {
				w.settings(&storagev1.Command{PutTenant: &storagev1.TenantSettings{Name: "a", Version: 1, Limits: rateOf(79)}})
				jobs := slices.Concat(numbered(1200, job{id: "{high}", tenant: "a", priority: 9}), numbered(1200, job{id: "{low}", tenant: "a", priority: 5}))
				for i := range c.others {
					jobs = append(jobs, numbered(10, job{id: "o", tenant: fmt.Sprint("o", i), priority: 5})...)
				}
				w.create(jobs...)
				time.Sleep(time.Second)
				had := map[string]int{}
				for turn := range 1200 {
					w.ask()
					for _, e := range w.poll(fmt.Sprint(turn), 1, 0) {
						had[fmt.Sprint(e.Tenant, e.Template.Priority)]++
						w.complete(e)
					}
					time.Sleep(50 * time.Millisecond)
				}
				if had["a9"] < c.high || had["a5"] < c.low {
					t.Errorf("priority 9 had %d turns, and 5 had %d; want %d and %d at least", had["a9"], had["a5"], c.high, c.low)
				}
			})
		})
	}
}

// A tenant that has all its turns in one shard is never next in another, where its other key waits.
func TestAKeyBehindAnotherTenantHasADeficit(t *testing.T) {
	inWorld(t, 8, dispatch.Config{}, func(t *testing.T, w *world) {
		w.settings(&storagev1.Command{PutQueue: &storagev1.QueueSettings{Name: "q", Version: 1, Limits: &storagev1.Limits{Era: 1, Concurrency: 2}}})
		w.create(slices.Concat(numbered(400, job{id: "{l}", tenant: "b", fairness: "l"}), numbered(800, job{id: "a", tenant: "a", in: 100 * time.Millisecond}),
			numbered(400, job{id: "{z}", tenant: "b", fairness: "z", in: 200 * time.Millisecond}))...)
		time.Sleep(time.Second)
		started, _ := w.work(500)
		checkShares(t, countBy(started, func(e *storagev1.Execution) string { return e.Template.FairnessKey }), map[string]int{"": 2, "l": 1, "z": 1})
	})
}

// A key that its own limit holds back after each start gets the tenant's rate back soon, not only after the other shards' second.
func TestALimitedKeyHasItsTenantsRateBack(t *testing.T) {
	inWorld(t, 8, dispatch.Config{}, func(t *testing.T, w *world) {
		w.settings(&storagev1.Command{PutQueue: &storagev1.QueueSettings{Name: "q", Version: 1, Limits: &storagev1.Limits{Era: 1, KeyConcurrency: 1}}})
		w.settings(&storagev1.Command{PutTenant: &storagev1.TenantSettings{Name: "a", Version: 1, Limits: rateOf(10)}})
		w.create(slices.Concat(numbered(300, job{id: "a", tenant: "a"}), numbered(300, job{id: "{k}", tenant: "a", fairness: "k", in: time.Second}))...)
		time.Sleep(2 * time.Second)
		started, took := w.work(200)
		if ofKey := countBy(started, isOfB)[true]; ofKey < 50 || took > 22*time.Second {
			t.Errorf("the key had %d of 200 starts, which took %v", ofKey, took)
		}
	})
}

// A tenant that has used up its rate in one queue is not picked in another.
func TestATenantIsThrottledInAllItsQueues(t *testing.T) {
	inWorld(t, 1, dispatch.Config{}, func(t *testing.T, w *world) {
		w.settings(&storagev1.Command{PutTenant: &storagev1.TenantSettings{Name: "a", Version: 1, Limits: rateOf(1)}})
		w.create(slices.Concat(numbered(5, job{id: "q", tenant: "a"}), numbered(5, job{id: "r", tenant: "a", queue: "r"}))...)
		time.Sleep(time.Second)
		w.ask()
		if got := w.pollFor(backend.PollRequest{ClaimID: "a", Worker: "w", Queues: []string{"q", "r"}, Max: 10, Wait: time.Second}); len(got) != 1 || w.d.Stats().PassedOver != 0 {
			t.Errorf("%v are leased, %d picks were passed over", ids(got), w.d.Stats().PassedOver)
		}
	})
}

// A priority is owed nothing for the time in which a key's or tenant's limit held it back.
func TestThrottlingCreatesNoDeficitTowardOthers(t *testing.T) {
	inWorld(t, 1, dispatch.Config{}, func(t *testing.T, w *world) {
		w.settings(&storagev1.Command{PutTenant: &storagev1.TenantSettings{Name: "a", Version: 1, Limits: rateOf(30)}})
		w.settings(&storagev1.Command{PutQueue: &storagev1.QueueSettings{Name: "q", Version: 1, Limits: &storagev1.Limits{Era: 1, KeyConcurrency: 1}}})
		w.create(numbered(2, job{id: "low", tenant: "a", fairness: "k", priority: 5})...)
		time.Sleep(time.Second)
		w.ask()
		first := w.poll("first", 1, time.Second)
		w.create(numbered(400, job{id: "high", tenant: "a", priority: 9})...)
		w.work(200)
		w.complete(first...)
		w.work(1)
		w.create(slices.Concat(numbered(60, job{id: "l", tenant: "b", priority: 5}), numbered(60, job{id: "h", tenant: "b", priority: 9}))...)
		time.Sleep(time.Second)
		checkShares(t, countBy(w.poll("next", 60, time.Second), priorityOf), map[uint32]int{9: 75, 5: 15})
	})
}

// The floor holds where a limit holds back now all shards, now none.
func TestTheFloorHoldsUnderALimit(t *testing.T) {
	inWorld(t, 16, dispatch.Config{}, func(t *testing.T, w *world) {
		w.settings(&storagev1.Command{PutQueue: &storagev1.QueueSettings{
			Name: "q", Version: 1, Shares: &storagev1.PriorityShares{Strict: true, FloorPercent: 2}, Limits: &storagev1.Limits{Era: 1, Concurrency: 16},
		}})
		w.create(slices.Concat(numbered(1500, job{id: "high", priority: 9}), numbered(500, job{id: "low"}))...)
		time.Sleep(time.Second)
		started, _ := w.work(1000)
		checkShares(t, countBy(started, priorityOf), map[uint32]int{9: 98, 0: 2})
	})
}

// What is urgent waits for concurrency that a long execution may hold. The others must not give up the rate meanwhile.
func TestTheRateDoesNotWaitWhereConcurrencyIsLacking(t *testing.T) {
	inWorld(t, 4, dispatch.Config{}, func(t *testing.T, w *world) {
		l := &storagev1.Limits{Era: 1, Concurrency: 3, Rate: &storagev1.Rate{Starts: 1000, PerMs: 1000}}
		w.settings(&storagev1.Command{PutQueue: &storagev1.QueueSettings{Name: "q", Version: 1, Shares: &storagev1.PriorityShares{Strict: true}, Limits: l}})
		w.create(append(numbered(100, job{}), job{id: "urgent", priority: 9})...)
		time.Sleep(time.Second)
		w.poll("a", 1, time.Second)
		wants := w.d.Wants()
		if len(wants) != 4 || slices.ContainsFunc(wants, func(want shares.Want) bool {
			return !want.Parts || want.OwedParts || want.PassedOver != want.OwedConcurrency
		}) ||
			!slices.ContainsFunc(wants, func(want shares.Want) bool { return want.OwedConcurrency }) {
			t.Errorf("wants are %+v", wants)
		}
	})
}

// Of strict priorities the most urgent has the permits, whoever of the others has missed turns.
func TestStrictPriorityGoesBeforeWhoIsOverdue(t *testing.T) {
	inWorld(t, 3, dispatch.Config{}, func(t *testing.T, w *world) {
		l := &storagev1.Limits{Era: 1, Concurrency: 20}
		w.settings(&storagev1.Command{PutQueue: &storagev1.QueueSettings{Name: "q", Version: 1, Shares: &storagev1.PriorityShares{Strict: true}, Limits: l}})
		in := func(shard uint32, j job) job {
			for j.id = "j"; w.ShardOf(j.tenant, j.id) != shard; {
				j.id += "j"
			}
			return j
		}
		w.permit(0, 1, 1, 20, 0)
		w.create(append(numbered(200, job{tenant: "flood"}), in(1, job{tenant: "overdue"}))...)
		time.Sleep(time.Second)
		w.poll("a", 20, time.Second)
		w.create(in(2, job{tenant: "urgent", priority: 9}))
		w.poll("b", 1, time.Second)
		wants := w.d.Wants()
		if len(wants) != 3 || slices.ContainsFunc(wants, func(want shares.Want) bool { return want.PassedOver != (want.Shard == 2) }) {
			t.Errorf("wants are %+v", wants)
		}
	})
}

// Between leaders the keeper goes by age: who is next at one of them waits as long as that leader has, for anything, and longer if it is urgent.
func TestWhoIsPassedOverWaitsAsLongAsItsLeader(t *testing.T) {
	inWorld(t, 4, dispatch.Config{}, func(t *testing.T, w *world) {
		w.limit(1, &storagev1.Limits{Concurrency: 1}, 0, 0)
		w.create(append(numbered(40, job{}), job{id: "young", priority: 9, in: time.Second})...)
		time.Sleep(2 * time.Second)
		w.poll("a", 1, time.Second)
		wants := w.d.Wants()
		i := slices.IndexFunc(wants, func(want shares.Want) bool { return want.PassedOver })
		if i < 0 || slices.ContainsFunc(wants, func(other shares.Want) bool { return !other.PassedOver && other.OldestMS-9000 < wants[i].OldestMS }) {
			t.Fatalf("wants are %+v", wants)
		}
		w.permit(wants[i].Shard, 1, 2, 1, 0)
		w.complete(w.poll("b", 1, time.Second)...)
		w.permit(wants[i].Shard, 1, 3, 0, 0)
		turnMS := w.Now()
		if wants = w.d.Wants(); len(wants) == 0 || wants[0].OldestMS >= turnMS {
			t.Errorf("it has lost its place with its first turn: %+v", wants)
		}
		w.poll("c", 1, time.Second)
		wants = w.d.Wants()
		if len(wants) == 0 || slices.ContainsFunc(wants, func(want shares.Want) bool { return !want.PassedOver || want.OldestMS < turnMS }) {
			t.Errorf("a second after a turn at %d wants are %+v", turnMS, wants)
		}
	})
}

// A light tenant's turns in a row would be thousands of a heavy one's, which who comes anew would have to wait for.
func TestALightTenantDoesNotRunAheadOfAHeavyOne(t *testing.T) {
	inWorld(t, 8, dispatch.Config{}, func(t *testing.T, w *world) {
		w.settings(&storagev1.Command{PutTenant: &storagev1.TenantSettings{Name: "heavy", Version: 1, Weight: 1000}})
		saturated(w, slices.Concat(numbered(100, job{id: "l", tenant: "light"}), numbered(3000, job{id: "{h}", tenant: "heavy", in: time.Second})), 300, 50)
		w.create(job{id: "single", tenant: "single"})
		time.Sleep(time.Second)
		if next := countBy(w.poll("next", 50, time.Second), tenantOf); next["single"] != 1 {
			t.Errorf("the next turns are %v", next)
		}
	})
}
