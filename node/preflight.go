package node

import (
	"crypto/rand"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/carillon-scheduler/carillon/internal/lineage"
	"github.com/carillon-scheduler/carillon/node/control"
	"github.com/carillon-scheduler/carillon/node/replica"
	"github.com/carillon-scheduler/carillon/store"
)

// A start has three steps. inspectDir checks the data directory by itself, checkWithPeers compares it with what other nodes
// know, and only then does commitStart write to it. A refusal in the first two steps therefore leaves the data as it was.

// inspectDir checks the locked data directory without changing it, and loads what checkWithPeers needs.
func (n *Node) inspectDir() error {
	n.lineage = lineage.New()
	var replicas []replica.ReplicaState
	err := store.Inspect(n.dir.PebbleDir(), n.storeOptions(), func(engine store.Engine) (err error) {
		if n.lineage, err = lineage.Load(engine); err != nil {
			return err
		}
		if n.slots, err = loadSlotMap(engine); err != nil {
			return err
		}
		if n.known, err = loadStores(engine); err != nil || n.cfg.clustered() {
			return err
		}
		replicas, err = replica.LoadAll(engine)
		return err
	})
	if err != nil {
		return err
	}
	ident := n.dir.Ident()
	switch {
	case n.slots == nil && ident.Formed:
		return fmt.Errorf("open store %s: %w; %s", n.dir.PebbleDir(), ErrShardsLost, n.remedy())
	case ident.Formed && !belongTogether(ident, n.lineage.History()):
		return fmt.Errorf("data directory %s: its file %s and its directory %s are from different backups or nodes; %s",
			n.dir, identFile, pebbleDir, n.remedy())
	case slices.ContainsFunc(replicas, needsOtherVoters):
		return fmt.Errorf("data directory %s belongs to a cluster of several nodes; start it with that cluster's --peers or --join, "+
			"or run 'carillon cluster rescue' if the other nodes are permanently lost", n.dir)
	}
	if err := n.inspectControlPlane(ident); err != nil {
		return err
	}
	return checkFreeSpace(n.cfg.DataDir)
}

// inspectControlPlane checks that etcd's directory is intact and belongs to this store.
func (n *Node) inspectControlPlane(ident Ident) error {
	dir := n.dir.EtcdDir()
	if err := control.CheckMember(dir); err != nil {
		if n.cfg.clustered() {
			return fmt.Errorf("%w; %s", err, n.remedy())
		}
		return fmt.Errorf("%w; move %s away and start again, so that it is rebuilt from the shards", err, dir)
	}
	err := control.CheckOwner(dir, control.Store{ClusterID: ident.ClusterID, UUID: ident.StoreUUID, Boots: ident.Boots, BootID: ident.BootID})
	if err != nil {
		return fmt.Errorf("data directory %s: its file %s and its directory %s are from different backups or nodes (%w); %s",
			n.dir, identFile, etcdDir, err, n.remedy())
	}
	return nil
}

// belongTogether reports whether the ident file, with this start counted, and the store's history have seen the same starts.
func belongTogether(ident Ident, history lineage.History) bool {
	recorded := func(run lineage.Run) bool { return run.ID == ident.RunID }
	return history.Last().Boot < ident.Boots && (ident.RunID == 0 || slices.ContainsFunc(history, recorded))
}

func needsOtherVoters(state replica.ReplicaState) bool {
	return !slices.Equal(state.Conf().Voters, []uint64{state.ID})
}

// remedy tells the operator what to do about a data directory that cannot be used.
func (n *Node) remedy() string {
	if n.cfg.clustered() {
		return "move the directory away and start this node with an empty one, so that the other nodes refill it"
	}
	return "restore the whole data directory from a backup"
}

// commitStart makes the first changes of a start to the data directory.
func (n *Node) commitStart() error {
	if n.cfg.InMemory {
		return nil
	}
	if err := n.dir.countStart(); err != nil {
		return err
	}
	if n.inner != nil {
		if err := n.inner.writeTLSFiles(n.dir.TLSDir()); err != nil {
			return err
		}
	}
	return unpublish(n.cfg.DataDir)
}

// recordRun adds the start that the ident file has counted to the store's history, and then notes that in the ident file.
func recordRun(dir *DataDir, tracker *lineage.Tracker, engine store.Engine) error {
	var random [8]byte
	_, _ = rand.Read(random[:])                  // it never fails
	id := binary.BigEndian.Uint64(random[:]) | 1 // 0 means that no run is recorded
	if err := tracker.Begin(engine, dir.Ident().Boots, id); err != nil {
		return err
	}
	ident := dir.Ident()
	ident.RunID = id
	if err := dir.replaceIdent(ident); err != nil {
		return fmt.Errorf("record the start in %s: %w", dir, err)
	}
	return nil
}
