package replica

import (
	"cmp"
	"slices"
)

// With Config.ArchiveLogBytes, every replica keeps the entries that are not known to be archived, so that any of them can continue
// the archive as the next leader. A hold is not stored. A replica that has just been opened, or born from a split, holds its whole
// log until Core.Archived says otherwise.

const (
	// Each entry on disk costs eight bytes of memory in raftLog.offsets. Holds may have minHeldEntries, and beyond that one entry
	// for every heldEntryBytes of their budget.
	minHeldEntries = 1 << 23
	heldEntryBytes = 512
)

// Hold describes the entries that a replica keeps for the archive.
type Hold struct {
	// After is the last index that is known to be archived, or 0.
	After uint64
	// Dropped is true if the later entries are no longer kept. The hold resumes when After changes.
	Dropped bool
}

// Archived releases a shard's entries through index, and holds the later ones.
func (c *Core) Archived(shard uint32, index uint64) {
	if r := c.replicas.byID[shard]; r != nil && r.hold.After != index {
		r.hold = Hold{After: index}
		c.replicas.markDirty(r)
	}
}

// SetDiskLow says whether the disk is at its reserve. Holds may then keep no more than Config.LogTailBytes, and no sealed shard.
func (c *Core) SetDiskLow(isLow bool) {
	c.retention.isDiskLow = isLow
	c.replicas.markAllDirty()
}

func (rt *retention) isHolding(r *replica) bool { return rt.cfg.ArchiveLogBytes > 0 && !r.hold.Dropped }

// held returns the number and the size of the entries that a replica keeps for the archive.
func (rt *retention) held(r *replica) (entries, bytes uint64) {
	if !rt.isHolding(r) {
		return 0, 0
	}
	return r.log.last - min(r.log.last, max(r.hold.After, r.log.truncated.index)), r.log.bytesAfter(r.hold.After)
}

func (rt *retention) heldBytes(r *replica) uint64 {
	_, bytes := rt.held(r)
	return bytes
}

// limitHolds drops the largest holds until the rest fit their budget.
func (rt *retention) limitHolds() {
	budget, reason := rt.cfg.ArchiveLogBytes, "the log has outgrown --archive-log-bytes"
	if budget == 0 {
		return
	}
	if rt.isDiskLow {
		budget, reason = min(budget, rt.cfg.LogTailBytes), "the disk is at its reserve"
		for _, r := range rt.replicas.all {
			if r.split.sealReported && rt.heldBytes(r) > 0 { // its hold keeps all of its rows on disk
				rt.dropHold(r, reason)
			}
		}
	}
	for !rt.holdsFit(budget) {
		largest := slices.MaxFunc(rt.replicas.all, func(a, b *replica) int { return cmp.Compare(rt.heldBytes(a), rt.heldBytes(b)) })
		rt.dropHold(largest, reason)
	}
}

func (rt *retention) holdsFit(budget uint64) bool {
	var allEntries, allBytes uint64
	for _, r := range rt.replicas.all {
		entries, bytes := rt.held(r)
		allEntries, allBytes = allEntries+entries, allBytes+bytes
	}
	return allBytes <= budget && allEntries <= max(minHeldEntries, budget/heldEntryBytes)
}

func (rt *retention) dropHold(r *replica, reason string) {
	rt.cfg.Logger.Warn("no longer keeping a shard's log for the archive, which may have a gap until the shard's next base",
		"shard", r.shard, "bytes", rt.heldBytes(r), "reason", reason)
	r.hold.Dropped = true
	rt.counters.HoldsDropped++
	rt.replicas.markDirty(r) // so that its status is published
}

// Archived releases a shard's entries through index; see Core.Archived.
func (h *Host) Archived(shard uint32, index uint64) {
	h.mail.call(func(c *Core) { c.Archived(shard, index) })
}

// SetDiskLow says whether the disk is at its reserve; see Core.SetDiskLow.
func (h *Host) SetDiskLow(isLow bool) {
	h.mail.call(func(c *Core) { c.SetDiskLow(isLow) })
}
