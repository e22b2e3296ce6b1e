package splitter

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/node/internal/alarm"
	"github.com/carillon-scheduler/carillon/node/internal/cluster"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	"github.com/carillon-scheduler/carillon/node/split"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

const (
	failedAlarm  = "split-failed"
	blockedAlarm = "split-blocked"
	// retryPause is the delay after a failure.
	retryPause = time.Second
)

var errSealNotArchived = errors.New("the seal of a shard that has been split is not archived yet")

// Follower applies the control plane's split record to this node: it learns the published map, removes the replicas of retired
// parents, and raises the alarms about failed and blocked splits.
type Follower struct {
	observer  *Observer
	auto      *AutoStore
	maps      *cluster.Maps
	placement *cluster.Placement
	alarms    *alarm.Board
	// mayRetire reports whether the archive can do without the local replica of a parent.
	mayRetire func(parent uint32) bool

	// seen has the record and the map as last read. Both signals follow each read.
	seen                    atomic.Pointer[split.Cluster]
	wakeDriver, wakeStarter loop.Signal
	// retired counts the splits whose parents have been removed. Only Run uses it.
	retired int
}

// NewFollower returns a Follower that knows of no split until it runs.
func NewFollower(
	observer *Observer, auto *AutoStore, maps *cluster.Maps, placement *cluster.Placement, alarms *alarm.Board, mayRetire func(parent uint32) bool,
) *Follower {
	f := &Follower{
		observer: observer, auto: auto, maps: maps, placement: placement, alarms: alarms, mayRetire: mayRetire,
		wakeDriver: loop.NewSignal(), wakeStarter: loop.NewSignal(),
	}
	f.seen.Store(&split.Cluster{Map: maps.Current().First()})
	return f
}

// Run follows the record until ctx ends.
func (f *Follower) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	var watch sync.WaitGroup
	defer watch.Wait()
	defer cancel(nil)
	changed := loop.NewSignal()
	changed.Notify() // the watch does not report that the records are absent
	watch.Go(func() { cancel(f.observer.Plane.WatchSplit(ctx, changed.Notify)) })
	for changed.Wait(ctx) {
		err := f.update(ctx)
		if err == nil || loop.Sleep(ctx, retryPause) != nil {
			continue
		}
		hasAlarm := []error{control.ErrUnavailable, control.ErrNoMap, errSealNotArchived, cluster.ErrParentKept}
		if !slices.ContainsFunc(hasAlarm, func(target error) bool { return errors.Is(err, target) }) {
			f.observer.Logger.Warn("cannot apply the state of a split; retrying", "error", err)
		}
		changed.Notify()
	}
	return context.Cause(ctx)
}

func (f *Follower) update(ctx context.Context) error {
	c, err := f.observer.read(ctx)
	if err != nil {
		return err
	}
	f.maps.Learn(c.Map)
	f.alarms.Set(failedAlarm, c.Record.Phase == backend.SplitFailed, fmt.Sprintf(
		"the split of shard %d failed, and the shard continues to serve: %s; split it again, or dismiss this with 'carillon cluster split %[1]d --cancel'",
		c.Record.Parent, c.Record.Message))
	f.seen.Store(c)
	f.wakeDriver.Notify()
	retireErr := f.retire(ctx, c)
	auto, err := f.auto.read(ctx)
	if err != nil {
		return err
	}
	f.alarms.Set(blockedAlarm, auto.Blocked, auto.Waiting)
	f.wakeStarter.Notify()
	return retireErr
}

// retire removes the replicas of obsolete parents, oldest first, because a parent may start its children until it is removed.
// A parent that a standby keeps does not hold up the later ones, which may be in the way of the descendants that it waits for.
func (f *Follower) retire(ctx context.Context, c *split.Cluster) (kept error) {
	for _, s := range c.Map.Splits()[min(f.retired, len(c.Map.Splits())):] {
		if !split.IsObsolete(c.Record, c.Map, s.Parent) {
			continue
		}
		if !f.mayRetire(s.Parent) {
			return errSealNotArchived
		}
		switch err := f.placement.Retire(ctx, s.Parent); {
		case errors.Is(err, cluster.ErrParentKept):
			kept = err
		case err != nil:
			return err
		case kept == nil:
			f.retired++
		}
	}
	return kept
}
