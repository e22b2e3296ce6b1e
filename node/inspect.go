package node

import (
	"fmt"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/control/etcdplane"
	"github.com/carillon-scheduler/carillon/node/internal/datadir"
	"github.com/carillon-scheduler/carillon/node/startup"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/store"
)

// starting describes the node to the checks of its store.
func (n *Node) starting() startup.Node {
	return startup.Node{
		Name: n.cfg.Name, IsClustered: n.cfg.clustered(), IsFormed: n.dir.Ident().Formed, IsFailingOver: n.dir.FailoverBegun(),
		Dir: n.dir.String(), Remedy: n.cfg.remedy(),
	}
}

// inspectDir checks the locked data directory without changing it. It also loads the start history, the slot map and the known
// stores, which the disk guard needs to compare this directory with what other nodes know.
func (n *Node) inspectDir() error {
	var stored startup.Stored
	err := store.Inspect(n.dir.PebbleDir(), n.storeOptions(), func(source store.Source) (err error) {
		stored, err = n.starting().Inspect(source)
		return err
	})
	if err != nil {
		return err
	}
	n.lineage, n.unregistered, n.known = stored.Lineage, stored.Unregistered, stored.Known
	n.controlCopy, n.failover.atStart = stored.ControlCopy, stored.Inventory
	if stored.Map != nil {
		n.local.Map = shard.NewLiveMap(stored.Map)
	}
	ident := n.dir.Ident()
	switch {
	case n.dir.FailoverBegun(): // its history and its control plane may be half replaced
		return datadir.CheckFreeSpace(n.cfg.DataDir)
	case ident.Formed && !datadir.MatchesHistory(ident, n.lineage.History()):
		return fmt.Errorf("data directory %s: the ident file and the pebble directory are from different backups or nodes; %s",
			n.dir, n.cfg.remedy())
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
