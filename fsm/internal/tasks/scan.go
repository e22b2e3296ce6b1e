package tasks

import (
	"bytes"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/filters"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Visitor is the part of a scan that depends on its kind.
type Visitor interface {
	// Wants reports whether a row is worth a visit. It reads no other row, and does not
	// keep its arguments.
	Wants(key, value []byte) bool
	// Visit handles a wanted row, which an earlier visit may have changed.
	Visit(key []byte)
}

// Scan advances t by up to limit visits. It passes over up to bound.MaxFindRows unwanted
// rows as well, so that it overtakes the new rows that traffic adds ahead of its cursor.
func (reg *Registry) Scan(t *storagev1.Task, limit int, v Visitor) {
	hasBudget := func() bool { return reg.Tx.Work < bound.MaxBatch && reg.Tx.Searched < bound.MaxFindRows }
	for skips := bound.MaxFindRows; !t.Finished && limit > 0 && skips > 0 && hasBudget(); {
		kind := t.Cursor[0]
		var wanted [][]byte
		var next []byte
		reg.Tx.Scan(t.Cursor, keys.PrefixEnd(filters.ScanPrefix(t, kind)), func(key, value []byte) bool {
			switch {
			case len(wanted) == limit || skips == 0:
				next = bytes.Clone(key)
			case v.Wants(key, value):
				wanted = append(wanted, bytes.Clone(key))
			default:
				skips--
			}
			return next == nil
		})
		limit -= len(wanted)
		for _, key := range wanted {
			if !hasBudget() {
				next = key
				break
			}
			reg.Tx.Work++
			v.Visit(key)
		}
		order := filters.ScanOrder(t)
		if rest := order[bytes.IndexByte(order, kind)+1:]; next == nil && len(rest) > 0 {
			next = filters.ScanPrefix(t, rest[0])
		}
		t.Cursor, t.Finished = next, next == nil
	}
}
