package replica

import "github.com/carillon-scheduler/carillon/fsm"

// KeepRows does nothing.
//
// Deprecated: store.Shard reads ahead by itself.
func (c *Core) KeepRows(shard uint32, runs []fsm.KeyRun) {}

// KeepPiece does nothing and returns false.
//
// Deprecated: store.Shard reads ahead by itself.
func (c *Core) KeepPiece() bool { return false }

// KeepRows does nothing.
//
// Deprecated: store.Shard reads ahead by itself.
func (h *Host) KeepRows(shard uint32, runs []fsm.KeyRun) {}
