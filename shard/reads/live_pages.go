package reads

import (
	"bytes"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
)

// liveKinds are the kinds of rows that hold unfinished executions.
var liveKinds = [...]byte{keys.KindLeased, keys.KindHeld, keys.KindRetrying, keys.KindReady}

// livePages is a reader with which a bounded search of unfinished executions resumes where it stopped. The search must scan the rows
// of each kind in key order.
type livePages struct {
	rows.Reader
	// For each of liveKinds, from is the first key of the current page, and last is the last key that was scanned.
	from, last [len(liveKinds)][]byte
}

func (p *livePages) Scan(start, end []byte, fn func(key, value []byte) bool) {
	kind := bytes.IndexByte(liveKinds[:], start[0])
	if kind < 0 {
		p.Reader.Scan(start, end, fn)
		return
	}
	if bytes.Compare(start, p.from[kind]) < 0 {
		start = p.from[kind]
	}
	p.Reader.Scan(start, end, func(key, value []byte) bool {
		p.last[kind] = append(p.last[kind][:0], key...)
		return fn(key, value)
	})
}

// advance starts the next page, and reports whether the previous one had new rows. Pages overlap by a row, which the search may have
// read without examining it.
func (p *livePages) advance() (hasMoved bool) {
	for kind, last := range p.last {
		if bytes.Compare(last, p.from[kind]) > 0 {
			p.from[kind], hasMoved = bytes.Clone(last), true
		}
	}
	return hasMoved
}
