package route

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestASmallClaimReturnsWithItsFirstLeases(t *testing.T) {
	for _, c := range []struct {
		max        int
		wait       time.Duration
		inExchange bool
		want       int
	}{{defaultMinShare, time.Minute, false, 1}, {defaultMinShare, 0, true, 1}, {defaultMinShare + 1, time.Minute, false, 2}, {5, 0, false, 3}} {
		synctest.Test(t, func(t *testing.T) {
			_, a, b, other := three(t)
			for i, n := range []*node{a, b, other} {
				n.work.add(uint32(i+1), "q", 1)
			}
			req := poll("c1", c.max, c.wait)
			req.InExchange = c.inExchange
			if got, err := a.poller.Poll(t.Context(), req); err != nil || len(got) != c.want {
				t.Errorf("%+v: got %v, %v", c, jobs(got), err)
			}
		})
	}
}

// waitAtLeader starts a claim at a follower that then waits at the only leader. It returns the leader and the claim's number of leases.
func waitAtLeader(ctx context.Context, t *testing.T) (*node, <-chan int) {
	c := newCluster(t, "a", "b")
	c.withPollers("b")
	follower, leader, leases := c.nodes["a"], c.nodes["b"], make(chan int, 1)
	leader.work.add(1, "q", 1)
	if _, err := follower.poller.Poll(ctx, poll("c1", 1, time.Minute)); err != nil {
		t.Fatal(err)
	}
	go func() {
		got, _ := follower.poller.Poll(ctx, poll("c2", 1, time.Second))
		leases <- len(got)
	}()
	synctest.Wait()
	return leader, leases
}

func TestAClaimWaitsBrieflyAtItsHomeWithoutAHint(t *testing.T) {
	for delay, want := range map[time.Duration]int{remoteWait - 1: 1, remoteWait + 1: 0} {
		synctest.Test(t, func(t *testing.T) {
			leader, leases := waitAtLeader(t.Context(), t)
			time.Sleep(delay)
			leader.work.addQuietly(1, "q", 1)
			if got := <-leases; got != want {
				t.Errorf("after %s: %d leases, want %d", delay, got, want)
			}
		})
	}
}

func TestAClaimStopsWaitingAtItsHomeWhenTheWorkerLeaves(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, leave := context.WithCancel(t.Context())
		leader, leases := waitAtLeader(ctx, t)
		leave()
		synctest.Wait()
		if isUnawaited := leader.work.addQuietly(1, "q", 1); <-leases != 0 || !isUnawaited {
			t.Error("the claim was still waiting at the leader")
		}
	})
}
