package identity

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// polledPlane records when its revision is read. While hangs is set, it does not respond.
type polledPlane struct {
	Plane
	polls chan time.Time
	hangs atomic.Bool
}

func (p *polledPlane) AccessRevision(ctx context.Context) (int64, error) {
	p.polls <- time.Now()
	if p.hangs.Load() {
		<-ctx.Done()
		return 0, ctx.Err()
	}
	return p.Plane.AccessRevision(ctx)
}

func TestPollsComeAtWholeSecondsAndAtOnceAfterATimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began, c := time.Now(), newCluster(t, 1)
		plane := &polledPlane{Plane: c.configs[0].Plane, polls: make(chan time.Time, 100)}
		c.configs[0].Plane = plane
		time.Sleep(300 * time.Millisecond)
		c.start(t)
		synctest.Wait()
		for len(plane.polls) > 0 {
			<-plane.polls
		}
		var got []time.Duration
		for _, hangs := range []bool{false, true, false, false} {
			plane.hangs.Store(hangs)
			got = append(got, (<-plane.polls).Sub(began))
			synctest.Wait()
		}
		if want := []time.Duration{time.Second, 2 * time.Second, 4 * time.Second, 5 * time.Second}; !slices.Equal(got, want) {
			t.Errorf("polled after %v, want %v", got, want)
		}
	})
}
