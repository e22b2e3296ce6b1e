package node

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/internal/lineage"
	"github.com/carillon-scheduler/carillon/node/control"
	"github.com/carillon-scheduler/carillon/node/replica"
)

const (
	// saveHistoryEvery bounds how much of its knowledge of peers an otherwise idle node loses in a crash.
	saveHistoryEvery = time.Second
	// exitRefused is the exit code of `carillon serve` when Run returns an error.
	exitRefused = 1
)

// refuseAsOlder permanently refuses a data directory that has lost writes.
func (n *Node) refuseAsOlder(evidence string) error {
	return n.dir.refusePermanently(fmt.Sprintf("it is older than the cluster (%s): it was restored, copied or damaged; %s", evidence, n.remedy()))
}

// refuseAsDiverged permanently refuses a data directory that is ahead of a cluster which went on without it. The directory
// may hold the only copy of acknowledged writes, and following the new leaders would overwrite them.
func (n *Node) refuseAsDiverged(evidence string) error {
	return n.dir.refusePermanently(fmt.Sprintf("it may hold acknowledged writes that the cluster has lost (%s); keep a copy of it, then "+
		"either stop the other nodes and run 'carillon cluster rescue' on it, or accept the loss and start this node with an empty directory",
		evidence))
}

// refuseIfRolledBack turns an error that shows a rollback into a permanent refusal. For other errors it returns nil.
func (n *Node) refuseIfRolledBack(err error) error {
	switch {
	case errors.Is(err, replica.ErrLogBehind):
		return n.refuseAsOlder(replica.ErrLogBehind.Error())
	case errors.Is(err, replica.ErrLogDiverged):
		return n.refuseAsDiverged(replica.ErrLogDiverged.Error())
	case errors.Is(err, control.ErrMemberBehind):
		return n.refuseAsOlder(control.ErrMemberBehind.Error())
	case errors.Is(err, control.ErrRolledBack):
		return n.refuseAsOlder(err.Error())
	}
	return nil
}

// etcdFailed ends the process where etcd cannot continue. It must not return, and etcd cannot be stopped in order from there.
func (n *Node) etcdFailed(err error) {
	if refusal := n.refuseIfRolledBack(err); refusal != nil {
		n.logger.Error(fmt.Sprintf("data directory %s: %s", n.dir, refusal))
		os.Exit(exitRefused)
	}
	n.fatal(err)
}

// hearHistory records a running peer's encoded history, and refuses this directory if that peer has been rolled back.
func (n *Node) hearHistory(store string, encoded []byte) error {
	history, err := lineage.Decode(encoded)
	if err != nil {
		return fmt.Errorf("announcement of node %s: %w", n.peerName(store), err)
	}
	var rollback *lineage.RollbackError
	if err := n.lineage.Hear(store, history); errors.As(err, &rollback) {
		return n.refuseAsDiverged(fmt.Sprintf("node %s is running on an older copy of its data directory, without %s",
			n.peerName(store), rollback.Seen))
	}
	return nil
}

// peerName names a store's node, also before the control plane is available.
func (n *Node) peerName(store string) string {
	if i := slices.IndexFunc(n.known, func(s control.StoreRecord) bool { return s.UUID == store }); i >= 0 {
		return n.known[i].Name
	}
	return n.inner.name(store)
}

// receiveAnnouncement handles a peer's announcement, which precedes its raft messages.
func (n *Node) receiveAnnouncement(from string, payload []byte) {
	if err := n.hearHistory(from, payload); err != nil {
		n.refuse(err)
	}
}

// refuse stops the node because its data directory must not take part in the cluster any longer.
func (n *Node) refuse(err error) {
	if n.refused.CompareAndSwap(false, true) {
		n.refusal <- err
	}
}

// awaitRefusal returns the error that refuse was called with, or nil when ctx ends.
func (n *Node) awaitRefusal(ctx context.Context) error {
	select {
	case err := <-n.refusal:
		return err
	case <-ctx.Done():
		return nil
	}
}

// saveHistories keeps what peers have announced on disk until ctx ends.
func (n *Node) saveHistories(ctx context.Context) error {
	for running := true; running; {
		running = awaitNext(ctx, saveHistoryEvery)
		if err := n.lineage.Save(n.engine); err != nil {
			n.fatal(err)
		}
	}
	return nil
}
