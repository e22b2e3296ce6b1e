package control

import (
	"context"
	"log/slog"

	"github.com/carillon-scheduler/carillon/internal/control/placement"
)

// ControllerConfig holds the settings for NewController. The fields before PackLeaders are required.
type ControllerConfig struct {
	Plane Plane
	// Members returns the current client for etcd's membership.
	Members func() Membership
	// Transfer starts a leadership transfer, or has the shard's leader start it, and returns once it has started. It
	// is called by one of Run's goroutines, with a context that ends with the controller's term.
	Transfer func(ctx context.Context, t Transfer) error
	Logger   *slog.Logger
	// PackLeaders selects the function of that name instead of BalanceLeaders.
	PackLeaders bool
	// Locality is this node's, and CaughtUp returns a value for View.CaughtUp. A cluster with regions needs both, and a
	// Plane that is also a RecordPlane and a RegionsWatcher.
	Locality Locality
	CaughtUp func(context.Context, View) map[uint32][]uint64
}

// NewController returns a Controller. Call Run to start it.
func NewController(cfg ControllerConfig) *Controller {
	records, _ := cfg.Plane.(RecordPlane) // only a cluster with regions uses it
	regions, ok := cfg.Plane.(RegionsWatcher)
	if !ok {
		regions = noRegions{}
	}
	return placement.NewController(placement.ControllerConfig{
		Plane:       controllerPlane{cfg.Plane, records, regions},
		Members:     cfg.Members,
		Transfer:    cfg.Transfer,
		Logger:      cfg.Logger,
		PackLeaders: cfg.PackLeaders,
		Locality:    cfg.Locality,
		CaughtUp:    cfg.CaughtUp,
	})
}

// controllerPlane completes a Plane with the parts that are optional in ControllerConfig.
type controllerPlane struct {
	Plane
	RecordPlane
	RegionsWatcher
}

// noRegions is the RegionsWatcher of a Plane that has none.
type noRegions struct{}

func (noRegions) WatchRegions(ctx context.Context, _ func(Regions)) error {
	<-ctx.Done()
	return ctx.Err()
}
