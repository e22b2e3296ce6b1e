package maintenance

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/fsm/quarantine"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/settings"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
)

const (
	// tombstoneRetention is how long a deleted setting is remembered.
	tombstoneRetention = 30 * 24 * time.Hour
	// tombstoneInterval is the time between two collections, and the longest that one may take.
	tombstoneInterval = 10 * time.Minute
)

// Tombstones removes deleted settings from the shards and then from the control plane, as ADR 0059 describes. The leader of the first
// shard does the work. Every step can be repeated, also by two nodes at once.
type Tombstones struct {
	Settings *Settings
	Viewer   shard.Viewer
}

// Run calls RemoveExpired periodically until ctx ends.
func (ts *Tombstones) Run(ctx context.Context) error {
	for loop.Sleep(ctx, tombstoneInterval) == nil {
		ts.RemoveExpired(ctx)
	}
	return nil
}

// RemoveExpired removes the tombstones whose retention has ended. If a shard is not ready for that, they stay until a later call.
func (ts *Tombstones) RemoveExpired(parent context.Context) {
	s := ts.Settings
	cutoffMS := s.now() - tombstoneRetention.Milliseconds()
	s.KeyLimits.prune(cutoffMS)
	if !s.leads(s.shards.Shards()[0]) {
		return
	}
	ctx, cancel := context.WithTimeout(parent, tombstoneInterval)
	defer cancel()
	_, err := shard.WithMap(s.shards, func(m *shard.Map) (struct{}, error) { return struct{}{}, ts.collect(ctx, m.Shards(), cutoffMS) })
	if err != nil {
		s.failures.report(parent, workSettings, "could not remove the tombstones of deleted settings; will retry", "error", err)
	}
}

func (ts *Tombstones) collect(ctx context.Context, shards []uint32, cutoffMS int64) error {
	all, err := ts.Settings.listAll(ctx)
	expired, floor := expiredTombstones(all, cutoffMS)
	if err != nil || len(expired) == 0 {
		return err
	}
	if ready, err := ts.everyShard(ctx, shards, mayForget); err != nil || !ready {
		return err
	}
	if err := control.RaiseSettingsFloor(ctx, ts.Settings.plane, floor); err != nil {
		return err
	}
	// New settings now start above the floor. A shard must have the older ones before it begins to refuse them.
	if all, err = ts.Settings.listAll(ctx); err != nil {
		return err
	}
	if ready, err := ts.everyShard(ctx, shards, func(r rows.Reader) bool { return hasAllUpTo(r, all, floor) }); err != nil || !ready {
		return err
	}
	for batch := range slices.Chunk(expired, settingsBatch) {
		if err := ts.remove(ctx, shards, batch); err != nil {
			return err
		}
	}
	return nil
}

// expiredTombstones returns the settings that were deleted by cutoffMS, and their highest version. The state machine keeps a queue
// that has ever had exact_key_limits.
func expiredTombstones(all []control.Setting, cutoffMS int64) (expired []control.Setting, floor uint64) {
	for _, one := range all {
		deletedMS := max(one.Queue.GetUpdatedMs(), one.Tenant.GetUpdatedMs(), one.Rule.GetUpdatedMs())
		if one.Deleted() && deletedMS <= cutoffMS && one.Queue.GetExactKeyChanges() == 0 {
			expired, floor = append(expired, one), max(floor, one.Version())
		}
	}
	return expired, floor
}

func (ts *Tombstones) everyShard(ctx context.Context, shards []uint32, match func(rows.Reader) bool) (bool, error) {
	read := shard.Reading(ts.Viewer, false, func(_ uint32, r rows.Reader) (bool, error) { return match(r), nil })
	matches, err := shard.Gather(ctx, shards, shard.Concurrency, read)
	return !slices.Contains(matches, false), err
}

// mayForget reports whether a shard can remove tombstones now. A restore can leave a task that needs its tenant's tombstone.
func mayForget(r rows.Reader) bool {
	return !quarantine.Active(r) && !slices.ContainsFunc(rows.Tasks(r), func(t *storagev1.Task) bool {
		return t.Kind == storagev1.TaskKind_TASK_KIND_DELETE_TENANT && !t.Finished && settings.ReadTenant(r, t.Filter.GetTenant()).GetDeleted()
	})
}

// hasAllUpTo reports whether a shard has applied every setting whose version is at most floor.
func hasAllUpTo(r rows.Reader, all []control.Setting, floor uint64) bool {
	applied := newAppliedSettings()
	applied.add(r)
	return !slices.ContainsFunc(all, func(one control.Setting) bool {
		return one.Version() <= floor && isMissing(one, applied.newest[nameOf(one)].Version(), applied.floor)
	})
}

// remove changes the control plane last, so that the next collection finds what an interrupted one has left.
func (ts *Tombstones) remove(ctx context.Context, shards []uint32, batch []control.Setting) error {
	cmds := make([]shard.Command, len(shards))
	for i, id := range shards {
		cmds[i] = shard.Command{Shard: id, Command: forgetCommand(batch)}
	}
	for i, o := range ts.Settings.doAll(ctx, cmds) {
		if err := errorOf(o); err != nil {
			return fmt.Errorf("shard %d: %w", shards[i], err)
		}
	}
	for _, one := range batch {
		if err := ts.Settings.plane.RemoveTombstone(ctx, one); err != nil {
			return fmt.Errorf("%s %q: %w", one.Kind(), one.Name(), err)
		}
	}
	return nil
}

func forgetCommand(tombstones []control.Setting) *storagev1.Command {
	c := &storagev1.ForgetSettings{}
	for _, one := range tombstones {
		switch one.Kind() {
		case control.Queue:
			c.Queues = append(c.Queues, &storagev1.QueueSettings{Name: one.Name(), Version: one.Version()})
		case control.Tenant:
			c.Tenants = append(c.Tenants, &storagev1.TenantSettings{Name: one.Name(), Version: one.Version()})
		case control.PauseRule:
			c.Rules = append(c.Rules, &storagev1.PauseRule{Id: one.Name(), Version: one.Version()})
		}
	}
	return &storagev1.Command{ForgetSettings: c}
}
