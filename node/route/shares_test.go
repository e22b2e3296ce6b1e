package route

import (
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestALargePollAsksTheRemainingLeadersTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, a, b, c := three(t)
		polled := make(chan []string)
		go func() {
			leases, err := a.poller.Poll(t.Context(), poll("c1", 1+2*defaultMinShare, time.Minute))
			if err != nil {
				t.Error(err)
			}
			polled <- jobs(leases)
		}()
		synctest.Wait()

		// Neither leader responds until the other has been asked.
		var bothAsked sync.WaitGroup
		bothAsked.Add(2)
		for shard, n := range map[uint32]*node{2: b, 3: c} {
			n.work.addQuietly(shard, "q", 100)
			n.work.onTake = func() {
				bothAsked.Done()
				bothAsked.Wait()
			}
		}
		a.poller.hints.assumeWork([]string{"b", "c"}, []string{"q"})
		a.work.addQuietly(1, "q", 1)

		if got := slices.Compact(<-polled); len(got) != 1+2*defaultMinShare {
			t.Errorf("got %d leases, want %d", len(got), 1+2*defaultMinShare)
		}
		for _, n := range []*node{b, c} {
			if _, leased := n.work.counts(); leased != defaultMinShare {
				t.Errorf("%s granted %d leases, want %d", n.store, leased, defaultMinShare)
			}
		}
	})
}
