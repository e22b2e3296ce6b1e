package maintenance

import (
	"context"
	"log/slog"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/store"
)

// Housekeeper removes rows and events whose retention has ended from the shards that this node leads.
type Housekeeper struct {
	Local  *hosted.Shards
	Logger *slog.Logger
}

const (
	// housekeepInterval is how often the shards are looked at for rows that have outlived their retention. Nothing is
	// proposed where there are none.
	housekeepInterval = 10 * time.Second
	// housekeepStep is how many rows one entry removes, and housekeepSteps how many entries a shard gets in a round: due
	// work goes first.
	housekeepStep  = 500
	housekeepSteps = 20
	// eventsMaxAge is how long the event log is kept, and eventsMaxBytes how much of it the shards led here keep in all.
	eventsMaxAge   = 24 * time.Hour
	eventsMaxBytes = 1 << 30
)

// Run removes what has outlived its retention until ctx ends.
func (hk *Housekeeper) Run(ctx context.Context) error {
	tick := time.NewTicker(housekeepInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
		if err := hk.RemoveExpired(ctx); err != nil {
			return err
		}
	}
}

// RemoveExpired removes what has outlived its retention by now, or what it comes to until ctx ends.
func (hk *Housekeeper) RemoveExpired(ctx context.Context) error {
	if err := hk.trimEvents(ctx, hk.Local.Firing()); err != nil {
		return err
	}
	for more := true; more && ctx.Err() == nil; {
		more = false
		for _, shard := range hk.Local.Firing() {
			again, err := hk.housekeepShard(ctx, shard)
			if err != nil {
				return err
			}
			more = more || again
		}
	}
	return nil
}

// trimEvents cuts the event logs of shards that take more than their share once all together take more than the budget.
func (hk *Housekeeper) trimEvents(ctx context.Context, shards []uint32) error {
	sizes := make([]uint64, len(shards))
	total := uint64(0)
	for i, shard := range shards {
		size, err := hk.Local.Engine.DiskBytes(
			store.AppendKey(nil, shard, []byte{fsm.KindEvent}), store.AppendKey(nil, shard, []byte{fsm.KindEvent + 1}))
		if err != nil {
			return err
		}
		sizes[i] = size
		total += size
	}
	if total <= eventsMaxBytes {
		return nil
	}
	share := uint64(eventsMaxBytes) / uint64(len(shards))
	for i, shard := range shards {
		if sizes[i] <= share {
			continue
		}
		r := store.NewReader(hk.Local.Engine, shard)
		meta := fsm.ReadMeta(r)
		if err := r.Err(); err != nil {
			return err
		}
		below := trimBelow(meta, sizes[i], share)
		_, err := hk.Local.Host.Do(ctx, shard, &storagev1.Command{Housekeep: &storagev1.Housekeep{Limit: 1, TrimEventsBelow: below}})
		if err != nil {
			hk.Logger.Debug("trimming of events waits", "shard", shard, "error", err)
		}
	}
	return nil
}

// trimBelow is the offset from which on a shard's event log takes about share bytes of the size it takes now.
func trimBelow(meta *storagev1.Meta, size, share uint64) uint64 {
	kept := meta.GetEventOffset() - meta.GetEventTrimmed()
	return meta.GetEventOffset() - uint64(float64(kept)*min(1, float64(share)/float64(size)))
}

// housekeepShard removes a shard's outlived rows in bounded steps, as far as this round goes, and says whether there is
// more to do at once.
func (hk *Housekeeper) housekeepShard(ctx context.Context, shard uint32) (due bool, err error) {
	err = hk.Local.Snapshot(shard, func(r fsm.Reader) error {
		due = fsm.HousekeepDue(r, hk.Local.Clock.Now(), eventsMaxAge.Milliseconds())
		return nil
	})
	if err != nil {
		return false, err
	}
	for step := 0; due && step < housekeepSteps && ctx.Err() == nil; step++ {
		res, err := hk.Local.Host.Do(ctx, shard, &storagev1.Command{Housekeep: &storagev1.Housekeep{
			Limit: housekeepStep, EventsMaxAgeMs: eventsMaxAge.Milliseconds(),
		}})
		if err != nil {
			hk.Logger.Debug("housekeeping waits", "shard", shard, "error", err)
			return false, nil
		}
		due = res.More
	}
	return due, nil
}
