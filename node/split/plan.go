package split

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/fsm/result"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

const (
	// maxShards is the most shards that event cursors and restores are sized for.
	maxShards = 1024
	// maxLag is how many applied entries a healthy replica may be behind another. Reports are not taken at one instant.
	maxLag = 10_000
	// maxListedQueues limits the names in a message.
	maxListedQueues = 10
)

// Cluster is the state on which both Plan and a Coordinator decide.
type Cluster struct {
	// Record, Map and Placement are the control plane's.
	Record    control.SplitRecord
	Map       *shard.Map
	Placement control.View
	// Reports holds the reports about the parent, by store. A store of Cluster.Stores that did not respond has none.
	Reports map[string]*Report
	// KeyLimited lists the queues that have limits per fairness key.
	KeyLimited []string
	NowMS      int64
}

// Stores returns the stores of a shard's voters or, once it has been split, those of its children's. Standbys follow a split on their
// own, so that it never depends on another region.
func (c *Cluster) Stores(id uint32) (stores []string) {
	for _, current := range c.Map.Descendants(id) {
		placed, _ := c.Placement.Shard(current)
		for _, r := range placed.Replicas {
			if !slices.Contains(stores, r.Store) {
				stores = append(stores, r.Store)
			}
		}
	}
	return stores
}

// store returns a store's record. An unknown store counts as gone.
func (c *Cluster) store(uuid string) control.StoreRecord {
	for _, s := range c.Placement.Stores {
		if s.UUID == uuid {
			return s.StoreRecord
		}
	}
	return control.StoreRecord{UUID: uuid, Name: uuid, State: control.StoreGone}
}

// Plan returns the record that starts a split, or a *shard.Refused that tells the operator what is in the way. metas holds the
// metadata of every shard.
func Plan(c *Cluster, metas map[uint32]*storagev1.Meta, req backend.SplitRequest) (control.SplitRecord, error) {
	if !c.Map.Has(req.Shard) {
		return control.SplitRecord{}, refuse(result.NotFound, "shard", "there is no shard %d", req.Shard)
	}
	if obstacle := c.Obstacle(req.Shard, metas); obstacle != "" {
		return control.SplitRecord{}, refuse(result.FailedPrecondition, "", "shard %d cannot be split: %s", req.Shard, obstacle)
	}
	if loosened := c.loosenedLimits(); loosened != "" && !req.LoosenKeyLimits && !req.DryRun {
		return control.SplitRecord{}, refuse(result.FailedPrecondition, backend.LoosenKeyLimitsField, "%s", loosened)
	}
	// The shards remember cancelled splits even if the control plane has been rebuilt.
	lastID := max(slices.Max(c.Map.Shards()), c.Record.Other)
	for _, meta := range metas {
		lastID = max(lastID, meta.GetCancelledHeir()+1)
	}
	slots := c.Map.SlotsOf(req.Shard)
	placed, _ := c.Placement.Shard(req.Shard)
	r := control.SplitRecord{
		Split: shard.Split{Parent: req.Shard, Heir: lastID + 1, Other: lastID + 2, Pivot: slots[len(slots)/2], Version: c.Map.Version() + 1},
		Phase: backend.SplitCopying, Gen: placed.Gen, LoosenKeyLimits: req.LoosenKeyLimits, Replicas: len(placed.Replicas),
		StartedMS: c.NowMS, Revision: c.Record.Revision,
	}
	for _, report := range c.Reports {
		r.Bytes = max(r.Bytes, report.GetShardBytes())
	}
	return r, nil
}

// Cancel returns the record after an operator has cancelled the split of a shard, or a *shard.Refused.
func Cancel(r control.SplitRecord, m *shard.Map, id uint32) (control.SplitRecord, error) {
	switch {
	case m.IsRetired(id), r.Parent == id && r.Phase == backend.SplitSealing:
		return r, refuse(result.FailedPrecondition, "", "the split of shard %d has reached its seal and can no longer be cancelled", id)
	case !m.Has(id):
		return r, refuse(result.NotFound, "shard", "there is no shard %d", id)
	case r.Parent != id:
		return r, refuse(result.FailedPrecondition, "", "shard %d is not being split", id)
	case r.Phase == backend.SplitCopying, r.Phase == backend.SplitVerifying:
		r.Phase, r.Message = backend.SplitCancelling, "an operator cancelled it"
	case r.Phase == backend.SplitFailed:
		r.Phase = backend.SplitCancelled
	}
	return r, nil
}

func refuse(code result.Code, field, format string, args ...any) error {
	return &shard.Refused{Refusal: &result.Refusal{Code: code, Field: field, Message: fmt.Sprintf(format, args...)}}
}

// Obstacle returns what prevents the split of a shard, or "". So does each of the methods that it calls.
func (c *Cluster) Obstacle(id uint32, metas map[uint32]*storagev1.Meta) string {
	return cmp.Or(c.mapObstacle(id), c.shardObstacle(metas), c.replicaObstacle(id))
}

func (c *Cluster) mapObstacle(id uint32) string {
	switch {
	case c.Record.IsRunning():
		return fmt.Sprintf("the split of shard %d is still %s, and only one runs at a time", c.Record.Parent, c.Record.Phase)
	case c.Placement.Regions.Switchover != nil:
		return fmt.Sprintf("a switchover to region %s is running", c.Placement.Regions.Switchover.To)
	case len(c.Map.Shards()) >= maxShards:
		return fmt.Sprintf("the cluster has the maximum of %d shards", maxShards)
	case len(c.Map.SlotsOf(id)) < 2:
		return "it has a single slot"
	}
	return ""
}

// shardObstacle considers all shards, because any of them may distribute the permits of a limit to the children.
func (c *Cluster) shardObstacle(metas map[uint32]*storagev1.Meta) string {
	for _, id := range c.Map.Shards() {
		switch meta := metas[id]; {
		case meta == nil:
			return fmt.Sprintf("shard %d cannot be read; see 'carillon cluster status'", id)
		case meta.Quarantine != nil:
			return fmt.Sprintf("shard %d is in quarantine after a restore; release it first with 'carillon backup release'", id)
		case meta.Split != nil:
			return fmt.Sprintf("shard %d has not ended an earlier split yet", id)
		}
	}
	return ""
}

func (c *Cluster) replicaObstacle(id uint32) string {
	placed, _ := c.Placement.Shard(id)
	// A node without peers publishes no configuration, and the controller never moves a shard to a single replica.
	if len(placed.Replicas)+len(placed.Standbys) > 1 && c.Placement.Actual[id].Gen != placed.Gen {
		return "its replicas are being moved"
	}
	var applied uint64
	for _, report := range c.Reports {
		applied = max(applied, report.GetApplied())
	}
	for _, uuid := range c.Stores(id) {
		store, report := c.store(uuid), c.Reports[uuid]
		needed := report.GetShardBytes() + report.GetShardBytes()/4 // compactions of the copy need space too
		switch {
		case store.State != control.StoreUp:
			return fmt.Sprintf("node %s is %s", store.Name, store.State)
		case report == nil:
			return fmt.Sprintf("node %s is unreachable", store.Name)
		case !report.Healthy || applied-report.Applied > maxLag:
			return fmt.Sprintf("its replica on node %s is catching up or has no leader", store.Name)
		case report.SpareBytes != nil && *report.SpareBytes <= needed:
			return fmt.Sprintf("node %s has %d MiB of disk space above its reserve, and the copy needs %d MiB; free some space or enlarge the disk",
				store.Name, *report.SpareBytes>>20, needed>>20+1)
		}
	}
	return ""
}

// loosenedLimits names every queue with such limits, because a queue whose jobs are all tagged now may receive others later.
func (c *Cluster) loosenedLimits() string {
	if len(c.KeyLimited) == 0 {
		return ""
	}
	return fmt.Sprintf("limits per fairness key hold in each shard separately, so after the split a key can get up to %d times its limit "+
		"unless the ids of its jobs share a {tag} (queues: %s); give those queues exact_key_limits (--exact-key-limits), or "+
		"split with loosen_key_limits (--loosen-key-limits) to accept that",
		len(c.Map.Shards())+1, c.keyLimitedNames())
}

func (c *Cluster) keyLimitedNames() string {
	names := strings.Join(c.KeyLimited[:min(len(c.KeyLimited), maxListedQueues)], ", ")
	if more := len(c.KeyLimited) - maxListedQueues; more > 0 {
		names += fmt.Sprintf(" and %d more", more)
	}
	return names
}
