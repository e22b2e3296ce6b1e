package dispatch_test

import (
	"crypto/rand"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	"github.com/carillon-scheduler/carillon/node/dispatch"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// slowTurn is a turn of a node that is busy.
const slowTurn = 50 * time.Millisecond

// flood has n jobs of queue q fall due in a second, on a node whose turns take so long from now on.
func (w *world) flood(n int, turn time.Duration) {
	due := time.Now().Add(time.Second)
	for i := range n / 1000 {
		w.create(numbered(1000, job{id: fmt.Sprint("flood", i, "-"), in: time.Until(due)})...)
	}
	w.turn.Store(int64(turn))
}

// take is a worker of queue q, and of others, that claims so many times in a row.
func (w *world) take(times, each int, pause time.Duration, others ...string) {
	for range times {
		w.pollFor(backend.PollRequest{ClaimID: rand.Text(), Worker: "w", Queues: append(others, "q"), Max: each, Wait: time.Minute})
		time.Sleep(pause)
	}
}

func TestWhileWorkersWaitForTheNodeWhatIsDueWaitsForThem(t *testing.T) {
	inWorld(t, 4, dispatch.Config{}, func(t *testing.T, w *world) {
		w.flood(12_000, slowTurn)
		w.take(10, 1000, 0)
		if n := w.readyRows.Load(); n > 0 {
			t.Errorf("%d ready rows were written", n)
		}
		if w.d.Stats().Congested == 0 {
			t.Error("it is not counted")
		}
		time.Sleep(700 * time.Millisecond)
		if n := w.rowsOf(keys.KindReady) + w.rowsOf(keys.KindLeased); n != 12_000 {
			t.Errorf("%d have fired after the worker has gone", n)
		}
	})
}

func TestDueJobsOfABusyNodeAreAnOverrunAfterASecond(t *testing.T) {
	inWorld(t, 1, dispatch.Config{CongestedLeases: 50}, func(t *testing.T, w *world) {
		w.d.SetBusy(true)
		w.settings(&storagev1.Command{PutQueue: &storagev1.QueueSettings{Name: "q", Version: 1, ShedAfterMs: 60_000}})
		w.flood(4000, slowTurn)
		want := func(when string, overrun, ready bool) {
			t.Helper()
			if is, _ := w.d.Overrun(); is != overrun || w.rowsOf(keys.KindReady) > 0 != ready {
				t.Errorf("%s: overrun %t, and %d are ready", when, is, w.rowsOf(keys.KindReady))
			}
		}
		w.take(15, 100, 0)
		want("within a second", false, false)
		w.take(15, 100, 0)
		want("after a second", true, false)
		time.Sleep(2 * time.Second)
		want("without workers", false, true)
	})
}

func TestScarceWorkersAreNoCongestionHoweverMuchTheyTake(t *testing.T) {
	inWorld(t, 4, dispatch.Config{}, func(t *testing.T, w *world) {
		w.flood(12_000, turnTime)
		// A claim that arrives during the spill can pause it until the next claim, so allow for several. They take only 8,000 jobs.
		w.take(8, 1000, slowTurn)
		if n := w.rowsOf(keys.KindReady) + w.rowsOf(keys.KindLeased); n != 12_000 {
			t.Errorf("%d have fired, and take turns", n)
		}
	})
}

func TestCongestionOfAQueueHoldsUpNoOther(t *testing.T) {
	inWorld(t, 8, dispatch.Config{}, func(t *testing.T, w *world) {
		w.create(job{id: "single", queue: "other", in: 1200 * time.Millisecond})
		w.flood(16_000, slowTurn)
		var worker sync.WaitGroup
		defer worker.Wait()
		worker.Go(func() { w.take(16, 1000, 0) })
		got := w.pollFor(backend.PollRequest{ClaimID: "o", Worker: "o", Queues: []string{"other"}, Max: 1, Wait: time.Minute})
		if len(got) != 1 {
			t.Fatalf("got %v", ids(got))
		}
		if late(got[0]) > 6*slowTurn {
			t.Errorf("late by %v", late(got[0]))
		}
	})
}

func TestABacklogIsAnOverrunOnlyIfWorkersWaitForTheNode(t *testing.T) {
	inWorld(t, 4, dispatch.Config{}, func(t *testing.T, w *world) {
		w.flood(12_000, turnTime)
		time.Sleep(2 * time.Second)
		want := func(when string, overrun bool, leases uint64) {
			t.Helper()
			if is, n := w.d.Overrun(); is != overrun || n != leases {
				t.Errorf("%s: overrun %t after %d leases; want %t and %d", when, is, n, overrun, leases)
			}
		}
		w.poll("quick", 1000, time.Minute)
		time.Sleep(slowTurn)
		want("a worker is what is scarce", false, 1000)
		w.turn.Store(int64(slowTurn))
		w.take(4, 1000, 0)
		want("the worker waits for the node", true, 5000)
		time.Sleep(time.Second)
		want("the worker has gone", false, 5000)
	})
}

// latenessOf has a worker of these queues claim until it has a job, and says how late that is.
func (w *world) latenessOf(id string, each int, queues ...string) time.Duration {
	for i := 0; ; i++ {
		got := w.pollFor(backend.PollRequest{ClaimID: fmt.Sprint("l", i), Worker: "w", Queues: queues, Max: each, Wait: time.Minute})
		for _, e := range got {
			if e.JobId == id {
				return late(e)
			}
		}
	}
}

// A worker that names a quiet queue beside a congested one does not make it congested.
func TestCongestionDoesNotSpreadByWorkers(t *testing.T) {
	testtier.Slow(t)
	inWorld(t, 8, dispatch.Config{}, func(t *testing.T, w *world) {
		single := job{id: "s", tenant: "default", queue: "other", in: 1200 * time.Millisecond}
		for w.ShardOf(single.tenant, single.id) != 7 { // whose part of the flood is taken last
			single.id += "s"
		}
		w.create(single)
		w.flood(32_000, slowTurn)
		if by := w.latenessOf(single.id, 1000, "other", "q"); by > 16*slowTurn {
			t.Errorf("late by %v", by)
		}
	})
}

// Where a backlog is ready already, what is urgent has its turn, however slow the node is.
func TestCongestionDoesNotOverrideFairnessWithABacklog(t *testing.T) {
	inWorld(t, 2, dispatch.Config{CongestedLeases: 50}, func(t *testing.T, w *world) {
		w.flood(8000, turnTime)
		time.Sleep(2 * time.Second)
		w.create(job{id: "urgent", priority: 9, in: 300 * time.Millisecond})
		w.turn.Store(int64(slowTurn))
		if by := w.latenessOf("urgent", 100, "q"); by > 6*slowTurn {
			t.Errorf("late by %v", by)
		}
	})
}

func TestAPollForLessThanIsDueGetsTheOldestOfAnyOfItsQueues(t *testing.T) {
	inWorld(t, 1, dispatch.Config{}, func(t *testing.T, w *world) {
		queues := []string{"a", "b"}
		jobs := numbered(10, job{in: 5 * time.Second}) // the poll is no longer recent by then
		for i := range jobs {
			jobs[i].queue = queues[i%2]
		}
		w.create(jobs...)
		got := w.pollFor(backend.PollRequest{ClaimID: "c", Worker: "w", Queues: queues, Max: 4, Wait: time.Minute})
		if n := w.readyRows.Load(); len(got) != 4 || n > 0 {
			t.Errorf("got %v; %d ready rows were written", ids(got), n)
		}
	})
}
