package membership

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/control/etcdplane"
	"github.com/carillon-scheduler/carillon/node/internal/cluster"
	"github.com/carillon-scheduler/carillon/node/internal/datadir"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	"github.com/carillon-scheduler/carillon/node/lineage"
	"github.com/carillon-scheduler/carillon/node/replica"
	"github.com/carillon-scheduler/carillon/store"
)

// DiskGuard keeps a restored, copied or foreign data directory out of the cluster, at the start and while the node runs. It is safe
// for concurrent use.
type DiskGuard struct {
	cfg     Config
	dir     *datadir.Dir
	lineage *lineage.Tracker
	peers   *cluster.Peers
	// known lists the stores that were recorded in the directory before this start.
	known  []control.StoreRecord
	logger *slog.Logger

	// inCluster is set once the node belongs to a cluster.
	inCluster atomic.Bool
	// startsDetached is set if the node starts without waiting for the home region, and confirmed once that has accepted it.
	startsDetached bool
	confirmed      atomic.Bool
	// refusal receives the error of the first call to Refuse, which also sets refused.
	refusal chan error
	refused atomic.Bool
}

// NewDiskGuard returns a guard for dir. tracker holds the store's history, and known the stores recorded in the directory.
func NewDiskGuard(
	cfg Config, dir *datadir.Dir, tracker *lineage.Tracker, known []control.StoreRecord, peers *cluster.Peers, logger *slog.Logger,
) (*DiskGuard, error) {
	dg := &DiskGuard{cfg: cfg, dir: dir, lineage: tracker, known: known, peers: peers, logger: logger, refusal: make(chan error, 1)}
	if !cfg.Clustered() {
		return dg, nil
	}
	// A node with a stored etcd member must report its cluster from its first response on. Otherwise a wiped peer would mistake
	// it for a new node, and form a second cluster with it.
	holds, err := etcdplane.HoldsMember(dir.EtcdDir())
	dg.inCluster.Store(holds || dir.Ident().Formed)
	dg.startsDetached = cfg.MayLackHome && !holds && dir.Ident().Formed && !cfg.Unregistered.Exists()
	return dg, err
}

// Announcement appends this store's history to b, for a peer.
func (dg *DiskGuard) Announcement(b []byte, firstContact bool) []byte {
	if dg.isUnconfirmed() {
		return b
	}
	return dg.lineage.Announcement(b, firstContact)
}

// MayReplicate reports whether the directory is known to be current, and Refuse has not been called.
func (dg *DiskGuard) MayReplicate() bool { return !dg.refused.Load() && !dg.isUnconfirmed() }

func (dg *DiskGuard) isUnconfirmed() bool { return dg.startsDetached && !dg.confirmed.Load() }

// InCluster reports whether the node belongs to a cluster.
func (dg *DiskGuard) InCluster() bool { return dg.inCluster.Load() }

const (
	// A crash loses what a node has learned of its peers' histories in at most twice saveHistoryEvery.
	saveHistoryEvery = 500 * time.Millisecond
)

// refuseAsOlder permanently refuses a data directory that has lost writes.
func (dg *DiskGuard) refuseAsOlder(evidence string) error {
	return dg.dir.RefusePermanently(fmt.Sprintf("it is older than the cluster (%s): it was restored, copied or damaged; %s", evidence, dg.cfg.Remedy))
}

// refuseAsDiverged permanently refuses a data directory that is ahead of a cluster which went on without it. The directory
// may hold the only copy of acknowledged writes, and following the new leaders would overwrite them.
func (dg *DiskGuard) refuseAsDiverged(evidence string) error {
	return dg.dir.RefusePermanently(fmt.Sprintf("it may hold acknowledged writes that the cluster has lost (%s); keep a copy of it, then "+
		"either stop the other nodes and run 'carillon cluster rescue' on it, or accept the loss and start this node with an empty directory",
		evidence))
}

// RefuseIfRolledBack turns an error that shows a rollback into a permanent refusal. For other errors it returns nil.
func (dg *DiskGuard) RefuseIfRolledBack(err error) error {
	switch {
	case errors.Is(err, replica.ErrLogBehind):
		return dg.refuseAsOlder(replica.ErrLogBehind.Error())
	case errors.Is(err, replica.ErrLogDiverged):
		return dg.refuseAsDiverged(replica.ErrLogDiverged.Error())
	case errors.Is(err, etcdplane.ErrMemberBehind):
		return dg.refuseAsOlder(etcdplane.ErrMemberBehind.Error())
	case errors.Is(err, control.ErrRolledBack):
		return dg.refuseAsOlder(err.Error())
	}
	return nil
}

// recordPeerHistory records a running peer's encoded history, and refuses this directory if that peer has been rolled back.
func (dg *DiskGuard) recordPeerHistory(store string, encoded []byte) error {
	history, err := lineage.Decode(encoded)
	if err != nil {
		return fmt.Errorf("announcement of node %s: %w", dg.peerName(store), err)
	}
	var rollback *lineage.RollbackError
	if err := dg.lineage.Hear(store, history); errors.As(err, &rollback) {
		return dg.refuseAsDiverged(fmt.Sprintf("node %s is running on an older copy of its data directory, without %s",
			dg.peerName(store), rollback.Seen))
	}
	return nil
}

// peerName names a store's node, also before the control plane is available.
func (dg *DiskGuard) peerName(store string) string {
	if i := slices.IndexFunc(dg.known, func(s control.StoreRecord) bool { return s.UUID == store }); i >= 0 {
		return dg.known[i].Name
	}
	return dg.peers.Name(store)
}

// ReceiveAnnouncement handles a peer's announcement, which precedes its raft messages.
func (dg *DiskGuard) ReceiveAnnouncement(from string, payload []byte) {
	if err := dg.recordPeerHistory(from, payload); err != nil {
		dg.Refuse(err)
	}
}

// Refuse stops the node because its data directory must not take part in the cluster any longer.
func (dg *DiskGuard) Refuse(err error) {
	if dg.refused.CompareAndSwap(false, true) {
		dg.refusal <- err
	}
}

// AwaitRefusal waits for a call to Refuse and returns its error. It returns nil if ctx ends first.
func (dg *DiskGuard) AwaitRefusal(ctx context.Context) error {
	select {
	case err := <-dg.refusal:
		return err
	case <-ctx.Done():
		return nil
	}
}

// SaveHistories periodically saves the histories that peers have announced, and once more when ctx ends. It calls fatal if a
// write fails.
func (dg *DiskGuard) SaveHistories(ctx context.Context, engine store.Engine, fatal func(error)) error {
	for loop.NextTick(ctx, saveHistoryEvery) {
		if err := dg.lineage.SaveIfIdle(engine); err != nil {
			fatal(err)
		}
	}
	if err := dg.lineage.Save(engine); err != nil {
		fatal(err)
	}
	return nil
}
