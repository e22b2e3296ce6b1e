package control

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
)

// errOutsideHome ends the term of a controller whose node is outside the home.
var errOutsideHome = errors.New("this node is outside the home region")

// mayControl reports whether this node may be the controller. During a switchover the standby region's may, so that the role survives
// the loss of the target.
func (c *Controller) mayControl(r Regions) bool {
	return r.IsHome(c.cfg.Locality) || r.Switchover != nil && r.IsStandby(c.cfg.Locality)
}

// awaitHome returns when this node may be the controller, or ctx ends.
func (c *Controller) awaitHome(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	// The watch returns only ctx's error.
	_ = c.cfg.Plane.(RegionsWatcher).WatchRegions(ctx, func(r Regions) {
		if c.mayControl(r) {
			cancel()
		}
	})
}

// needsCaughtUp reports whether any decision depends on v.CaughtUp.
func (v View) needsCaughtUp() bool {
	if v.Regions.Switchover != nil {
		return v.Regions.phase() == SwitchoverPreparing
	}
	return slices.ContainsFunc(v.Wanted, func(s Shard) bool { return len(s.Standbys) > 1 })
}

// advanceRegions stores the result of AdvanceRegions. The write needs no term, because it fails if the record has changed since v
// was read.
func (c *Controller) advanceRegions(ctx context.Context, v View, now time.Time) (err error) {
	var members []Member
	if v.Regions.Switchover != nil {
		if members, err = c.cfg.Members().Members(ctx); err != nil {
			return err
		}
	}
	next, changed := AdvanceRegions(v, members, now.UnixMilli())
	if !changed {
		return nil
	}
	switch err := PutRegions(ctx, c.cfg.Plane.(RecordPlane), next); {
	case errors.Is(err, ErrRecordChanged):
		return fmt.Errorf("%w: %w", ErrBusy, err) // the rest of this round is out of date too
	case err != nil:
		return err
	case next.phase() == v.Regions.phase():
	case next.Switchover == nil:
		c.cfg.Logger.Info("the switchover is complete", "home", next.Home, "epoch", next.Epoch)
	default:
		c.cfg.Logger.Info("the switchover has entered its next phase", "phase", string(next.phase()), "home", next.Home, "epoch", next.Epoch)
	}
	return nil
}
