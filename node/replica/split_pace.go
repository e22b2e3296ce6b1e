package replica

import (
	"fmt"
	"slices"
	"time"
)

const (
	// copyPieceRows and copyPieceBytes limit one piece of a copy, which has at least one row.
	copyPieceRows  = 250
	copyPieceBytes = 1 << 20
	// The loop copies for copyBetweenTurns, and then pauses the copy for copyPauseFactor times as long as that took. A split
	// therefore takes at most a fifth of the loop's time. The slice is short because every commit may wait for one on each replica.
	copyBetweenTurns = time.Millisecond
	copyPauseFactor  = 4
)

// Copying reports whether CopyPiece has work to do.
func (c *Core) Copying() bool { return c.splits.nextToCopy() != nil }

func (sp *splitter) nextToCopy() *replica {
	at := slices.IndexFunc(sp.replicas.all, func(r *replica) bool {
		return r.split.copy != nil && r.split.copy.state == CopyRunning && r.installing == nil
	})
	if at < 0 || sp.replicas.stopping || sp.out.broken != nil {
		return nil
	}
	return sp.replicas.all[at]
}

// CopyPiece copies a few rows of a shard that is being split. The caller sets the pace of a split by how often it calls this
// between turns. A failure of the engine makes the next turn fail.
func (c *Core) CopyPiece() {
	r := c.splits.nextToCopy()
	if r == nil {
		return
	}
	if err := r.split.copy.step(c.engine, r.rows, c.cfg.CopyRows); err != nil {
		c.out.broken = fmt.Errorf("copy rows of shard %d: %w", r.shard, err)
	}
	c.replicas.markDirty(r)
}

// copyPieces calls CopyPiece for up to copyBetweenTurns unless the copy is paused, and reports whether it did.
func (h *Host) copyPieces() bool {
	r := h.core.splits.nextToCopy()
	if r == nil || h.copyPause != nil {
		return false
	}
	began := time.Now()
	var took time.Duration
	for took < copyBetweenTurns && h.core.Copying() {
		h.core.CopyPiece()
		took = time.Since(began)
	}
	h.worked.Add(int64(took))
	h.noteWrite()
	switch {
	case r.split.sealReported: // the children may be unavailable until this copy is complete
	case h.pressed.Load():
		h.copyPause = time.After(max(pressureInterval, copyPauseFactor*took))
	default:
		h.copyPause = time.After(copyPauseFactor * took)
	}
	return true
}
