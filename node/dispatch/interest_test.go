package dispatch_test

import (
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/node/dispatch"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// A poll without a wait costs no plan and no time when nothing of its queues is there, whatever else falls due.
func TestAskingForNothingIsCheap(t *testing.T) {
	inWorld(t, 4, dispatch.Config{Tick: 20 * time.Millisecond}, func(t *testing.T, w *world) {
		jobs := numbered(200, job{})
		for i := range jobs {
			jobs[i].in = time.Second + time.Duration(i)*time.Millisecond
		}
		w.create(jobs...)
		time.Sleep(time.Second - time.Millisecond)
		before := w.d.Stats().Plans
		for range 2000 {
			began := time.Now()
			got := w.pollFor(backend.PollRequest{ClaimID: "c", Worker: "w", Queues: []string{"idle"}, Max: 1, CanWait: true})
			if len(got) > 0 || time.Since(began) > 0 {
				t.Fatalf("got %v after %v", ids(got), time.Since(began))
			}
			time.Sleep(100 * time.Microsecond)
		}
		time.Sleep(time.Second)
		if n := w.d.Stats().Plans - before; n > 40 {
			t.Errorf("%d plans", n)
		}
		if n := w.rowsOf(keys.KindReady); n != 200 {
			t.Errorf("%d of 200 were fired", n)
		}
	})
}

func TestAPollWhoseWaitIsOverWaitsForWhatIsUnderWay(t *testing.T) {
	inWorld(t, 1, dispatch.Config{}, func(t *testing.T, w *world) {
		began := time.Now()
		w.create(job{id: "a", in: time.Second})
		w.held.Store(true)
		time.AfterFunc(1700*time.Millisecond, func() {
			w.held.Store(false)
			w.signal()
		})
		if got := w.poll("c", 5, 1500*time.Millisecond); len(got) != 1 || time.Since(began) < 1700*time.Millisecond {
			t.Errorf("got %v after %v", ids(got), time.Since(began))
		}
	})
}

func TestInterestedNodesGetTheirHintsInTurn(t *testing.T) {
	var o told
	inWorld(t, 1, o.config(), func(t *testing.T, w *world) {
		nodes := []string{"a", "b", "c"}
		for _, node := range nodes {
			w.d.SetInterest(node, []string{"q"})
		}
		w.create(job{id: "x"})
		time.Sleep(50 * time.Millisecond)
		hints := o.take()
		if len(hints) != len(nodes) {
			t.Fatalf("hints: %v", hints)
		}
		for i, h := range hints {
			if after := h.at.Sub(hints[0].at); h.node != nodes[i] || after != time.Duration(i)*5*time.Millisecond {
				t.Errorf("hint %d went to %s after %s", i, h.node, after)
			}
		}
	})
}
