package datadir

import (
	"context"
	"log/slog"
	"time"

	"github.com/carillon-scheduler/carillon/node/internal/loop"
)

const (
	// reclaimEvery is how often the store is searched for deleted rows while space is short.
	reclaimEvery = 10 * time.Second
	// reclaimPause is the least time between two rounds, in which the store estimates what its new tables delete.
	reclaimPause = 50 * time.Millisecond
	// maxPass ends a pass on a busy node, which never runs out of deleted rows.
	maxPass = 5 * time.Minute
)

// Reclaimer frees the space of deleted rows while the disk is short of it. All fields are required.
type Reclaimer struct {
	Status func() SpaceStatus
	// Reclaim runs one round of compactions, and reports whether there was anything to do.
	Reclaim func(ctx context.Context, freeBytes uint64) (worked bool, err error)
	Logger  *slog.Logger
}

// Run reclaims space until ctx ends.
func (r *Reclaimer) Run(ctx context.Context) error {
	for loop.NextTick(ctx, reclaimEvery) {
		if r.Status().isShort() {
			r.pass(ctx)
		}
	}
	return nil
}

// pass runs rounds until nothing is left, even if space is no longer short. It leaves half of the time to other work.
func (r *Reclaimer) pass(ctx context.Context) {
	for began := time.Now(); time.Since(began) < maxPass; {
		roundBegan := time.Now()
		worked, err := r.Reclaim(ctx, r.Status().Free)
		if err != nil && ctx.Err() == nil {
			r.Logger.Warn("could not free the space of deleted rows; will retry", "error", err)
		}
		if !worked || loop.Sleep(ctx, max(reclaimPause, time.Since(roundBegan))) != nil {
			return
		}
	}
}
