package dispatch_test

import (
	"fmt"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	"github.com/carillon-scheduler/carillon/node/dispatch"
	"github.com/carillon-scheduler/carillon/node/dispatch/fair"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// saturated makes jobs ready and takes so many of them in polls of most each.
func saturated(w *world, jobs []job, take, most int) (got []*storagev1.Execution) {
	w.create(jobs...)
	time.Sleep(3 * time.Second)
	for i := 0; len(got) < take; i++ {
		leases := w.poll(fmt.Sprint(jobs[0].id, "-", i), min(most, take-len(got)), time.Second)
		if len(leases) == 0 {
			w.t.Fatalf("nothing more after %d", len(got))
		}
		got = append(got, leases...)
	}
	return got
}

func countBy[K comparable](list []*storagev1.Execution, key func(*storagev1.Execution) K) map[K]int {
	n := map[K]int{}
	for _, e := range list {
		n[key(e)]++
	}
	return n
}

func priorityOf(e *storagev1.Execution) uint32 { return e.Template.Priority }
func tenantOf(e *storagev1.Execution) string   { return e.Tenant }

// checkShares compares counts with what weights promise: within a tenth, or two more or less.
func checkShares[K comparable](t *testing.T, got map[K]int, weights map[K]int) {
	t.Helper()
	total, sum := 0, 0
	for k, w := range weights {
		sum += w
		total += got[k]
	}
	for k, w := range weights {
		want := float64(total) * float64(w) / float64(sum)
		if math.Abs(float64(got[k])-want) > max(2, want/10) {
			t.Errorf("%v has %d of %d, its share is %.1f", k, got[k], total, want)
		}
	}
}

// settings puts a queue's or tenant's settings through every shard's log.
func (w *world) settings(cmd *storagev1.Command) {
	for _, sh := range w.shards {
		w.do(sh.id, cmd)
	}
	time.Sleep(100 * time.Millisecond)
}

// everyPriority is n jobs of each priority, the least urgent due first.
func everyPriority(n int) (jobs []job) {
	for p := range 10 {
		jobs = append(jobs, numbered(n, job{id: fmt.Sprint("p", p, "-"), priority: uint32(p), in: time.Second + time.Duration(p)*time.Millisecond})...)
	}
	return jobs
}

// W6: over any stretch of saturation each priority has its declared share, however many a poll takes and from however many shards.
func TestPrioritiesHaveTheirShares(t *testing.T) {
	testtier.Slow(t)
	own := [10]uint32{1, 1, 1, 1, 1, 2, 2, 2, 2, 7}
	for name, shares := range map[string]*storagev1.PriorityShares{"default": nil, "own": {Weights: own[:]}} {
		for _, most := range []int{1, 100} {
			for _, shards := range []int{1, 8} {
				t.Run(fmt.Sprint(name, ", polls of ", most, ", shards ", shards), func(t *testing.T) {
					inWorld(t, shards, dispatch.Config{}, func(t *testing.T, w *world) {
						weights := fair.DefaultShares().Weights
						if shares != nil {
							weights = own
							w.settings(&storagev1.Command{PutQueue: &storagev1.QueueSettings{Name: "q", Version: 1, Shares: shares}})
						}
						got := saturated(w, everyPriority(600), 1500, most)
						want := map[uint32]int{}
						for p, weight := range weights {
							want[uint32(p)] = int(weight)
						}
						checkShares(t, countBy(got[:700], priorityOf), want)
						checkShares(t, countBy(got[700:], priorityOf), want)
					})
				})
			}
		}
	}
}

func TestStrictPriorityKeepsAFloor(t *testing.T) {
	inWorld(t, 4, dispatch.Config{}, func(t *testing.T, w *world) {
		w.settings(&storagev1.Command{PutQueue: &storagev1.QueueSettings{
			Name: "q", Version: 1, Shares: &storagev1.PriorityShares{Strict: true, FloorPercent: 2},
		}})
		got := saturated(w, everyPriority(1000), 1000, 50)
		n := countBy(got, priorityOf)
		for p := range uint32(9) {
			if n[p] < 18 || n[p] > 22 {
				t.Errorf("priority %d has %d of 1000, its floor is 20", p, n[p])
			}
		}
	})
}

func TestTheHighestFloorIsKeptExactly(t *testing.T) {
	inWorld(t, 1, dispatch.Config{}, func(t *testing.T, w *world) {
		w.settings(&storagev1.Command{PutQueue: &storagev1.QueueSettings{
			Name: "q", Version: 1, Shares: &storagev1.PriorityShares{Strict: true, FloorPercent: 10},
		}})
		for p, n := range countBy(saturated(w, everyPriority(300), 1000, 50), priorityOf) {
			if n < 99 && p != 9 || n < 90 {
				t.Errorf("priority %d has %d of 1000, its floor is 100", p, n)
			}
		}
	})
}

// What the most urgent has had while it went first is not held against it afterwards.
func TestWeightsHoldAtOnceAfterStrictPriorities(t *testing.T) {
	inWorld(t, 2, dispatch.Config{}, func(t *testing.T, w *world) {
		w.settings(&storagev1.Command{PutQueue: &storagev1.QueueSettings{Name: "q", Version: 1, Shares: &storagev1.PriorityShares{Strict: true}}})
		saturated(w, append(numbered(2000, job{id: "a", priority: 9}), numbered(2000, job{id: "b", priority: 8})...), 1000, 100)
		w.settings(&storagev1.Command{PutQueue: &storagev1.QueueSettings{Name: "q", Version: 2}})
		checkShares(t, countBy(w.poll("after", 200, time.Second), priorityOf), map[uint32]int{9: 75, 8: 50})
	})
}

// Only the ratio of weights counts: large ones buy no more turns in a row.
func TestLargeWeightsDoNotDelayANewcomer(t *testing.T) {
	for _, weights := range [][2]uint32{{1, 1}, {100, 100}, {1000, 1000}, {1000, 1}} {
		inWorld(t, 4, dispatch.Config{}, func(t *testing.T, w *world) {
			for i, name := range []string{"flood", "single"} {
				w.settings(&storagev1.Command{PutTenant: &storagev1.TenantSettings{Name: name, Version: 1, Weight: weights[i]}})
			}
			saturated(w, numbered(1000, job{id: "f", tenant: "flood"}), 100, 10)
			w.create(job{id: "single", tenant: "single"})
			time.Sleep(time.Second)
			if next := countBy(w.poll("next", 24, time.Second), tenantOf); next["single"] != 1 {
				t.Errorf("weights %v: the next turns are %v", weights, next)
			}
		})
	}
}

// A priority that had nothing to do has not saved turns up, and one that comes does not wait behind those that are there.
func TestANewlyActiveClassGetsOnlyItsShare(t *testing.T) {
	inWorld(t, 2, dispatch.Config{}, func(t *testing.T, w *world) {
		saturated(w, numbered(2000, job{id: "low", priority: 0, in: time.Second}), 1000, 100)
		got := saturated(w, numbered(2000, job{id: "high", priority: 9, in: 0}), 400, 1)
		if p := countBy(got[:5], priorityOf); p[9] < 4 {
			t.Errorf("the first turns went to %v", p)
		}
		checkShares(t, countBy(got, priorityOf), map[uint32]int{0: 2, 9: 75})
	})
}

// W6: a tenant's backlog delays another's by its share only; weights are kept.
func TestTenantsHaveTheirShares(t *testing.T) {
	for _, most := range []int{1, 100} {
		inWorld(t, 8, dispatch.Config{}, func(t *testing.T, w *world) {
			w.settings(&storagev1.Command{PutTenant: &storagev1.TenantSettings{Name: "heavy", Version: 1, Weight: 3}})
			jobs := numbered(testtier.Size(2000, 10_000), job{id: "f", tenant: "flood", in: time.Second})
			jobs = append(jobs, numbered(600, job{id: "h", tenant: "heavy", in: 1500 * time.Millisecond})...)
			weights := map[string]int{"flood": 1, "heavy": 3}
			for i := range 8 {
				name := fmt.Sprint("t", i)
				weights[name] = 1
				jobs = append(jobs, numbered(300, job{id: "o", tenant: name, in: 2 * time.Second})...)
			}
			got := saturated(w, jobs, 2000, most)
			checkShares(t, countBy(got[:1000], tenantOf), weights)
			checkShares(t, countBy(got[1000:], tenantOf), weights)
			w.create(job{id: "single", tenant: "single", in: 0})
			time.Sleep(time.Second)
			next := w.poll("last", 60, time.Second)
			if !slices.ContainsFunc(next, func(e *storagev1.Execution) bool { return e.JobId == "single" }) {
				t.Errorf("polls of %d: the next %d turns are %v", most, len(next), countBy(next, tenantOf))
			}
		})
	}
}

// A large claim is not filled from one shard while the others have what is much older.
func TestTheOldestOfAllShardsGoFirst(t *testing.T) {
	inWorld(t, 4, dispatch.Config{}, func(t *testing.T, w *world) {
		var jobs []job
		for i := range 2000 {
			jobs = append(jobs, job{id: fmt.Sprint("a", i), in: time.Duration(i) * time.Millisecond})
		}
		var nominals []int64
		for _, e := range saturated(w, jobs, 250, 250) {
			nominals = append(nominals, e.NominalMs)
		}
		if span := slices.Max(nominals) - slices.Min(nominals); span > 500 { // they are a few seconds late, and a shard may lead by an eighth of that
			t.Errorf("the first 250 of one a millisecond are of %d ms", span)
		}
	})
}

// A tenant's fairness keys take turns; within one it goes by nominal time.
func TestFairnessKeysAlternate(t *testing.T) {
	inWorld(t, 1, dispatch.Config{}, func(t *testing.T, w *world) {
		var jobs []job
		for i := range 400 {
			jobs = append(jobs, job{id: fmt.Sprint("a", i), fairness: "flood", in: time.Second - time.Duration(i)*time.Millisecond})
		}
		jobs = append(jobs, numbered(100, job{id: "b", fairness: "b", in: 2 * time.Second})...)
		jobs = append(jobs, numbered(100, job{id: "c", in: 2 * time.Second})...)
		got := saturated(w, jobs, 250, 10)
		last := map[string]int64{}
		for _, e := range got {
			if key := e.Template.FairnessKey; e.NominalMs < last[key] {
				t.Errorf("%s of key %q comes behind a later one", e.JobId, key)
			} else {
				last[key] = e.NominalMs
			}
		}
		checkShares(t, countBy(got, func(e *storagev1.Execution) string { return e.Template.FairnessKey }), map[string]int{"flood": 1, "b": 1, "": 1})
	})
}

// Keys whose jobs share a tag are each in one shard: they take turns all the same, also beside another tenant.
func TestFairnessKeysInDifferentShardsAlternate(t *testing.T) {
	for _, most := range []int{1, 100} {
		inWorld(t, 8, dispatch.Config{}, func(t *testing.T, w *world) {
			jobs := numbered(2000, job{id: "o", tenant: "other", in: 500 * time.Millisecond})
			weights := map[string]int{"": 4}
			for i, key := range []string{"a", "b", "c", "d"} {
				weights[key] = 1
				jobs = append(jobs, numbered(1000, job{id: "{" + key + "}", fairness: key, in: time.Duration(i) * 700 * time.Millisecond})...)
			}
			got := saturated(w, jobs, 2000, most)
			checkShares(t, countBy(got, func(e *storagev1.Execution) string { return e.Template.FairnessKey }), weights)
		})
	}
}

// A tenant that is in every shard has no more for that than those who are in one each.
func TestTenantsInFewShardsHaveTheirShareOfEachPriority(t *testing.T) {
	inWorld(t, 8, dispatch.Config{}, func(t *testing.T, w *world) {
		var jobs []job
		each := testtier.Size(200, 600)
		for _, j := range everyPriority(each) {
			for _, who := range []job{{tenant: "flood"}, {tenant: "a", id: "{a}"}, {tenant: "b", id: "{b}"}, {tenant: "c", id: "{c}"}} {
				jobs = append(jobs, job{tenant: who.tenant, id: who.id + j.id, priority: j.priority, in: j.in})
			}
		}
		checkShares(t, countBy(saturated(w, jobs, 10*each, 100), tenantOf), map[string]int{"flood": 1, "a": 1, "b": 1, "c": 1})
	})
}

// Queues of one poll take turns, too.
func TestQueuesOfAPollAlternate(t *testing.T) {
	inWorld(t, 4, dispatch.Config{}, func(t *testing.T, w *world) {
		w.create(numbered(500, job{id: "old", queue: "old", priority: 9, in: time.Second})...)
		w.create(numbered(500, job{id: "new", queue: "new", in: 2 * time.Second})...)
		time.Sleep(3 * time.Second)
		var got []*storagev1.Execution
		for i := range 10 {
			got = append(got, w.pollFor(backend.PollRequest{ClaimID: fmt.Sprint("c", i), Worker: "w", Queues: []string{"old", "new"}, Max: 20})...)
		}
		checkShares(t, countBy(got, queueOf), map[string]int{"old": 1, "new": 1})
	})
}

func queueOf(e *storagev1.Execution) string { return e.Template.Queue }

// backlog makes n executions ready in each of the queues.
func backlog(w *world, n int, queues ...string) {
	for _, queue := range queues {
		w.create(numbered(n, job{id: queue + "-", queue: queue})...)
	}
	time.Sleep(time.Second)
}

// A claim's queues share its turns by its weights, however many it takes at a time.
func TestQueuesShareAPollByWeight(t *testing.T) {
	testtier.Slow(t)
	for _, most := range []int{1, 8, 100, 1000} {
		t.Run(fmt.Sprint("polls of ", most), func(t *testing.T) {
			inWorld(t, 4, dispatch.Config{}, func(t *testing.T, w *world) {
				take := max(400, 8*most)
				backlog(w, take, "a", "b", "c")
				var got []*storagev1.Execution
				for i := 0; len(got) < take; i++ {
					leases := w.pollFor(backend.PollRequest{
						ClaimID: fmt.Sprint("p", i), Worker: "w", Queues: []string{"c", "b", "a"}, Weights: map[string]uint32{"a": 5, "b": 2}, Max: most,
					})
					if n := countBy(leases, queueOf); most == 8 && (n["a"] < 2 || n["a"] > 6) {
						t.Errorf("poll %d of 8 has %v", i, n)
					}
					got = append(got, leases...)
				}
				checkShares(t, countBy(got, queueOf), map[string]int{"a": 5, "b": 2, "c": 1})
			})
		})
	}
}

// What a worker asked for holds of what it gets, whatever others take from the same queues.
func TestWorkersWeighTheSameQueuesAsTheyLike(t *testing.T) {
	inWorld(t, 2, dispatch.Config{}, func(t *testing.T, w *world) {
		backlog(w, 2000, "a", "b")
		workers := []struct {
			queues  []string
			weights map[string]uint32
			want    map[string]int
			got     map[string]int
		}{
			{queues: []string{"a", "b"}, weights: map[string]uint32{"a": 3}, want: map[string]int{"a": 3, "b": 1}},
			{queues: []string{"a", "b"}, weights: map[string]uint32{"b": 9}, want: map[string]int{"a": 1, "b": 9}},
			{queues: []string{"a", "b"}, want: map[string]int{"a": 1, "b": 1}},
			{queues: []string{"b"}, want: map[string]int{"b": 1}},
		}
		for i := range 100 {
			for k := range workers {
				own := &workers[k]
				if i == 0 {
					own.got = map[string]int{}
				}
				for queue, n := range countBy(w.pollFor(backend.PollRequest{
					ClaimID: fmt.Sprint(k, "-", i), Worker: "w", Queues: own.queues, Weights: own.weights, Max: 4,
				}), queueOf) {
					own.got[queue] += n
				}
			}
		}
		for _, own := range workers {
			checkShares(t, own.got, own.want)
		}
	})
}

// A queue that had nothing has saved no turns up, and does not wait behind the one that had.
func TestANewlyActiveQueueGetsOnlyItsShare(t *testing.T) {
	inWorld(t, 2, dispatch.Config{}, func(t *testing.T, w *world) {
		number := 0
		take := func(polls int) map[string]int {
			var got []*storagev1.Execution
			for range polls {
				number++
				got = append(got, w.pollFor(backend.PollRequest{
					ClaimID: fmt.Sprint(number), Worker: "w", Queues: []string{"a", "b"}, Weights: map[string]uint32{"b": 3}, Max: 10,
				})...)
			}
			return countBy(got, queueOf)
		}
		backlog(w, 2000, "a")
		if got := take(100); got["a"] != 1000 {
			t.Fatalf("alone a has %v", got)
		}
		backlog(w, 1000, "b")
		if got := take(1); got["b"] < 5 {
			t.Errorf("the first turns went to %v", got)
		}
		checkShares(t, take(40), map[string]int{"a": 1, "b": 3})
	})
}

// W6: shares hold whatever the order in which things become ready, also when a tenant's backlog alone is more than memory holds.
func TestSharesHoldBeyondMemory(t *testing.T) {
	inWorld(t, 4, dispatch.Config{MaxReady: 2000}, func(t *testing.T, w *world) {
		jobs := numbered(8000, job{id: "f", tenant: "flood", in: time.Second})
		weights := map[string]int{"flood": 1}
		for i := range 9 {
			name := fmt.Sprint("t", i)
			weights[name] = 1
			jobs = append(jobs, numbered(400, job{id: "o", tenant: name, in: 2 * time.Second})...)
		}
		got := saturated(w, jobs, 3000, 100)
		checkShares(t, countBy(got[:1500], tenantOf), weights)
		checkShares(t, countBy(got[1500:], tenantOf), weights)
	})
}
