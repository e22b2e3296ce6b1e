// Package startup reads and checks a store when its node starts. Package node calls it, and so does every restart in the simulation,
// so that no state which a crash can leave behind keeps a node from starting.
//
// Its functions take a [store.Source], so they cannot change what they check. Nothing else may write to the store meanwhile.
//
// The package is not stable: any release may change it.
package startup

import (
	"fmt"
	"slices"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/node/internal/cluster"
	"github.com/carillon-scheduler/carillon/node/internal/datadir"
	"github.com/carillon-scheduler/carillon/node/internal/failover"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	"github.com/carillon-scheduler/carillon/node/lineage"
	"github.com/carillon-scheduler/carillon/node/replica"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/store"
)

// Node describes the node that is starting.
type Node struct {
	Name string
	// IsClustered is false for a node that runs alone.
	IsClustered bool
	// IsFormed and IsFailingOver are what the data directory says: that the store has had shards, and that a failover is unfinished.
	IsFormed, IsFailingOver bool
	// Dir names the data directory in errors, and Remedy tells the operator what to do about lost data.
	Dir, Remedy string
}

// Stored is what a node needs from its store before it contacts other nodes.
type Stored struct {
	Lineage *lineage.Tracker
	// Map is nil until the store has been part of a cluster.
	Map          *shard.Map
	Unregistered hosted.Unregistered
	// ControlCopy is nil unless the cluster has regions. Inventory is read only then, or during a failover.
	ControlCopy *failover.ControlCopy
	Inventory   failover.Inventory
	// Known lists the cluster's stores as the node last saw them.
	Known []control.StoreRecord
}

// Inspect reads the store, and returns an error if the node must not start with it.
func (n Node) Inspect(source store.Source) (Stored, error) {
	stored, err := n.read(source)
	if err != nil {
		return Stored{}, err
	}
	return stored, n.check(source, stored)
}

func (n Node) read(source store.Source) (s Stored, err error) {
	if s.Lineage, err = lineage.Load(source); err != nil {
		return s, err
	}
	if s.Map, err = hosted.LoadMap(source); err != nil {
		return s, err
	}
	if s.Unregistered, err = hosted.LoadUnregistered(source); err != nil {
		return s, err
	}
	if s.ControlCopy, err = failover.LoadCopy(source); err != nil {
		return s, err
	}
	if s.ControlCopy != nil || n.IsFailingOver {
		if s.Inventory, err = failover.ReadInventory(source, nil); err != nil {
			return s, err
		}
	}
	if s.Known, err = cluster.LoadStores(source); err != nil {
		return s, err
	}
	s.ControlCopy.Locate(s.Known)
	return s, nil
}

func (n Node) check(source store.Source, s Stored) error {
	switch {
	case n.IsFailingOver && !n.IsClustered:
		return fmt.Errorf("data directory %s is part of an unfinished failover; start it with its usual --peers or --join", n.Dir)
	case n.IsFailingOver: // the store may be half replaced
		return nil
	case s.Map == nil && n.IsFormed:
		return fmt.Errorf("data directory %s: %w; %s", n.Dir, datadir.ErrShardsLost, n.Remedy)
	case s.Unregistered.Exists() && !n.IsClustered:
		return fmt.Errorf("data directory %s was restored from a plan and holds only a part of the shards; start it with --name %s, "+
			"--cluster-secret-file, and the plan's nodes in --peers", n.Dir, s.Unregistered.Node)
	case s.Unregistered.Exists() && s.Unregistered.Node != n.Name:
		return fmt.Errorf("data directory %s was restored for node %s of its plan, but --name is %s; correct --name or --data",
			n.Dir, s.Unregistered.Node, n.Name)
	case n.IsClustered:
		return nil
	}
	replicas, err := replica.LoadAll(source)
	if err == nil && slices.ContainsFunc(replicas, needsOtherVoters) {
		return fmt.Errorf("data directory %s belongs to a cluster of several nodes; start it with that cluster's --peers or --join, "+
			"or run 'carillon cluster rescue' if the other nodes are permanently lost", n.Dir)
	}
	return err
}

// needsOtherVoters reports whether the replica's raft group has any voter other than the replica itself.
func needsOtherVoters(state replica.ReplicaState) bool {
	return !slices.Equal(state.Conf().Voters, []uint64{state.ID})
}

// LoadReplicas reads the state of the store's replicas, and checks that a node which runs alone has every shard of m. It also returns
// the latest timestamp that any replica has applied, because the node's clock must not start before it.
func (n Node) LoadReplicas(source store.Source, m *shard.Map) (replicas []replica.ReplicaState, lastStampMS int64, err error) {
	if replicas, err = replica.LoadAll(source); err != nil {
		return nil, 0, err
	}
	isMissing := func(id uint32) bool {
		_, ok := hosted.HolderOf(replicas, m, id)
		return !ok
	}
	if !n.IsClustered && slices.ContainsFunc(m.Shards(), isMissing) {
		return nil, 0, fmt.Errorf("open store: the slot map has %d shards, but there are only %d replicas in %s; %s",
			len(m.Shards()), len(replicas), n.Dir, n.Remedy)
	}
	for _, state := range replicas {
		r := store.NewReader(source, state.Shard)
		lastStampMS = max(lastStampMS, rows.ReadMeta(r).GetClockMs())
		if err := r.Err(); err != nil {
			return nil, 0, err
		}
	}
	return replicas, lastStampMS, nil
}
