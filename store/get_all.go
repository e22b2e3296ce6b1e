package store

import (
	"cmp"
	"sync"
	"sync/atomic"
)

// sharedReadRows is how many keys a goroutine takes at a time when two share a list. Fewer are not worth starting the second.
const sharedReadRows = 64

// getAll returns the values of rows, with nil for those that do not exist. It must be called within Together, where an empty value is not
// nil, and keys should be sorted.
//
// A shard applies one entry at a time, so its reads limit its rate while other CPUs are idle. A second goroutine therefore shares a long
// list. If it gets no CPU, the caller reads everything.
func (r *Reader) getAll(keys [][]byte) [][]byte {
	values := make([][]byte, len(keys))
	var taken atomic.Int64
	read := func(r *Reader) {
		for {
			end := int(taken.Add(sharedReadRows))
			start := end - sharedReadRows
			if start >= len(keys) {
				return
			}
			for i := start; i < min(end, len(keys)); i++ {
				values[i], _ = r.Get(keys[i])
			}
		}
	}
	if len(keys) < 2*sharedReadRows {
		read(r)
		return values
	}
	second := &Reader{source: r.source, start: r.start, end: r.end}
	var reading sync.WaitGroup
	reading.Go(func() { second.Together(func() { read(second) }) })
	read(r)
	reading.Wait()
	r.gets += second.gets
	r.err = cmp.Or(r.err, second.err)
	return values
}
