package store

import (
	"bytes"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
)

// ErrReplaced is returned when a snapshot reads a range that Install replaced after
// the snapshot was made. The old rows are gone, and a partial result would be worse
// than none. A new snapshot sees the new rows.
var ErrReplaced = errors.New("rows were replaced after the snapshot was taken")

// errImportFinished is returned by an import that has been installed or aborted.
var errImportFinished = errors.New("import has already been installed or aborted")

// Import collects the rows with which [Engine.Install] replaces a key range. It uses
// little memory however many rows there are, and they are invisible until Install. It
// is not safe for concurrent use.
type Import interface {
	// Set adds a row, copying key and value. Keys must be within the range and
	// ascending. After an error the import can only be aborted; the engine is
	// unaffected.
	Set(key, value []byte) error
	// Abort throws the import away. After Install or Abort it does nothing.
	Abort() error
}

// importOrder checks that an import's keys lie in its span and ascend.
type importOrder struct {
	start, end, last []byte
	// any means that last is set.
	any bool
}

func newImportOrder(start, end []byte) (importOrder, error) {
	if len(start) == 0 || bytes.Compare(start, end) >= 0 {
		return importOrder{}, fmt.Errorf("span from %x to %x is empty or has no start", start, end)
	}
	return importOrder{start: bytes.Clone(start), end: bytes.Clone(end)}, nil
}

// next takes the next key.
func (o *importOrder) next(key []byte) error {
	if bytes.Compare(key, o.start) < 0 || bytes.Compare(key, o.end) >= 0 {
		return fmt.Errorf("key %x is outside the span from %x to %x", key, o.start, o.end)
	}
	if o.any && bytes.Compare(key, o.last) <= 0 {
		return fmt.Errorf("key %x is out of order: it must sort after %x", key, o.last)
	}
	o.last, o.any = append(o.last[:0], key...), true
	return nil
}

// replaced tracks when each range was last installed. An install removes the old rows
// from snapshots too, so this is needed to keep a snapshot from returning partial
// data. A snapshot is valid for a range if no install of it was in progress when the
// snapshot was made, or has happened since.
type replaced struct {
	// number counts finished installs, and running those in progress.
	number  atomic.Uint64
	running atomic.Int64

	mu sync.Mutex
	// spans by start: as many as there are different spans.
	spans map[string]*replacedSpan
}

type replacedSpan struct {
	start, end []byte
	running    int
	// number is the number of the last install that ended.
	number uint64
}

// begin notes that the span's rows are about to be replaced.
func (r *replaced) begin(start, end []byte) *replacedSpan {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := r.spans[string(start)]
	if s == nil {
		if r.spans == nil {
			r.spans = make(map[string]*replacedSpan)
		}
		s = &replacedSpan{start: start, end: end}
		r.spans[string(start)] = s
	}
	if bytes.Compare(end, s.end) > 0 {
		s.end = end
	}
	s.running++
	r.running.Add(1)
	return s
}

// ended records that the replacement has finished.
func (r *replaced) ended(s *replacedSpan) {
	r.mu.Lock()
	defer r.mu.Unlock()
	s.number = r.number.Add(1)
	s.running--
	r.running.Add(-1)
}

// check returns ErrReplaced if the rows in [start, end) may have been replaced since a
// snapshot was made. number is r.number as read before making the snapshot. Call it
// after reading the rows or opening an iterator. A nil end means no upper bound.
func (r *replaced) check(number uint64, start, end []byte) error {
	if r.running.Load() == 0 && r.number.Load() == number {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, s := range r.spans {
		overlaps := bytes.Compare(start, s.end) < 0 && (end == nil || bytes.Compare(s.start, end) < 0)
		if overlaps && (s.running > 0 || s.number > number) {
			return ErrReplaced
		}
	}
	return nil
}
