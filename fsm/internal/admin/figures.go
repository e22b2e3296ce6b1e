package admin

import (
	"bytes"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/txn"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

const (
	maxFiguresKeyBytes   = 1 << 10
	maxFiguresValueBytes = 64 << 10
)

// PutFigures stores figures that the leader has derived from the event log, if they continue from the stored position.
func PutFigures(tx *txn.Tx, c *storagev1.PutFigures) *result.Refusal {
	m := tx.Meta
	switch {
	case len(c.Rows) > bound.MaxBatch, slices.ContainsFunc(c.Rows, isMalformedFigures):
		return result.Invalid("rows", "more than %d, or a malformed one", bound.MaxBatch)
	case c.ToOffset <= c.FromOffset, c.ToOffset > m.EventOffset:
		return result.Invalid("to_offset", "out of range")
	case len(c.Cursor) > maxFiguresKeyBytes:
		return result.Invalid("cursor", "more than %d bytes", maxFiguresKeyBytes)
	case c.FromOffset != m.FiguresOffset, !bytes.Equal(c.PreviousCursor, m.FiguresCursor),
		m.FiguresBatchEnd != 0 && c.ToOffset != m.FiguresBatchEnd:
		return result.Refuse(result.FailedPrecondition, "the figures do not continue from the stored position")
	}
	for _, row := range c.Rows {
		tx.Set(bytes.Clone(row.Key), bytes.Clone(row.Value))
	}
	if len(c.Cursor) > 0 {
		m.FiguresBatchEnd, m.FiguresCursor = c.ToOffset, bytes.Clone(c.Cursor)
	} else {
		m.FiguresOffset, m.FiguresBatchEnd, m.FiguresCursor = c.ToOffset, 0, nil
	}
	return nil
}

func isMalformedFigures(row *storagev1.FiguresRow) bool {
	key, value := row.GetKey(), row.GetValue()
	return !keys.IsFigures(key) || len(key) > maxFiguresKeyBytes || len(value) > maxFiguresValueBytes || !rows.IsFiguresValue(value)
}

// removeExpiredFigures removes all figures whose retention has ended with one write, and returns the number of writes.
func removeExpiredFigures(tx *txn.Tx) int {
	if tx.Meta.Level < bound.FiguresLevel {
		return 0
	}
	first := rows.FirstExpiredFigures(tx, tx.Stamp)
	if first == nil {
		return 0
	}
	tx.DeleteRange(first, keys.Figures(tx.Stamp+1))
	return 1
}
