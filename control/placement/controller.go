package placement

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/carillon-scheduler/carillon/control"
)

const (
	// placeEvery is how often the controller checks placement when nothing changes. placePause is the minimum time
	// between two checks.
	placeEvery = 5 * time.Second
	placePause = 200 * time.Millisecond
	// balanceEvery is how often leaderships are balanced. balancePause replaces it while there are more to move.
	balanceEvery = 10 * time.Second
	balancePause = time.Second
	// switchEvery replaces placeEvery during a switchover.
	switchEvery = 500 * time.Millisecond
	// campaignPause is the delay after a failed attempt to become the controller.
	campaignPause = time.Second
	// resignTimeout limits how long a stopping controller tries to resign.
	resignTimeout = time.Second
)

// ControllerConfig holds the settings for NewController. The fields before PackLeaders are required.
type ControllerConfig struct {
	Plane control.Plane
	// Members returns the current client for etcd's membership.
	Members func() control.Membership
	// Transfer starts a leadership transfer, or has the shard's leader start it, and returns once it has started. It
	// is called by one of Run's goroutines, with a context that ends with the controller's term.
	Transfer func(ctx context.Context, t Transfer) error
	Logger   *slog.Logger
	// PackLeaders selects the function of that name instead of BalanceLeaders.
	PackLeaders bool
	// Locality is this node's, and CaughtUp returns a value for View.CaughtUp. A cluster with regions needs both.
	Locality control.Locality
	CaughtUp func(context.Context, control.View) map[uint32][]uint64
	// MayLead reports whether a store may receive leaderships; see StoreView.Unfit. By default every store may.
	MayLead func(store string) bool
}

// Controller places replicas and balances leaderships by carrying out the decisions of Place and BalanceLeaders. Every
// node runs one, but only the winner of an election in the control plane is active. The others wait to take over. Run
// must be called by only one goroutine.
type Controller struct {
	cfg       ControllerConfig
	sightings Sightings
	// balanced is when leaderships were last balanced, and moved is whether that round moved any.
	balanced time.Time
	moved    bool
	// regions are those of the last round, also of an earlier term.
	regions control.Regions
	wake    chan struct{}
	// active is true during a term.
	active atomic.Bool
}

// NewController returns a Controller. Call Run to start it.
func NewController(cfg ControllerConfig) *Controller {
	if cfg.MayLead == nil {
		cfg.MayLead = func(string) bool { return true }
	}
	return &Controller{cfg: cfg, wake: make(chan struct{}, 1)}
}

// Active reports whether this controller believes that it is the elected one. It is safe for concurrent use.
func (c *Controller) Active() bool { return c.active.Load() }

// Run campaigns for the controller role and performs it whenever elected. When ctx ends, it resigns and returns nil.
func (c *Controller) Run(ctx context.Context) error {
	for ctx.Err() == nil {
		term, err := c.cfg.Plane.Campaign(ctx)
		if err != nil {
			c.cfg.Logger.Debug("not the controller", "error", err)
			pause(ctx, campaignPause)
			continue
		}
		c.cfg.Logger.Info("this store is the controller")
		err = c.serve(ctx, term)
		if ctx.Err() == nil && !errors.Is(err, errOutsideHome) {
			c.cfg.Logger.Warn("this store is no longer the controller", "reason", err)
		}
		c.resign(ctx, term)
		if errors.Is(err, errOutsideHome) {
			c.cfg.Logger.Info("leaving the role of controller to the home region")
			c.awaitHome(ctx)
		}
	}
	return nil
}

func pause(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}

// resign lets another store take over immediately. If the request fails, the term ends when the store's lease expires.
func (c *Controller) resign(ctx context.Context, term *control.Term) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), resignTimeout)
	defer cancel()
	if err := c.cfg.Plane.Resign(ctx, term); err != nil {
		c.cfg.Logger.Debug("cannot resign as controller", "error", err)
	}
}

// serve acts as the controller until term ends.
func (c *Controller) serve(ctx context.Context, term *control.Term) error {
	// Observations from an earlier term are out of date.
	c.sightings, c.balanced, c.moved = Sightings{}, time.Time{}, false
	c.active.Store(true)
	defer c.active.Store(false)
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return c.cfg.Plane.WatchStores(ctx, c.poke) })
	group.Go(func() error { return c.cfg.Plane.WatchShards(ctx, func(control.Shard) { c.poke() }) })
	group.Go(func() error { return c.cfg.Plane.WatchActual(ctx, func(control.Actual) { c.poke() }) })
	group.Go(func() error { return c.cfg.Plane.WatchRegions(ctx, func(control.Regions) { c.poke() }) })
	group.Go(func() error {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-term.Lost():
			return control.ErrDeposed
		}
	})
	group.Go(func() error {
		for {
			switch err := c.round(ctx, term); {
			case err == nil:
			case errors.Is(err, control.ErrDeposed), errors.Is(err, errOutsideHome):
				return err
			case errors.Is(err, control.ErrUnavailable), errors.Is(err, control.ErrBusy):
				c.cfg.Logger.Debug("placement is waiting for the control plane", "error", err)
			default:
				c.cfg.Logger.Error("replica placement failed and will be retried", "error", err)
			}
			pause(ctx, placePause)
			select {
			case <-ctx.Done():
				return ctx.Err()
			case <-c.wake:
			case <-time.After(c.untilNext()):
			}
		}
	})
	return group.Wait()
}

func (c *Controller) poke() {
	select {
	case c.wake <- struct{}{}:
	default:
	}
}

func (c *Controller) untilNext() time.Duration {
	switch {
	case c.regions.Switchover != nil:
		return switchEvery
	case c.moved:
		return balancePause
	}
	return placeEvery
}

// round reads the placement once and makes the necessary changes.
func (c *Controller) round(ctx context.Context, term *control.Term) error {
	v, err := c.cfg.Plane.Placement(ctx)
	if err != nil {
		return err
	}
	if c.regions = v.Regions; !c.mayControl(v.Regions) {
		return errOutsideHome
	}
	now := time.Now()
	c.sightings.Observe(v.Stores, now)
	if needsCaughtUp(v) {
		v.CaughtUp = c.cfg.CaughtUp(ctx, v)
	}
	if err := c.place(ctx, term, v); err != nil {
		return err
	}
	if err := c.advanceRegions(ctx, v, now); err != nil {
		return err
	}
	c.balance(ctx, v, now)
	return c.removeMember(ctx, v)
}

func (c *Controller) place(ctx context.Context, term *control.Term, v control.View) error {
	plan := Place(v)
	for _, store := range plan.Gone {
		if err := c.cfg.Plane.SetStoreState(ctx, term, store, control.StoreGone); err != nil {
			return err
		}
		c.cfg.Logger.Warn("store declared gone because its node returned with a new store", "store", store)
	}
	for _, next := range plan.Changes {
		err := c.cfg.Plane.ChangeShard(ctx, term, next, v.BasisOf(next))
		if errors.Is(err, control.ErrMoved) || errors.Is(err, control.ErrNoShard) {
			continue // the watch on that change triggers another round
		}
		if err != nil {
			return err
		}
		c.cfg.Logger.Info("changing the replicas of a shard",
			"shard", next.ID, "generation", next.Gen, "replicas", fmt.Sprint(next.Replicas),
			"standbys", fmt.Sprint(next.Standbys))
	}
	return nil
}

// balance transfers leaderships if a round is due. Rounds are more frequent while a draining store still leads a
// shard.
func (c *Controller) balance(ctx context.Context, v control.View, now time.Time) {
	every := balanceEvery
	if c.moved || drains(v) {
		every = balancePause
	}
	if now.Sub(c.balanced) < every {
		return
	}
	c.balanced, c.moved = now, false
	for i := range v.Stores {
		v.Stores[i].Unfit = !c.cfg.MayLead(v.Stores[i].UUID)
	}
	plan := BalanceLeaders
	if c.cfg.PackLeaders {
		plan = PackLeaders
	}
	for _, t := range plan(v) {
		if err := c.cfg.Transfer(ctx, t); err != nil {
			c.cfg.Logger.Debug("leadership transfer failed", "shard", t.Shard, "from", t.From, "to", t.To, "error", err)
			return
		}
		c.moved = true
	}
}

// drains reports whether a draining store leads any shard.
func drains(v control.View) bool {
	draining := map[string]bool{}
	for _, s := range v.Stores {
		draining[s.UUID] = s.State == control.StoreDraining
	}
	for _, leader := range v.Leaders {
		if draining[leader] {
			return true
		}
	}
	return false
}
