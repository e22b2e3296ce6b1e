package dispatch_test

import (
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/node/dispatch"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

func TestAPauseEndsBetweenTheOccurrencesThatAreNoticedWithIt(t *testing.T) {
	inWorld(t, 1, dispatch.Config{}, func(t *testing.T, w *world) {
		w.do(0, &storagev1.Command{PutPauseRule: &storagev1.PauseRule{
			Id: "r", Version: 1, Tenant: "default", Pause: &storagev1.Pause{UntilMs: w.now() + 2000, Resume: storagev1.CatchUp_CATCH_UP_NONE},
		}})
		w.create(job{id: "during", in: time.Second, recurs: true}, job{id: "after", in: 3 * time.Second, recurs: true})
		w.mayFire.Store(false)
		time.AfterFunc(5*time.Second, func() { w.mayFire.Store(true) })
		if got := w.poll("c", 10, time.Minute); len(got) != 1 || got[0].JobId != "after" {
			t.Errorf("got %v, want only the occurrence after the pause", ids(got))
		}
	})
}

// Jobs with a start deadline never wait as timers for a worker.
func TestABusyNodeMissesNoJobThatItIsTooSlowToFire(t *testing.T) {
	inWorld(t, 1, dispatch.Config{}, func(t *testing.T, w *world) {
		const jobs = 6 * bound.MaxBatch
		items := w.createItems(numbered(jobs, job{in: time.Second}))[0]
		for _, item := range items {
			item.CatchUp, item.Template.StartDeadlineMs = storagev1.CatchUp_CATCH_UP_NONE, time.Hour.Milliseconds()
		}
		for ; len(items) > 0; items = items[bound.MaxBatch:] {
			w.do(0, &storagev1.Command{CreateJobs: &storagev1.CreateJobs{Items: items[:bound.MaxBatch]}})
		}
		w.d.SetBusy(true)
		w.turn.Store(int64(20 * time.Second))
		time.Sleep(5 * time.Minute)
		if n := w.rowsOf(keys.KindReady); n != jobs {
			t.Errorf("%d of %d jobs are ready", n, jobs)
		}
	})
}
