package alarm

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
)

// corruptRowLifetime is how long a shard stays in the alarm after a read last failed. A reader cannot tell when the row has been
// repaired, perhaps on another node; the alarm that lasts until then is that of verification.
const corruptRowLifetime = 10 * time.Minute

// CorruptRows raises an alarm while this node's reads meet rows that cannot be decoded. It is safe for concurrent use.
type CorruptRows struct {
	board *Board

	mu       sync.Mutex
	lastSeen map[uint32]time.Time
}

// NewCorruptRows returns a CorruptRows that raises its alarm on board.
func NewCorruptRows(board *Board) *CorruptRows {
	return &CorruptRows{board: board, lastSeen: map[uint32]time.Time{}}
}

// Observe raises the alarm if err, the outcome of reading a shard, is caused by such a row. It logs the first key of each shard.
func (c *CorruptRows) Observe(shard uint32, err error) {
	row, ok := errors.AsType[keys.CorruptRow](err)
	if !ok {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, known := c.lastSeen[shard]; !known {
		c.board.logger.Error("a row cannot be decoded", "shard", shard, "error", row)
	}
	c.lastSeen[shard] = time.Now()
	c.update()
}

// Run ends the alarm once reads have stopped failing. It returns when ctx ends.
func (c *CorruptRows) Run(ctx context.Context) error {
	for loop.Sleep(ctx, time.Minute) == nil {
		c.mu.Lock()
		c.update()
		c.mu.Unlock()
	}
	return nil
}

// update needs mu to be held.
func (c *CorruptRows) update() {
	maps.DeleteFunc(c.lastSeen, func(_ uint32, at time.Time) bool { return time.Since(at) >= corruptRowLifetime })
	var names []string
	for _, id := range slices.Sorted(maps.Keys(c.lastSeen)) {
		names = append(names, fmt.Sprint("shard ", id))
	}
	c.board.Set("corrupt-row", len(names) > 0, "reads failed on rows that cannot be decoded in "+Join(names)+"; run `carillon cluster verify`")
}
