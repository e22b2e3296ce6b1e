package dispatch_test

import (
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
)

func TestAnExchangeTakesOneEntryAndNoTick(t *testing.T) {
	for leases, due := range [][]time.Duration{nil, {time.Millisecond}} {
		ticking(t, due, func(t *testing.T, w *world, lease *storagev1.Execution) {
			time.Sleep(time.Second)
			before, began, done := w.entries.Load(), time.Now(), make(chan error, 1)
			item := &storagev1.Completion{ExecutionId: keys.ExecutionID(lease), Fencing: lease.Fencing, Outcome: storagev1.Outcome_OUTCOME_SUCCEEDED}
			release := w.d.HoldForPoll([]shard.Command{{
				Command: &storagev1.Command{Completions: &storagev1.Completions{Items: []*storagev1.Completion{item}}},
				Done:    func(_ result.Result, err error) { done <- err },
			}})
			time.Sleep(time.Millisecond)
			got := w.poll("c", 1, 0)
			release()
			if err := <-done; err != nil || len(got) != leases || w.entries.Load() != before+1 || time.Since(began) >= tick {
				t.Errorf("%d leases in %d entries after %v, error %v", len(got), w.entries.Load()-before, time.Since(began), err)
			}
		})
	}
}
