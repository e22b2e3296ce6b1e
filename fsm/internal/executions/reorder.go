package executions

import (
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
)

// ReorderReady continues to move the ready rows that were stored below bound.DueOrderLevel to the keys of their due times. It reads up
// to limit rows, and reports whether more remain.
//
// A row only moves forward within its stream, so no other scan of the ready rows misses it.
func (s *Store) ReorderReady(limit int) (more bool) {
	meta := s.Tx.Meta
	if len(meta.ReadyReorderCursor) == 0 || limit <= 0 {
		return len(meta.ReadyReorderCursor) > 0
	}
	page, next := rows.Page(s.Tx, meta.ReadyReorderCursor, []byte{keys.KindReady + 1}, limit)
	size := 0
	for _, row := range page {
		if size >= bound.MaxPageBytes {
			next = row.Key
			break
		}
		size += len(row.Value)
		e := rows.DecodeExecution(row.Key, row.Value)
		if !e.ReadyKeyHasOffset && keys.FitsReadyKey(e.OffsetMs) {
			s.armStartDeadline(e) // its timer holds the ready key
			s.moveReady(row.Key, e)
		}
	}
	meta.ReadyReorderCursor = next
	return next != nil
}
