package dispatch_test

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/node/dispatch"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/timing"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

const tick = 25 * time.Millisecond

// ticking runs test on a dispatcher that has just fired a timer at a multiple of tick and leased it. Further jobs are due at the
// given times after that.
func ticking(t *testing.T, later []time.Duration, test func(t *testing.T, w *world, lease *storagev1.Execution)) {
	t.Helper()
	inWorld(t, 1, dispatch.Config{Tick: tick}, func(t *testing.T, w *world) {
		w.turn.Store(0)
		first := time.Until(time.Now().Add(time.Second).Truncate(tick))
		jobs := []job{{id: "first", in: first}}
		for i, after := range later {
			jobs = append(jobs, job{id: fmt.Sprint("later", i), in: first + after})
		}
		w.create(jobs...)
		leases := w.poll("first", 100, time.Minute)
		if len(leases) != 1 {
			t.Fatalf("the first poll got %d leases", len(leases))
		}
		test(t, w, leases[0])
	})
}

func TestTimersOfOneTickShareAnEntry(t *testing.T) {
	var later []time.Duration
	for after := time.Millisecond; after <= 4*tick; after += time.Millisecond {
		later = append(later, after)
	}
	ticking(t, later, func(t *testing.T, w *world, _ *storagev1.Execution) {
		w.turn.Store(int64(turnTime))
		before := w.entries.Load()
		var sizes []int
		for i := range 4 {
			sizes = append(sizes, len(w.poll(fmt.Sprint("c", i), 100, time.Minute)))
		}
		if entries := w.entries.Load() - before; entries != 4 || !slices.Equal(sizes, []int{25, 25, 25, 25}) {
			t.Errorf("%d entries and claims of %v, want one of each for every tick", entries, sizes)
		}
	})
}

func TestTicksAreSlowWhileFewTimersFallDue(t *testing.T) {
	for perSecond, wantClaims := range map[int]int{100: 20, 1000: 40} {
		inWorld(t, 1, dispatch.Config{Tick: tick, SlowTick: 2 * tick}, func(t *testing.T, w *world) {
			jobs := numbered(perSecond, job{})
			for i := range jobs {
				jobs[i].in = time.Second + time.Duration(i)*time.Second/time.Duration(perSecond)
			}
			w.create(jobs...)
			claims := 0
			for got := 0; got < perSecond; claims++ {
				got += len(w.poll(fmt.Sprint("c", claims), 100, time.Minute))
			}
			if claims < wantClaims-1 || claims > wantClaims+2 {
				t.Errorf("%d jobs in a second took %d claims, want about %d", perSecond, claims, wantClaims)
			}
		})
	}
}

func TestAManualClockHasNoSlowTicks(t *testing.T) {
	now := time.Unix(1_700_000_000, 0)
	clock := func() time.Time { return now }
	cfg := dispatch.Config{Clock: clock, ClockStands: true, SlowTick: 2 * tick}
	n := &modelledNode{world: newWorld(t, 1, cfg, clock)}
	n.lead(n.shards[0])
	n.load()
	n.createNow(job{id: "a", in: 1001 * time.Millisecond}, job{id: "b", in: 1005 * time.Millisecond})
	for i, step := range []time.Duration{1001 * time.Millisecond, 4 * time.Millisecond} {
		now = now.Add(step)
		if n.step(0); n.rowsOf(keys.KindReady) != i+1 {
			t.Errorf("%d jobs have fired, want %d", n.rowsOf(keys.KindReady), i+1)
		}
	}
}

func TestATimerOnAnIdleNodeDoesNotWaitForATick(t *testing.T) {
	const after = time.Second + 3*time.Millisecond
	ticking(t, []time.Duration{after}, func(t *testing.T, w *world, _ *storagev1.Execution) {
		began := time.Now()
		if got := w.poll("c", 1, time.Minute); len(got) != 1 || time.Since(began).Round(time.Millisecond) != after {
			t.Errorf("got %d leases after %v, want one after %v", len(got), time.Since(began), after)
		}
	})
}

func TestAJobToRunNowDoesNotWaitForATick(t *testing.T) {
	ticking(t, nil, func(t *testing.T, w *world, _ *storagev1.Execution) {
		time.Sleep(2 * time.Millisecond)
		began := time.Now()
		w.create(job{id: "now", in: time.Millisecond}) // as a delay of zero is rounded up
		if got := w.poll("c", 1, time.Minute); len(got) != 1 || time.Since(began) > 5*time.Millisecond {
			t.Errorf("got %d leases after %v", len(got), time.Since(began))
		}
	})
}

func TestOnlyAClaimThatDoesNotWaitFiresAheadOfTheTick(t *testing.T) {
	ticking(t, []time.Duration{3 * time.Millisecond}, func(t *testing.T, w *world, _ *storagev1.Execution) {
		time.Sleep(5 * time.Millisecond)
		if got := w.pollFor(backend.PollRequest{ClaimID: "a", Worker: "w", Queues: []string{"q"}, Max: 1, CanWait: true}); len(got) != 0 {
			t.Errorf("a claim that can wait got %d leases", len(got))
		}
		if got := w.poll("b", 1, 0); len(got) != 1 {
			t.Errorf("a claim that does not wait got %d leases", len(got))
		}
	})
}

// piggyback completes a lease through Piggyback. The channel receives the time that this took.
func (w *world) piggyback(lease *storagev1.Execution) <-chan time.Duration {
	took, began := make(chan time.Duration, 1), time.Now()
	item := &storagev1.Completion{ExecutionId: keys.ExecutionID(lease), Fencing: lease.Fencing, Outcome: storagev1.Outcome_OUTCOME_SUCCEEDED}
	w.d.Piggyback([]shard.Command{{
		Command: &storagev1.Command{Completions: &storagev1.Completions{Items: []*storagev1.Completion{item}}},
		Done: func(result result.Result, err error) {
			if err != nil || result.Items[0].Refusal != nil {
				w.t.Errorf("the completion failed: %+v, %v", result, err)
			}
			took <- time.Since(began)
		},
	}})
	return took
}

func TestACompletionSharesTheEntryOfTheNextTick(t *testing.T) {
	ticking(t, []time.Duration{time.Millisecond}, func(t *testing.T, w *world, lease *storagev1.Execution) {
		before := w.entries.Load()
		took := w.piggyback(lease)
		w.poll("c", 1, time.Minute)
		if waited, entries := <-took, w.entries.Load()-before; waited != tick || entries != 1 {
			t.Errorf("the completion took %v, and there were %d entries", waited, entries)
		}
	})
}

func TestACompletionWaitsNoLongerThanATick(t *testing.T) {
	ticking(t, []time.Duration{time.Millisecond}, func(t *testing.T, w *world, lease *storagev1.Execution) {
		if took := <-w.piggyback(lease); took != tick { // without a poll, the timer waits for Config.Grace
			t.Errorf("the completion took %v", took)
		}
	})
}

func TestAReadEndsTheWaitOfACompletion(t *testing.T) {
	ticking(t, []time.Duration{time.Millisecond}, func(t *testing.T, w *world, lease *storagev1.Execution) {
		took := w.piggyback(lease)
		time.Sleep(3 * time.Millisecond)
		w.d.NoteRead(0)
		if waited := <-took; waited != 3*time.Millisecond {
			t.Errorf("the completion took %v", waited)
		}
	})
}

func TestCompletionsWaitAgainWhenTheReadsHaveStopped(t *testing.T) {
	ticking(t, nil, func(t *testing.T, w *world, lease *storagev1.Execution) {
		w.d.NoteRead(0)
		time.Sleep(timing.ReaderMemory)
		w.create(job{id: "soon", in: 10 * time.Millisecond})
		synctest.Wait()
		if took := <-w.piggyback(lease); took == 0 {
			t.Error("the completion did not wait")
		}
	})
}

func TestACompletionIsProposedAtOnceIfItCannotShareATick(t *testing.T) {
	soon := []time.Duration{10 * time.Millisecond}
	for name, test := range map[string]struct {
		later  []time.Duration
		before func(w *world)
	}{
		"no timer is due soon":   {[]time.Duration{2 * tick}, func(*world) {}},
		"the dispatcher stopped": {soon, func(w *world) { w.d.Stop() }},
		"its shard has a reader": {soon, func(w *world) { w.d.NoteRead(0) }},
		"its queue has a limit": {soon, func(w *world) {
			w.do(0, &storagev1.Command{PutQueue: &storagev1.QueueSettings{Name: "q", Version: 1, Limits: &storagev1.Limits{Era: 1, Concurrency: 5}}})
		}},
	} {
		t.Run(name, func(t *testing.T) {
			ticking(t, test.later, func(t *testing.T, w *world, lease *storagev1.Execution) {
				test.before(w)
				synctest.Wait()
				if took := <-w.piggyback(lease); took != 0 {
					t.Errorf("the completion took %v", took)
				}
			})
		})
	}
}

func TestACompletionThatOtherWorkWaitsForIsProposedAtOnce(t *testing.T) {
	for name, template := range map[string]*storagev1.Template{
		"sequence": {Queue: "q", Sequence: &storagev1.Sequence{Key: "s"}},
		"workflow": {Queue: "q", Steps: []*storagev1.Step{{Name: "first"}}},
	} {
		t.Run(name, func(t *testing.T) {
			ticking(t, []time.Duration{10 * time.Millisecond}, func(t *testing.T, w *world, _ *storagev1.Execution) {
				w.do(0, &storagev1.Command{CreateJobs: &storagev1.CreateJobs{Items: []*storagev1.CreateJob{
					{Tenant: "t", JobId: "{s}a", Hash: []byte{1}, Schedule: &storagev1.Schedule{}, Template: template},
				}}})
				if took := <-w.piggyback(w.poll("next", 1, time.Minute)[0]); took != 0 {
					t.Errorf("the completion took %v", took)
				}
			})
		})
	}
}
