package replica

import (
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
)

const (
	// maxKeepOrders bounds the calls of KeepRows that wait; more are left out.
	maxKeepOrders = 1024
	// keepPieceRows is after how many rows a piece ends, with the run under way.
	keepPieceRows = 64
	// keepBetweenTurns is for how long the loop keeps rows before it looks for other work: about a turn's time.
	keepBetweenTurns = 10 * time.Millisecond
)

// keepOrder is what is left of a call of KeepRows.
type keepOrder struct {
	shard uint32
	runs  []fsm.KeyRun
}

// KeepRows asks for rows of a shard that is led here to be held in the cache: see store.Shard.Keep. KeepPiece does it. No result
// depends on it.
func (c *Core) KeepRows(shard uint32, runs []fsm.KeyRun) {
	if len(c.toKeep) < maxKeepOrders {
		c.toKeep = append(c.toKeep, keepOrder{shard, runs})
	}
}

// KeepPiece does a little of what KeepRows has asked for, and says whether there was anything. A read that fails ends the shard's next turn.
func (c *Core) KeepPiece() bool {
	if len(c.toKeep) == 0 {
		return false
	}
	order := &c.toKeep[0]
	r := c.byID[order.shard]
	if r == nil || r.lead == nil {
		order.runs = nil
	} else {
		r.rows.Together(func() {
			for rows := 0; rows < keepPieceRows && len(order.runs) > 0; order.runs = order.runs[1:] {
				r.rows.Keep(order.runs[0])
				rows += len(order.runs[0])
			}
		})
	}
	if len(order.runs) == 0 {
		c.toKeep[0], c.toKeep = keepOrder{}, c.toKeep[1:]
	}
	return true
}

// KeepRows has rows cached that commands will ask for; see Core. It does not block.
func (h *Host) KeepRows(shard uint32, runs []fsm.KeyRun) {
	h.mail.call(func(c *Core) { c.KeepRows(shard, runs) })
}

// keepPieces does pieces for a while, and says whether more are left.
func (h *Host) keepPieces() bool {
	if len(h.core.toKeep) == 0 {
		return false
	}
	began := time.Now()
	var took time.Duration
	for took < keepBetweenTurns && h.core.KeepPiece() {
		took = time.Since(began)
	}
	h.worked.Add(int64(took))
	return len(h.core.toKeep) > 0
}
