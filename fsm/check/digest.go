package check

import (
	"encoding/binary"

	"github.com/cespare/xxhash/v2"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
)

// Digest returns a hash of a shard's replicated rows, in key order, and their number.
// Both must be the same on every replica.
func Digest(r rows.Reader) (sum, rows uint64) {
	d := NewDigester()
	r.Scan(keys.StateStart, keys.StateEnd, func(key, value []byte) bool {
		d.Add(key, value)
		return true
	})
	return d.Sum()
}

// Digester computes the Digest of rows that are added in key order.
type Digester struct {
	hash *xxhash.Digest
	rows uint64
}

// NewDigester returns a Digester without rows.
func NewDigester() *Digester { return &Digester{hash: xxhash.New()} }

// Add adds the next row.
func (d *Digester) Add(key, value []byte) {
	d.rows++
	d.write(key)
	d.write(value)
}

// Sum returns the hash and the number of the rows so far.
func (d *Digester) Sum() (sum, rows uint64) { return d.hash.Sum64(), d.rows }

func (d *Digester) write(b []byte) {
	var size [8]byte
	binary.BigEndian.PutUint64(size[:], uint64(len(b)))
	_, _ = d.hash.Write(size[:]) // never fails
	_, _ = d.hash.Write(b)       // never fails
}
