package placement

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/control"
)

// errOutsideHome ends the term of a controller whose node is outside the home.
var errOutsideHome = errors.New("this node is outside the home region")

// mayControl reports whether this node may be the controller. During a switchover the standby region's may, so that the role survives
// the loss of the target.
func (c *Controller) mayControl(r control.Regions) bool {
	return r.IsHome(c.cfg.Locality) || r.Switchover != nil && r.IsStandby(c.cfg.Locality)
}

// awaitHome returns when this node may be the controller, or ctx ends.
func (c *Controller) awaitHome(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	// The watch returns only ctx's error.
	_ = c.cfg.Plane.WatchRegions(ctx, func(r control.Regions) {
		if c.mayControl(r) {
			cancel()
		}
	})
}

// needsCaughtUp reports whether any decision depends on v.CaughtUp.
func needsCaughtUp(v control.View) bool {
	if v.Regions.Switchover != nil {
		return control.SwitchoverPhaseOf(v.Regions) == control.SwitchoverPreparing
	}
	return slices.ContainsFunc(v.Wanted, func(s control.Shard) bool { return len(s.Standbys) > 1 })
}

// advanceRegions stores the result of AdvanceRegions. The write needs no term, because it fails if the record has changed since v
// was read.
func (c *Controller) advanceRegions(ctx context.Context, v control.View, now time.Time) (err error) {
	var members []control.Member
	if v.Regions.Switchover != nil {
		if members, err = c.cfg.Members().Members(ctx); err != nil {
			return err
		}
	}
	next, changed := AdvanceRegions(v, members, now.UnixMilli())
	if !changed {
		return nil
	}
	switch err := control.PutRegions(ctx, c.cfg.Plane, next); {
	case errors.Is(err, control.ErrRecordChanged):
		return fmt.Errorf("%w: %w", control.ErrBusy, err) // the rest of this round is out of date too
	case err != nil:
		return err
	case control.SwitchoverPhaseOf(next) == control.SwitchoverPhaseOf(v.Regions):
	case next.Switchover == nil:
		c.cfg.Logger.Info("the switchover is complete", "home", next.Home, "epoch", next.Epoch)
	default:
		c.cfg.Logger.Info("the switchover has entered its next phase",
			"phase", string(control.SwitchoverPhaseOf(next)), "home", next.Home, "epoch", next.Epoch)
	}
	return nil
}
