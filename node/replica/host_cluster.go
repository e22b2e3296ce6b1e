package replica

import (
	"context"
	"errors"
	"fmt"

	"github.com/carillon-scheduler/carillon/store"
)

// maxImportJobs is how many received snapshots may be queued for installation or abort before the loop blocks.
const maxImportJobs = 64

// importJob is a received snapshot to be installed, or aborted.
type importJob struct {
	shard   uint32
	rows    store.Import
	install bool
}

// Want sets the desired membership of a shard's group; see Core.Want.
func (h *Host) Want(shard uint32, w Wanted) {
	h.mail.call(func(c *Core) { c.Want(shard, w) })
}

// Add starts a replica that CreateLearner created and Load read. It returns when the replica is running.
func (h *Host) Add(ctx context.Context, s ReplicaState) error {
	return h.callAndWait(ctx, func(c *Core, done func(error)) { done(c.Add(s)) })
}

// Remove destroys this store's replica of the shard and returns when its rows are deleted. If ctx ends first, the
// removal continues in the background.
func (h *Host) Remove(ctx context.Context, shard uint32) error {
	return h.callAndWait(ctx, func(c *Core, done func(error)) { c.Remove(shard, done) })
}

// Detach stops a parent from creating its children; see Core.Detach.
func (h *Host) Detach(ctx context.Context, parent uint32) error {
	return h.callAndWait(ctx, func(c *Core, done func(error)) { c.Detach(parent, done) })
}

// Suspect sets whether a store is suspected to be dead or stuck; see Core.Suspect.
func (h *Host) Suspect(store string, suspect bool) {
	h.mail.call(func(c *Core) { c.Suspect(store, suspect) })
}

// Yield starts or ends the transfer of this store's leaderships; see Core.Yield. The caller must not modify the slices afterwards.
func (h *Host) Yield(successors, quorum []string) {
	h.mail.call(func(c *Core) { c.Yield(successors, quorum) })
}

// TransferAll transfers every leadership that another voter can take, and returns when that is done or ctx ends. It is
// meant for a store that is about to stop: leaderships gained later are transferred too.
func (h *Host) TransferAll(ctx context.Context) error {
	return h.callAndWait(ctx, (*Core).DrainLeaders)
}

// ReplicaID returns the id of this store's replica of the shard. It can be passed to ReadSnapshot.
func (h *Host) ReplicaID(shard uint32) (id uint64, ok bool) {
	s, ok := h.StatusOf(shard)
	return s.ReplicaID, ok
}

// ReceiveSnapshot takes ownership of a snapshot from ReadSnapshot. The snapshot is installed if raft accepts it, and
// discarded otherwise.
func (h *Host) ReceiveSnapshot(got Received) error {
	if !h.mail.call(func(c *Core) { c.StepSnapshot(got) }) {
		return errors.Join(ErrStopped, got.Abort())
	}
	return nil
}

// SnapshotSent reports the result of a transfer that HostConfig.SendSnapshot started.
func (h *Host) SnapshotSent(req SnapshotRequest, err error) {
	h.mail.call(func(c *Core) { c.SnapshotSent(req, err == nil) })
}

// passSnapshots hands a turn's slow snapshot work to other goroutines.
func (h *Host) passSnapshots(turn Turn) error {
	for _, req := range turn.Snapshots {
		if h.cfg.SendSnapshot == nil {
			h.core.SnapshotSent(req, false)
			continue
		}
		source, err := h.core.engine.NewSnapshot()
		if err != nil {
			return fmt.Errorf("snapshot shard %d: %w", req.Shard, err)
		}
		h.cfg.SendSnapshot(req, source)
	}
	for _, in := range turn.Installs {
		h.imports <- importJob{shard: in.Shard, rows: in.Rows, install: true}
	}
	for _, rows := range turn.Aborts {
		h.imports <- importJob{rows: rows}
	}
	return nil
}

// doImports installs or aborts received snapshots one at a time. After a failed installation it skips the remaining
// jobs; the loop is notified and exits with that error.
func (h *Host) doImports() error {
	var failed error
	for job := range h.imports {
		if failed != nil {
			continue
		}
		if !job.install {
			// The leftover files use disk space until the next start, which is no reason to stop.
			if err := job.rows.Abort(); err != nil {
				h.cfg.Logger.Warn("cannot discard a received snapshot", "error", err)
			}
			continue
		}
		err := h.core.engine.Install(job.rows)
		h.mail.call(func(c *Core) { c.Installed(job.shard, err) })
		failed = err
	}
	return nil
}
