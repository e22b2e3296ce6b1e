package dispatch_test

import (
	"context"
	"crypto/rand"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/internal/testtier"
	"github.com/carillon-scheduler/carillon/node/dispatch"
)

// overload is a workload for a node whose only costs are key writes and commands, on the virtual clock.
type overload struct {
	// claims is the number of concurrent claims, and each is their size.
	claims, each    int
	tenants, queues int
	// congestedLeases is scaled down for the large worker, like its claims. The fleet never counts as congested.
	congestedLeases int
}

var overloads = map[string]overload{
	"large worker, one class":    {claims: 2, each: 100, tenants: 1, queues: 1, congestedLeases: 50},
	"large worker, many classes": {claims: 2, each: 100, tenants: 100, queues: 8, congestedLeases: 50},
	"fleet, one class":           {claims: 30, each: 5, tenants: 1, queues: 1},
	"fleet, many classes":        {claims: 30, each: 5, tenants: 100, queues: 8},
}

// run creates a burst of jobs that are due at once, and a steady rate of jobs after it. The shard has no leader during the outage, which
// begins with the burst. run returns how long all jobs took, and the lateness of the last.
func (o overload) run(t *testing.T, burst, perSecond, seconds int, outage time.Duration) (took, lastLate time.Duration) {
	t.Helper()
	inWorld(t, 1, dispatch.Config{CongestedLeases: o.congestedLeases}, func(t *testing.T, w *world) {
		var queues []string
		for i := range o.queues {
			queues = append(queues, fmt.Sprint("q", i))
		}
		jobs := numbered(burst+perSecond*seconds, job{in: time.Second})
		for i := range jobs {
			jobs[i].queue, jobs[i].tenant = queues[i%o.queues], fmt.Sprint("t", i/o.queues%o.tenants)
			if i >= burst {
				jobs[i].in += time.Duration(i-burst) * time.Second / time.Duration(perSecond)
			}
		}
		began := time.Now().Add(time.Second)
		w.create(jobs...)
		w.d.SetBusy(true)
		w.writeTime.Store(int64(200 * time.Microsecond))
		if outage > 0 {
			w.depose(w.shards[0])
			time.Sleep(time.Until(began) + outage)
			w.lead(w.shards[0])
			time.Sleep(500 * time.Millisecond) // until the workers find the new leader
		}
		ctx, stop := context.WithTimeout(t.Context(), 5*time.Minute)
		defer stop()
		var started atomic.Int64
		var workers sync.WaitGroup
		for range o.claims {
			workers.Go(func() {
				for ctx.Err() == nil {
					got, _ := w.d.Poll(ctx, dispatch.PollRequest{ClaimID: rand.Text(), Worker: "w", Queues: queues, Max: o.each, Wait: time.Minute})
					if len(got) > 0 && started.Add(int64(len(got))) == int64(len(jobs)) {
						took, lastLate = time.Since(began), late(got[len(got)-1])
						stop()
					}
					workers.Go(func() { w.complete(got...) })
				}
			})
		}
		workers.Wait()
		if took == 0 {
			t.Fatalf("%d of %d jobs started", started.Load(), len(jobs))
		}
	})
	return took, lastLate
}

// drainRate returns the number of jobs per second at which a burst is delivered.
func (o overload) drainRate(t *testing.T, burst int) int {
	t.Helper()
	took, _ := o.run(t, burst, 0, 0, 0)
	return int(float64(burst) / took.Seconds())
}

func TestANodeAtFourFifthsOfItsCapacityCatchesUp(t *testing.T) {
	testtier.Slow(t)
	for name, o := range overloads {
		t.Run(name, func(t *testing.T) {
			capacity := o.drainRate(t, 2000)
			if _, by := o.run(t, 2*capacity, capacity*4/5, 16, 0); by > 500*time.Millisecond {
				t.Errorf("16 s after a burst, jobs are %v late", by)
			}
			if _, by := o.run(t, 0, capacity*4/5, 16, 1500*time.Millisecond); by > 500*time.Millisecond {
				t.Errorf("16 s after a failover, jobs are %v late", by)
			}
		})
	}
}

func TestABurstLargerThanTheWheelIsLeasedDirectly(t *testing.T) {
	for _, isTakenOver := range []bool{false, true} {
		inWorld(t, 1, dispatch.Config{MaxTimers: 400}, func(t *testing.T, w *world) {
			const n = 2000
			w.create(numbered(n, job{in: time.Second})...)
			if isTakenOver {
				w.depose(w.shards[0])
				w.lead(w.shards[0])
			}
			w.take(n/100, 100, 0)
			if leased := w.rowsOf(fsm.KindLeased); leased != n || w.claims.Load() > 0 {
				t.Errorf("taken over: %t: %d leases, with %d claims of ready executions", isTakenOver, leased, w.claims.Load())
			}
		})
	}
}

func TestClaimsThatFillEveryRoundDoNotDelayTimers(t *testing.T) {
	inWorld(t, 1, dispatch.Config{}, func(t *testing.T, w *world) {
		w.flood(8000, turnTime)
		time.Sleep(10 * time.Second)
		w.create(job{id: "new", queue: "other", in: slowTurn})
		w.turn.Store(int64(slowTurn))
		var workers sync.WaitGroup
		defer workers.Wait()
		for range 8 {
			workers.Go(func() { w.take(1, 1000, 0) })
		}
		if by := w.latenessOf("new", 1, "other"); by > 3*slowTurn {
			t.Errorf("late by %v", by)
		}
	})
}
