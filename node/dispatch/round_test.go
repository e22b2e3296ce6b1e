package dispatch_test

import (
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/node/dispatch"
)

// The commands of a round may be in different log entries, so a load can run between their results.
func TestASkippedPickIsReloadedWhileItsRoundIsStillInFlight(t *testing.T) {
	inWorld(t, 1, dispatch.Config{}, func(t *testing.T, w *world) {
		w.create(numbered(3, job{id: "j"})...)
		time.Sleep(time.Second)
		w.held.Store(true)
		leased := make(chan int, 3)
		for _, claim := range []string{"a", "b", "c"} {
			go func() { leased <- len(w.poll(claim, 1, 10*time.Second)) }()
			time.Sleep(100 * time.Millisecond)
		}
		// The state machine skips the only claim of the first round, and then the first of three in the next.
		for _, claims := range []int{1, 3} {
			w.mu.Lock()
			round := w.mailbox
			w.mailbox = round[1:]
			w.mu.Unlock()
			if len(round) != claims {
				t.Errorf("the round has %d commands, want %d", len(round), claims)
			}
			round[0].done(result.Result{}, nil)
			time.Sleep(100 * time.Millisecond)
		}
		w.held.Store(false)
		w.signal()
		if n := <-leased + <-leased + <-leased; n != 3 {
			t.Errorf("%d of 3 ready executions were leased", n)
		}
	})
}
