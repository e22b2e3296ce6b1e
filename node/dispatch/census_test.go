package dispatch_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/node/dispatch"
)

func TestANewLeaderDispatchesWhileItCountsItsBacklog(t *testing.T) {
	inWorld(t, 1, dispatch.Config{MaxReady: 256}, func(t *testing.T, w *world) {
		jobs := numbered(7000, job{})
		for i := range jobs {
			jobs[i].tenant = fmt.Sprint("t", i%7)
		}
		w.pause = func() { time.Sleep(10 * time.Microsecond) }
		w.create(jobs...)
		time.Sleep(time.Second)
		w.depose(w.shards[0])
		w.lead(w.shards[0])
		claims := 0
		for ; claims < 500; claims++ {
			w.poll(fmt.Sprint("c", claims), 10, time.Minute)
			if _, shards := w.d.Backlogs(); shards[0].Exact {
				break
			}
		}
		time.Sleep(time.Second)
		want := int64(w.rowsOf(keys.KindReady))
		_, shards := w.d.Backlogs()
		if depth := w.d.Stats().Queues["q"].Ready; claims == 0 || depth != want || shards[0] != (dispatch.ShardBacklog{Ready: want, Exact: true}) {
			t.Errorf("after %d claims during the count, the depth is %d and the backlog %+v; want %d", claims, depth, shards[0], want)
		}
	})
}
