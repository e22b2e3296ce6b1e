package scan

import (
	"bytes"

	"github.com/carillon-scheduler/carillon/fsm"
)

// Discover returns one ready key of each queue and priority that has rows.
func Discover(rows fsm.Reader) (found []fsm.ReadyRef, err error) {
	end := []byte{fsm.KindReady + 1}
	for at := []byte{fsm.KindReady}; at != nil; {
		start := at
		at = nil
		rows.Scan(start, end, func(key, _ []byte) bool {
			var ref fsm.ReadyRef
			if ref, err = fsm.DecodeReady(key); err == nil {
				found = append(found, ref)
				at = fsm.PrefixEnd(fsm.ReadyPriorityPrefix(ref.Queue, ref.Priority))
			}
			return false
		})
	}
	return found, err
}

// Count is a read of the keys of at most Limit ready rows, starting at the key From.
type Count struct {
	From  []byte
	Limit int

	// Read sets these. Keys are all those before End, and More means that others follow.
	Keys [][]byte
	End  []byte
	More bool
}

// Read reads the keys.
func (c *Count) Read(rows fsm.Reader) {
	c.End = []byte{fsm.KindReady + 1}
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
