package node

import (
	"context"
	"log/slog"

	"github.com/carillon-scheduler/carillon/node/internal/admin"
)

// The command line cannot import the packages under node/internal, so it reaches the rescue through these names.
type (
	Rescue         = admin.Rescue
	RescueFindings = admin.RescueFindings
	RescueShard    = admin.RescueShard
	RescueStore    = admin.RescueStore
)

// OpenRescue locks a data directory and inspects it; see [admin.OpenRescue].
func OpenRescue(ctx context.Context, dataDir, keyFile string, logger *slog.Logger, exit func(code int)) (*Rescue, error) {
	return admin.OpenRescue(ctx, dataDir, keyFile, logger, exit)
}
