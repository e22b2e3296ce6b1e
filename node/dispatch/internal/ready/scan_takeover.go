package ready

import (
	"bytes"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
)

// DiscoverScan returns one ready key of each queue and priority that has rows.
func DiscoverScan(rows rows.Reader) (found []result.ReadyRef, err error) {
	end := []byte{keys.KindReady + 1}
	for at := []byte{keys.KindReady}; at != nil; {
		start := at
		at = nil
		rows.Scan(start, end, func(key, _ []byte) bool {
			var ref result.ReadyRef
			if ref, err = query.DecodeReady(key); err == nil {
				found = append(found, ref)
				at = keys.PrefixEnd(keys.ReadyPriorityPrefix(ref.Queue, ref.Priority))
			}
			return false
		})
	}
	return found, err
}

// CountScan is a read of the keys of at most Limit ready rows, starting at the key From.
type CountScan struct {
	From  []byte
	Limit int

	// Read sets these. Keys are all those before End, and More means that others follow.
	Keys [][]byte
	End  []byte
	More bool
}

// Read reads the keys.
func (c *CountScan) Read(rows rows.Reader) {
	c.End = []byte{keys.KindReady + 1}
	rows.Scan(c.From, c.End, func(key, _ []byte) bool {
		c.More = len(c.Keys) == c.Limit
		if c.More {
			c.End = bytes.Clone(key)
		} else {
			c.Keys = append(c.Keys, bytes.Clone(key))
		}
		return !c.More
	})
}
