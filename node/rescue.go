package node

import (
	"context"
	"log/slog"

	"github.com/carillon-scheduler/carillon/node/rescue"
)

// The command line cannot import the packages under node/internal, so it reaches the rescue through these names.
type (
	Rescue         = rescue.Rescue
	RescueFindings = rescue.Findings
	RescueShard    = rescue.Shard
	RescueStore    = rescue.Store
)

// OpenRescue locks a data directory and inspects it; see [rescue.Open].
func OpenRescue(ctx context.Context, dataDir, keyFile string, logger *slog.Logger, exit func(code int)) (*Rescue, error) {
	return rescue.Open(ctx, dataDir, keyFile, logger, exit)
}
