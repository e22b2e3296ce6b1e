package maintenance

import (
	"context"
	"errors"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/store"
)

// Housekeeper removes rows and events whose retention has ended from the shards that this node leads. It leaves shards in
// quarantine alone, and never waits for the consumers of events.
type Housekeeper struct {
	Local    *hosted.Shards
	Failures *Failures
	// EventsMaxAge is how long events are kept. EventsMaxBytes limits the total size of the event logs of the shards that this node
	// leads. Both must be positive.
	EventsMaxAge   time.Duration
	EventsMaxBytes uint64
}

const (
	// housekeepInterval is how often the shards are checked for expired rows. Nothing is proposed to a shard that has none.
	housekeepInterval = 10 * time.Second
	// housekeepStep is how many rows one log entry removes, and housekeepSteps is how many entries a shard gets per round. They are
	// small so that due jobs are not delayed.
	housekeepStep  = 500
	housekeepSteps = 20
	// housekeepPause follows each full step. History expires an hour or a day at a time, and removing it at full speed would
	// occupy the replication loop for minutes. A node still removes rows faster than it can run jobs.
	housekeepPause = 5 * time.Millisecond
)

// Run calls RemoveExpired periodically until ctx ends.
func (hk *Housekeeper) Run(ctx context.Context) error {
	tick := time.NewTicker(housekeepInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
		if err := hk.removeExpired(ctx, housekeepPause); err != nil {
			return err
		}
	}
}

// RemoveExpired removes all rows and events whose retention has ended, without pausing. It stops early if ctx ends.
func (hk *Housekeeper) RemoveExpired(ctx context.Context) error { return hk.removeExpired(ctx, 0) }

// removeExpired is RemoveExpired with a pause after each full step.
func (hk *Housekeeper) removeExpired(ctx context.Context, pause time.Duration) error {
	if err := hk.trimEvents(ctx, hk.Local.Firing()); err != nil {
		return err
	}
	for more := true; more && ctx.Err() == nil; {
		more = false
		for _, shard := range hk.Local.Firing() {
			again, err := hk.housekeepShard(ctx, shard, pause)
			if err != nil {
				return err
			}
			more = more || again
		}
	}
	return nil
}

// trimEvents enforces EventsMaxBytes. If the event logs together exceed it, each log that is larger than an equal share is
// trimmed to that share.
func (hk *Housekeeper) trimEvents(ctx context.Context, shards []uint32) error {
	sizes, metas := make([]uint64, len(shards)), make([]*storagev1.Meta, len(shards))
	total := uint64(0)
	for i, shard := range shards {
		r := store.NewReader(hk.Local.Engine, shard)
		if metas[i] = rows.ReadMeta(r); r.Err() != nil {
			return r.Err()
		}
		// Trimmed events stay on the disk until a compaction. Counting them would trim the rest of the log again in every round.
		size, err := hk.Local.Engine.DiskBytes(
			store.AppendKey(nil, shard, keys.Event(metas[i].EventTrimmed)), store.AppendKey(nil, shard, []byte{keys.KindEvent + 1}))
		if err != nil {
			return err
		}
		sizes[i] = size
		total += size
	}
	if total <= hk.EventsMaxBytes {
		return nil
	}
	share := hk.EventsMaxBytes / uint64(len(shards))
	for i, shard := range shards {
		if sizes[i] <= share || metas[i].Quarantine != nil {
			continue
		}
		below := trimBelow(metas[i], sizes[i], share)
		_, err := hk.Local.Host.Do(ctx, shard, &storagev1.Command{Housekeep: &storagev1.Housekeep{Limit: 1, TrimEventsBelow: below}})
		if err != nil {
			hk.Failures.report(ctx, workHousekeeping, "could not trim the event log; will retry", "shard", shard, "error", err)
		}
	}
	return nil
}

// trimBelow returns the offset below which events must be removed to shrink a shard's event log from size to about share bytes.
func trimBelow(meta *storagev1.Meta, size, share uint64) uint64 {
	kept := meta.GetEventOffset() - meta.GetEventTrimmed()
	return meta.GetEventOffset() - uint64(float64(kept)*min(1, float64(share)/float64(size)))
}

// housekeepShard removes a shard's expired rows in at most housekeepSteps entries, and reports whether more remain.
func (hk *Housekeeper) housekeepShard(ctx context.Context, shard uint32, pause time.Duration) (due bool, err error) {
	err = hk.Local.Snapshot(shard, func(r rows.Reader) error {
		due = rows.ReadMeta(r).Quarantine == nil && rows.HousekeepDue(r, hk.Local.Clock.Now(), hk.EventsMaxAge.Milliseconds())
		return nil
	})
	if errors.Is(err, store.ErrReplaced) {
		return false, nil // the shard has moved away or been split
	}
	if err != nil {
		return false, err
	}
	for step := 0; due && step < housekeepSteps && ctx.Err() == nil; step++ {
		res, err := hk.Local.Host.Do(ctx, shard, &storagev1.Command{Housekeep: &storagev1.Housekeep{
			Limit: housekeepStep, EventsMaxAgeMs: hk.EventsMaxAge.Milliseconds(),
		}})
		if err != nil {
			hk.Failures.report(ctx, workHousekeeping, "could not remove expired rows; will retry", "shard", shard, "error", err)
			return false, nil
		}
		if due = res.More; due && loop.Sleep(ctx, pause) != nil {
			return false, nil
		}
	}
	return due, nil
}
