package timers

import (
	"bytes"

	"github.com/carillon-scheduler/carillon/fsm/internal/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/keys"
	"github.com/carillon-scheduler/carillon/fsm/internal/rows"
	"github.com/carillon-scheduler/carillon/fsm/internal/txn"
)

// Expiry is the index of rows that housekeeping has to examine at a later time.
type Expiry struct {
	tx *txn.Tx

	// from is a key below which the index has no rows, as in Index.
	from []byte
}

func NewExpiry(tx *txn.Tx) *Expiry {
	return &Expiry{tx: tx, from: []byte{keys.KindExpiry}}
}

// Put schedules the examination of ref, a key without its kind. what is a keys.Expire constant.
func (x *Expiry) Put(atMS int64, what byte, ref []byte) {
	key := keys.Expiry(atMS, what, ref)
	x.tx.Set(key, []byte{})
	if bytes.Compare(key, x.from) < 0 {
		x.from = key
	}
}

// Sweep removes the expiry rows up to the stamp and calls expire for each. It stops after
// limit rows, or when the searches for live executions have used up the entry's budget.
func (x *Expiry) Sweep(limit int, expire func(key []byte)) (removed int, more bool) {
	end := keys.AppendTime([]byte{keys.KindExpiry}, x.tx.Stamp+1)
	if bytes.Compare(x.from, end) >= 0 {
		return 0, false
	}
	rows, next := rows.Page(x.tx, x.from, end, limit)
	x.from = end
	if next != nil {
		x.from = next
	}
	for i, row := range rows {
		if x.tx.Searched >= bound.MaxFindRows {
			x.from = row.Key
			return i, true
		}
		x.tx.Delete(row.Key)
		expire(row.Key)
	}
	return len(rows), next != nil
}
