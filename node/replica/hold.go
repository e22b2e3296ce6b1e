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
	if r := c.byID[shard]; r != nil && r.hold.After != index {
		r.hold = Hold{After: index}
		c.markDirty(r)
	}
}

// SetDiskLow says whether the disk is at its reserve. Holds may then keep no more than Config.LogTailBytes, and no sealed shard.
func (c *Core) SetDiskLow(isLow bool) {
	c.isDiskLow = isLow
	for _, r := range c.all {
		c.markDirty(r)
	}
}

func (c *Core) isHolding(r *replica) bool { return c.cfg.ArchiveLogBytes > 0 && !r.hold.Dropped }

// held returns the number and the size of the entries that a replica keeps for the archive.
func (c *Core) held(r *replica) (entries, bytes uint64) {
	if !c.isHolding(r) {
		return 0, 0
	}
	return r.log.last - min(r.log.last, max(r.hold.After, r.log.truncated.index)), r.log.bytesAfter(r.hold.After)
}

func (c *Core) heldBytes(r *replica) uint64 {
	_, bytes := c.held(r)
	return bytes
}

// limitHolds drops the largest holds until the rest fit their budget.
func (c *Core) limitHolds() {
	budget, reason := c.cfg.ArchiveLogBytes, "the log has outgrown --archive-log-bytes"
	if budget == 0 {
		return
	}
	if c.isDiskLow {
		budget, reason = min(budget, c.cfg.LogTailBytes), "the disk is at its reserve"
		for _, r := range c.all {
			if r.split.sealReported && c.heldBytes(r) > 0 { // its hold keeps all of its rows on disk
				c.dropHold(r, reason)
			}
		}
	}
	for !c.holdsFit(budget) {
		c.dropHold(slices.MaxFunc(c.all, func(a, b *replica) int { return cmp.Compare(c.heldBytes(a), c.heldBytes(b)) }), reason)
	}
}

func (c *Core) holdsFit(budget uint64) bool {
	var allEntries, allBytes uint64
	for _, r := range c.all {
		entries, bytes := c.held(r)
		allEntries, allBytes = allEntries+entries, allBytes+bytes
	}
	return allBytes <= budget && allEntries <= max(minHeldEntries, budget/heldEntryBytes)
}

func (c *Core) dropHold(r *replica, reason string) {
	c.cfg.Logger.Warn("no longer keeping a shard's log for the archive, which may have a gap until the shard's next base",
		"shard", r.shard, "bytes", c.heldBytes(r), "reason", reason)
	r.hold.Dropped = true
	c.counters.HoldsDropped++
	c.markDirty(r) // so that its status is published
}

// Archived releases a shard's entries through index; see Core.Archived.
func (h *Host) Archived(shard uint32, index uint64) {
	h.mail.call(func(c *Core) { c.Archived(shard, index) })
}

// SetDiskLow says whether the disk is at its reserve; see Core.SetDiskLow.
func (h *Host) SetDiskLow(isLow bool) {
	h.mail.call(func(c *Core) { c.SetDiskLow(isLow) })
}
