package node

import (
	"fmt"
	"slices"

	"github.com/carillon-scheduler/carillon/internal/control"
	"github.com/carillon-scheduler/carillon/internal/control/etcdplane"
	"github.com/carillon-scheduler/carillon/internal/server/lineage"
	"github.com/carillon-scheduler/carillon/internal/shard"
	"github.com/carillon-scheduler/carillon/node/internal/cluster"
	"github.com/carillon-scheduler/carillon/node/internal/datadir"
	"github.com/carillon-scheduler/carillon/node/internal/failover"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	"github.com/carillon-scheduler/carillon/node/internal/standby"
	"github.com/carillon-scheduler/carillon/node/replica"
	"github.com/carillon-scheduler/carillon/store"
)

// inspectDir checks the locked data directory without changing it. It also loads the start history, the slot map and the known
// stores, which the disk guard needs to compare this directory with what other nodes know.
func (n *Node) inspectDir() error {
	n.lineage = lineage.New()
	var replicas []replica.ReplicaState
	err := store.Inspect(n.dir.PebbleDir(), n.storeOptions(), func(engine store.Engine) (err error) {
		if n.lineage, err = lineage.Load(engine); err != nil {
			return err
		}
		stored, err := hosted.LoadMap(engine)
		if err != nil {
			return err
		}
		if stored != nil {
			n.local.Map = shard.NewLiveMap(stored)
		}
		if n.unregistered, err = hosted.LoadUnregistered(engine); err != nil {
			return err
		}
		if n.controlCopy, err = standby.Load(engine); err != nil {
			return err
		}
		if n.controlCopy != nil || n.dir.FailoverBegun() {
			if n.failover.atStart, err = failover.ReadInventory(engine, nil); err != nil {
				return err
			}
		}
		if n.known, err = cluster.LoadStores(engine); err != nil || n.cfg.clustered() {
			return err
		}
		replicas, err = replica.LoadAll(engine)
		return err
	})
	if err != nil {
		return err
	}
	n.controlCopy.Locate(n.known)
	ident := n.dir.Ident()
	switch {
	case n.dir.FailoverBegun() && !n.cfg.clustered():
		return fmt.Errorf("data directory %s is part of an unfinished failover; start it with its usual --peers or --join", n.dir)
	case n.dir.FailoverBegun(): // its history and its control plane may be half replaced
		return datadir.CheckFreeSpace(n.cfg.DataDir)
	case n.local.Map == nil && ident.Formed:
		return fmt.Errorf("open store %s: %w; %s", n.dir.PebbleDir(), ErrShardsLost, n.cfg.remedy())
	case ident.Formed && !datadir.MatchesHistory(ident, n.lineage.History()):
		return fmt.Errorf("data directory %s: the ident file and the pebble directory are from different backups or nodes; %s",
			n.dir, n.cfg.remedy())
	case n.unregistered.Exists() && !n.cfg.clustered():
		return fmt.Errorf("data directory %s was restored from a plan and holds only a part of the shards; start it with --name %s, "+
			"--cluster-secret-file, and the plan's nodes in --peers", n.dir, n.unregistered.Node)
	case n.unregistered.Exists() && n.unregistered.Node != n.cfg.Name:
		return fmt.Errorf("data directory %s was restored for node %s of its plan, but --name is %s; correct --name or --data",
			n.dir, n.unregistered.Node, n.cfg.Name)
	case slices.ContainsFunc(replicas, needsOtherVoters):
		return fmt.Errorf("data directory %s belongs to a cluster of several nodes; start it with that cluster's --peers or --join, "+
			"or run 'carillon cluster rescue' if the other nodes are permanently lost", n.dir)
	}
	if err := n.inspectControlPlane(ident); err != nil {
		return err
	}
	return datadir.CheckFreeSpace(n.cfg.DataDir)
}

// inspectControlPlane checks that etcd's directory is intact and belongs to this store.
func (n *Node) inspectControlPlane(ident datadir.Ident) error {
	dir := n.dir.EtcdDir()
	if err := etcdplane.CheckMember(dir); err != nil {
		if n.cfg.clustered() {
			return fmt.Errorf("%w; %s", err, n.cfg.remedy())
		}
		return fmt.Errorf("%w; move %s away and start again, so that it is rebuilt from the shards", err, dir)
	}
	err := etcdplane.CheckOwner(dir, control.Store{
		ClusterID: ident.ClusterID, UUID: ident.StoreUUID, Boots: ident.Boots, BootID: ident.BootID,
	})
	if err != nil {
		return fmt.Errorf("data directory %s: the ident file and the etcd directory are from different backups or nodes (%w); %s",
			n.dir, err, n.cfg.remedy())
	}
	return nil
}

// needsOtherVoters reports whether the replica's raft group has any voter other than the replica itself.
func needsOtherVoters(state replica.ReplicaState) bool {
	return !slices.Equal(state.Conf().Voters, []uint64{state.ID})
}
