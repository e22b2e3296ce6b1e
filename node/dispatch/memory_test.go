package dispatch_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	"github.com/carillon-scheduler/carillon/node/dispatch"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// smallMemory has room for 32 tenants and as many streams.
var smallMemory = dispatch.Config{MaxReady: 256}

func keyOf(e *storagev1.Execution) string { return e.Template.FairnessKey }

func ofKey(name string) job    { return job{tenant: "flood", fairness: name} }
func ofTenant(name string) job { return job{tenant: name, fairness: "k"} }
func ofQueue(name string) job  { return job{queue: name} }

// crowd is so many jobs of each of the parties n000, n001 and so on, with equal weights.
func crowd(parties, each int, of func(name string) job) (jobs []job, weights map[string]int) {
	weights = map[string]int{}
	for i := range parties {
		name := fmt.Sprintf("n%03d", i)
		j := of(name)
		j.id, j.in, weights[name] = name+"-", time.Second, 1
		jobs = append(jobs, numbered(each, j)...)
	}
	return jobs, weights
}

// W6: more fairness keys than memory holds: each has its share, oldest first.
func TestKeysBeyondMemoryHaveTheirShares(t *testing.T) {
	testtier.Slow(t)
	for _, most := range []int{1, 50} {
		inWorld(t, 1, smallMemory, func(t *testing.T, w *world) {
			jobs, weights := crowd(100, 100, ofKey)
			for i := range jobs {
				jobs[i].in -= time.Duration(i%100) * time.Millisecond
			}
			got := saturated(w, jobs, 8000, most)
			checkShares(t, countBy(got, keyOf), weights)
			last := map[string]int64{}
			for _, e := range got {
				if e.NominalMs < last[keyOf(e)] {
					t.Fatalf("%s comes behind a later one of its key", e.JobId)
				}
				last[keyOf(e)] = e.NominalMs
			}
		})
	}
}

// W6: more tenants than memory holds: each has its share, by its weight.
func TestTenantsBeyondMemoryHaveTheirShares(t *testing.T) {
	testtier.Slow(t)
	inWorld(t, 1, smallMemory, func(t *testing.T, w *world) {
		w.settings(&storagev1.Command{PutTenant: &storagev1.TenantSettings{Name: "heavy", Version: 1, Weight: 3}})
		jobs, weights := crowd(100, 100, ofTenant)
		jobs, weights["heavy"] = append(jobs, numbered(400, job{id: "h", tenant: "heavy", in: time.Second})...), 3
		checkShares(t, countBy(saturated(w, jobs, 8000, 2), tenantOf), weights)
	})
}

// More tenants than memory holds, each with several keys: a tenant's first key does not have all its turns.
func TestNoKeyOfATenantBeyondMemoryStarves(t *testing.T) {
	inWorld(t, 1, smallMemory, func(t *testing.T, w *world) {
		var jobs []job
		for _, key := range []string{"a", "b", "c"} {
			some, _ := crowd(60, 30, ofTenant)
			for _, j := range some {
				j.id, j.fairness = key+j.id, key
				jobs = append(jobs, j)
			}
		}
		got := countBy(saturated(w, jobs, 2000, 2), func(e *storagev1.Execution) string { return e.Tenant + keyOf(e) })
		if len(got) != 180 {
			t.Errorf("%d of 180 keys had a turn", len(got))
		}
	})
}

// W6: a backlog of more keys or tenants than memory holds delays who comes later by its share only, wherever that stands in the rows.
func TestWhatIsBeyondMemoryHidesNobody(t *testing.T) {
	for _, test := range []struct {
		what     string
		of       func(string) job
		priority uint32
		// within so many turns the 40 that come later have had theirs.
		within int
	}{
		{"keys", ofKey, 0, 90},
		{"less urgent keys", ofKey, 5, 50},
		{"less urgent tenants", ofTenant, 5, 50},
	} {
		t.Run(test.what, func(t *testing.T) {
			inWorld(t, 1, smallMemory, func(t *testing.T, w *world) {
				jobs, _ := crowd(1000, 4, test.of)
				saturated(w, jobs, 100, 1)
				for _, tenant := range []string{"a", "z"} {
					late := numbered(40, job{id: tenant, tenant: tenant, priority: test.priority, in: time.Second})
					if n := countBy(saturated(w, late, test.within, 1), tenantOf)[tenant]; n != len(late) {
						t.Errorf("tenant %s had %d of the next %d turns", tenant, n, test.within)
					}
				}
			})
		})
	}
}

// More keys than memory holds are held back by their limit: all have what it allows, one that is freed goes on, and other queues do not wait.
func TestThrottledWorkDoesNotHideOtherWork(t *testing.T) {
	for what, of := range map[string]func(string) job{"keys": ofKey, "tenants": ofTenant} {
		t.Run(what, func(t *testing.T) {
			inWorld(t, 1, smallMemory, func(t *testing.T, w *world) {
				w.limit(1, &storagev1.Limits{KeyConcurrency: 1}, 0, 0)
				jobs, _ := crowd(300, 3, of)
				w.create(jobs...)
				var got []*storagev1.Execution
				for began := time.Now(); time.Since(began) < 15*time.Second; {
					got = append(got, w.poll(time.Now().String(), 50, time.Second)...)
				}
				if len(got) != 300 {
					t.Fatalf("%d run, want one of each of 300 keys", len(got))
				}
				w.create(job{id: "other", queue: "other"})
				if len(w.pollFor(backend.PollRequest{ClaimID: "o", Worker: "w", Queues: []string{"other"}, Max: 1, Wait: 100 * time.Millisecond})) != 1 {
					t.Error("another queue waits")
				}
				w.complete(got[150])
				if next := w.poll("next", 50, 15*time.Second); len(next) != 1 {
					t.Errorf("%d start after one has ended", len(next))
				}
			})
		})
	}
}

// More queues than memory holds, whose workers are there but take nothing: the last one is served all the same.
func TestSlowQueuesKeepNobodyOut(t *testing.T) {
	inWorld(t, 1, smallMemory, func(t *testing.T, w *world) {
		jobs, _ := crowd(100, 4, ofQueue)
		var slow []string
		for _, j := range jobs {
			slow = append(slow, j.queue)
		}
		w.create(jobs...)
		w.create(job{id: "last", in: 2 * time.Second})
		for i := range 10 {
			w.d.SetInterest("elsewhere", slices.Compact(slices.Clone(slow)))
			if len(w.poll(fmt.Sprint(i), 1, time.Second)) == 1 {
				return
			}
		}
		t.Error("nothing in 10 s")
	})
}

// Names that rise, as order numbers do, come as fast as they are served: the round ends all the same, and comes to the first name again.
func TestARoundEndsThoughNamesRise(t *testing.T) {
	for what, of := range map[string]func(string) job{"keys": ofKey, "tenants": ofTenant} {
		t.Run(what, func(t *testing.T) {
			inWorld(t, 1, smallMemory, func(t *testing.T, w *world) {
				jobs, _ := crowd(100, 1, of)
				first := of("a")
				first.id, first.in = "a", time.Second
				w.create(append(jobs, numbered(100, first)...)...)
				turns := 0
				for i := 100; i < 1000; i++ {
					next := of(fmt.Sprint("n", i))
					next.id = fmt.Sprint("n", i)
					if saturated(w, []job{next}, 1, 1)[0].JobId[0] == 'a' {
						turns++
					}
				}
				if turns < 16 {
					t.Errorf("the first of about 100 had %d of 900 turns", turns)
				}
			})
		})
	}
}
