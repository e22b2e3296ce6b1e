package dispatch_test

import (
	"cmp"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	"github.com/carillon-scheduler/carillon/node/dispatch"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// Tenant a has a rate and a backlog in two queues. The workers of "idle" take whatever may start at once; q has a part all the same, and the rate is used.
func TestATenantsRateIsSharedAmongItsQueues(t *testing.T) {
	testtier.Slow(t)
	four := &storagev1.Limits{Era: 1, Concurrency: 4}
	covered := map[string]bool{}
	for _, c := range []struct {
		name string
		rate uint32
		// workers are q's, and others is the backlog of tenant b in it.
		workers, others int
		limits          *storagev1.Limits
		// commit is how long one takes; 0: turnTime.
		commit time.Duration
		// least is how many percent of a's starts q is to have, used how many of a's rate they are to be.
		least, used int
	}{
		{name: "idle", rate: 10, workers: 20, least: 45, used: 98},
		{name: "idle", rate: 100, workers: 20, least: 45, used: 98},
		{name: "busy", rate: 10, workers: 8, others: 1000, least: 25, used: 88},
		{name: "busy", rate: 30, workers: 8, others: 1000, least: 45, used: 97},
		{name: "busy", rate: 23, workers: 8, others: 1000, least: 40, used: 97},
		{name: "busy, slow commits", rate: 23, workers: 8, others: 1000, commit: 20 * time.Millisecond, least: 35, used: 70},
		{name: "busy, slow commits", rate: 40, workers: 8, others: 1000, commit: 20 * time.Millisecond, least: 3, used: 75},
		{name: "at its concurrency", rate: 10, workers: 20, others: 1000, limits: four, least: 2, used: 88},
		{name: "at its concurrency", rate: 30, workers: 20, others: 1000, limits: four, least: 8, used: 97},
		{name: "at its rate", rate: 10, workers: 20, others: 1000, limits: rateOf(20), least: 6, used: 88},
		{name: "at its rate", rate: 30, workers: 20, others: 1000, limits: rateOf(20), least: 28, used: 97},
		{name: "without workers", rate: 10, used: 98},
	} {
		if covered[c.name] {
			continue
		}
		covered[c.name] = testtier.Size(true, false) // only the full tier tries more than one rate
		t.Run(fmt.Sprintf("%s, %d a second", c.name, c.rate), func(t *testing.T) {
			inWorld(t, 8, dispatch.Config{}, func(t *testing.T, w *world) {
				w.settings(&storagev1.Command{PutQueue: &storagev1.QueueSettings{Name: "q", Version: 1, Limits: c.limits}})
				w.settings(&storagev1.Command{PutTenant: &storagev1.TenantSettings{Name: "a", Version: 1, Limits: rateOf(c.rate)}})
				w.create(slices.Concat(numbered(1200, job{id: "i", tenant: "a", queue: "idle"}), numbered(1000, job{id: "q", tenant: "a"}),
					numbered(c.others, job{id: "b", tenant: "b"}))...)
				time.Sleep(time.Second)
				w.turn.Store(int64(cmp.Or(c.commit, turnTime)))
				started, took := w.workOn(slices.Concat(slices.Repeat([]string{"idle"}, 30), slices.Repeat([]string{"q"}, c.workers)), 1000)
				had := countBy(started, func(e *storagev1.Execution) byte { return e.JobId[0] })
				ofA := had['i'] + had['q']
				used := 100 * float64(ofA) / took.Seconds() / float64(c.rate)
				t.Logf("q had %d of a's %d starts, which are %.0f %% of its rate; b had %d", had['q'], ofA, used, had['b'])
				if 100*had['q'] < c.least*ofA || used < float64(c.used) {
					t.Errorf("want %d %% of them at least, and %d %% of the rate", c.least, c.used)
				}
			})
		})
	}
}

// A queue whose worker never comes back for more costs a small rate a tenth, however many shards it waits in.
func TestAStartReservationExpires(t *testing.T) {
	inWorld(t, 16, dispatch.Config{}, func(t *testing.T, w *world) {
		w.settings(&storagev1.Command{PutTenant: &storagev1.TenantSettings{Name: "a", Version: 1, Limits: rateOf(10)}})
		w.create(slices.Concat(numbered(600, job{id: "q", tenant: "a"}), numbered(100, job{id: "s", tenant: "a", queue: "stuck"}))...)
		w.d.SetInterest("elsewhere", []string{"stuck"})
		time.Sleep(time.Second)
		if _, took := w.work(400); took < 42*time.Second || took > 46*time.Second {
			t.Errorf("400 starts took %v, want 44 s", took)
		}
	})
}

// Workers that are all busy do not poll. Their queue has its turns all the same.
func TestAStartIsReservedForWorkersThatSeldomPoll(t *testing.T) {
	testtier.Slow(t)
	inWorld(t, 1, dispatch.Config{}, func(t *testing.T, w *world) {
		w.settings(&storagev1.Command{PutTenant: &storagev1.TenantSettings{Name: "a", Version: 1, Limits: rateOf(30)}})
		w.create(slices.Concat(numbered(3000, job{id: "q", tenant: "a"}), numbered(20, job{id: "a", tenant: "a", queue: "slow"}),
			numbered(20, job{id: "b", tenant: "b", queue: "slow"}))...)
		time.Sleep(time.Second)
		var slow []*storagev1.Execution
		var worker sync.WaitGroup
		worker.Go(func() {
			for claim := range 20 {
				time.Sleep(3 * time.Second)
				leases := w.pollFor(backend.PollRequest{ClaimID: fmt.Sprint("slow", claim), Worker: "w", Queues: []string{"slow"}, Max: 1, Wait: time.Second})
				slow = append(slow, leases...)
				w.complete(leases...)
			}
		})
		w.work(2000)
		worker.Wait()
		checkShares(t, countBy(slow, tenantOf), map[string]int{"a": 1, "b": 1})
	})
}
