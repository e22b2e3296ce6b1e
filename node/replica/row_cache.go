package replica

import (
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
)

const (
	// maxKeepOrders limits the pending KeepRows requests. Further requests are dropped.
	maxKeepOrders = 1024
	// keepPieceRows is the number of rows after which KeepPiece stops, once it has finished the current run.
	keepPieceRows = 64
	// keepBetweenTurns is how long the loop caches rows before it checks for other work. It is about the length of a
	// turn.
	keepBetweenTurns = 10 * time.Millisecond
)

// keepOrder is the unfinished part of a KeepRows request.
type keepOrder struct {
	shard uint32
	runs  []fsm.KeyRun
}

// KeepRows requests that rows of a shard led by this store be retained in the cache; see store.Shard.Keep. KeepPiece
// does the work. This is only an optimization and affects no result.
func (c *Core) KeepRows(shard uint32, runs []fsm.KeyRun) {
	if len(c.toKeep) < maxKeepOrders {
		c.toKeep = append(c.toKeep, keepOrder{shard, runs})
	}
}

// KeepPiece does a small part of the work that KeepRows requested, and reports whether there was any. A failed read
// makes the shard's next turn fail.
func (c *Core) KeepPiece() bool {
	at := c.nextToKeep()
	if at < 0 {
		return false
	}
	order := &c.toKeep[at]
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
		c.toKeep = slices.Delete(c.toKeep, at, at+1)
	}
	return true
}

// nextToKeep returns the index of the oldest request whose shard's rows are not in use by an Apply, or -1.
func (c *Core) nextToKeep() int {
	return slices.IndexFunc(c.toKeep, func(order keepOrder) bool {
		r := c.byID[order.shard]
		return r == nil || r.applying == nil
	})
}

// KeepRows caches rows that upcoming commands will read; see Core.KeepRows. It does not block.
func (h *Host) KeepRows(shard uint32, runs []fsm.KeyRun) {
	h.mail.call(func(c *Core) { c.KeepRows(shard, runs) })
}

// keepPieces calls KeepPiece for up to keepBetweenTurns, and reports whether work remains.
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
	return h.core.nextToKeep() >= 0
}
