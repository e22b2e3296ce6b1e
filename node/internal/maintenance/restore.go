package maintenance

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/settings"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	"github.com/carillon-scheduler/carillon/node/replica"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
)

// The shards hold copies of the slot map and of all settings. This file writes them back to a control plane that is behind the
// shards: because its directory was lost or restored from an older backup, or because a rescued member had lagged.

// shardViewer calls fn with the rows of a local replica.
type shardViewer func(shard uint32, fn func(rows.Reader) error) error

// RestoreControlPlane rebuilds what the control plane of a single node lacks. It runs before the API is served, so that no
// caller sees or changes the incomplete state.
func RestoreControlPlane(ctx context.Context, controlPlane control.Plane, local *hosted.Shards, clusterID string, logger *slog.Logger) error {
	plane, ok := controlPlane.(control.Restorer)
	if !ok {
		return nil
	}
	current := local.Map.Current()
	m, err := mapOfSingleNode(local, current, clusterID)
	if err != nil {
		return err
	}
	restored, err := plane.RestoreMap(ctx, m, local.Store)
	if err != nil {
		return err
	}
	if restored {
		logger.Warn("the control plane's data was missing and is rebuilt from the shards",
			"not_recovered", "changes to settings that had reached no shard, the records of nodes that were removed, the regions, "+
				"and the reminder to archive")
	}
	shards := current.Shards()
	if splits := current.Splits(); len(splits) > 0 { // the last children may not have all their rows yet
		shards = append(slices.Clone(shards), splits[len(splits)-1].Parent)
	}
	return restoreSettings(ctx, controlPlane, local.Snapshot, shards, logger)
}

// MergeSettings gives the control plane those settings of a restored store's shards that are newer than its own.
func MergeSettings(ctx context.Context, plane control.Plane, local *hosted.Shards) error {
	return restoreSettings(ctx, plane, local.Snapshot, local.Map.Shards(), slog.New(slog.DiscardHandler))
}

// mapOfSingleNode describes the shards of a store that holds the only voter of each.
func mapOfSingleNode(local *hosted.Shards, current *shard.Map, clusterID string) (*control.Map, error) {
	replicas, err := replica.LoadAll(local.Engine)
	if err != nil {
		return nil, err
	}
	m := &control.Map{ClusterID: clusterID, Version: current.Version(), Slots: current.Slots(), Splits: current.Splits()}
	for _, id := range current.Shards() {
		state, ok := hosted.HolderOf(replicas, current, id)
		if !ok {
			continue // the node then refuses to start
		}
		gen := max(1, state.Gen())
		// Replica ids are never reused. Those of dropped replicas are not known here, but each generation adds at most MaxReplicas.
		next := max(state.LastID(), gen*control.MaxReplicas) + 1
		m.Shards = append(m.Shards, control.Shard{
			ID: id, Gen: gen, NextRID: next, Replicas: []control.Replica{{RID: state.ID, Store: local.Store}},
		})
	}
	return m, nil
}

// restoreSettings gives the control plane the settings that the shards have applied and it lacks.
func restoreSettings(ctx context.Context, plane control.Plane, view shardViewer, shards []uint32, logger *slog.Logger) error {
	restorable, ok := plane.(control.Restorer)
	if !ok {
		return nil
	}
	applied, err := readSettings(view, shards)
	if err != nil {
		return err
	}
	restored, err := restorable.RestoreSettings(ctx, slices.Collect(maps.Values(applied.newest)))
	for _, r := range restored {
		if r.Replaced != 0 {
			logger.Warn("the control plane and the shards disagreed about a setting; check its value",
				"kind", r.Stored.Kind().String(), "name", r.Stored.Name(), "version", r.Stored.Version(), "replaced_version", r.Replaced)
		}
	}
	if len(restored) > 0 {
		logger.Warn("restored settings that the control plane had lost", "count", len(restored))
	}
	if err != nil || applied.floor == 0 {
		return err
	}
	return control.RaiseSettingsFloor(ctx, restorable, applied.floor) // last, because it stops the restore of older settings
}

type settingName struct {
	kind control.SettingKind
	name string
}

func nameOf(s control.Setting) settingName { return settingName{s.Kind(), s.Name()} }

// appliedSettings has the highest version of each setting in some shards, and their highest floor. Deleted settings count: their
// versions must not be reused.
type appliedSettings struct {
	newest map[settingName]control.Setting
	floor  uint64
}

func newAppliedSettings() *appliedSettings {
	return &appliedSettings{newest: map[settingName]control.Setting{}}
}

func (a *appliedSettings) add(r rows.Reader) {
	keep := func(s control.Setting) {
		if s.Version() > a.newest[nameOf(s)].Version() {
			a.newest[nameOf(s)] = s
		}
	}
	settings.ScanQueues(r, func(q *storagev1.QueueSettings) { keep(control.Setting{Queue: q}) })
	settings.ScanTenants(r, func(t *storagev1.TenantSettings) { keep(control.Setting{Tenant: t}) })
	settings.ScanPauseRules(r, func(rule *storagev1.PauseRule) { keep(control.Setting{Rule: rule}) })
	a.floor = max(a.floor, rows.ReadMeta(r).GetSettingsFloor())
}

func readSettings(view shardViewer, shards []uint32) (*appliedSettings, error) {
	applied := newAppliedSettings()
	for _, shard := range shards {
		err := view(shard, func(r rows.Reader) error {
			applied.add(r)
			return nil
		})
		if err != nil {
			return nil, fmt.Errorf("read settings of shard %d: %w", shard, err)
		}
	}
	return applied, nil
}
