package fair

import (
	"bytes"
	"container/heap"
)

// Slot holds an entry's sort key and its index in a Heap, which is -1 while it is not in the heap. The cached
// epoch may lag behind the account's.
type Slot struct {
	Account *Account
	epoch   uint64
	// nominal caches the nominal time of the entry's next key as of the last update. It decides most comparisons.
	nominal int64
	at      int
}

// NewSlot returns the slot of an entry that is not in a heap.
func NewSlot(a *Account) Slot { return Slot{Account: a, at: -1} }

// IsOffered reports whether the entry is in its heap.
func (p *Slot) IsOffered() bool { return p.at >= 0 }

func (p *Slot) slot() *Slot { return p }

// Position orders executions whose classes are tied: by nominal time, and then by ready key.
type Position struct {
	Key       []byte
	NominalMS int64
}

// Before reports whether p goes first.
func (p *Position) Before(other *Position) bool {
	return p.NominalMS < other.NominalMS || p.NominalMS == other.NominalMS && bytes.Compare(p.Key, other.Key) < 0
}

// Entry is an element of a Heap: a tenant or a flow. It embeds a Slot.
type Entry interface {
	slot() *Slot
	// Oldest returns the entry's next key.
	Oldest() *Position
}

// Heap orders entries by epoch and then by the nominal time of their next key. Picks in other shards raise epochs
// without updating this heap, so use First to read the top.
type Heap[T Entry] []T

// Update inserts or repositions e after its keys or its pass changed. If empty is true, it removes e instead.
func (h *Heap[T]) Update(e T, empty bool) {
	p := e.slot()
	switch {
	case empty && p.at >= 0:
		heap.Remove(h, p.at)
		p.Account.leave()
	case !empty && p.at < 0:
		p.Account.enter()
		p.epoch, p.nominal = p.Account.Epoch(), e.Oldest().NominalMS
		heap.Push(h, e)
	case !empty:
		p.epoch, p.nominal = p.Account.Epoch(), e.Oldest().NominalMS
		heap.Fix(h, p.at)
	}
}

// First returns the entry to pick next. The heap must not be empty.
func (h *Heap[T]) First() T {
	for {
		e := (*h)[0]
		p := e.slot()
		if epoch := p.Account.Epoch(); p.epoch != epoch {
			p.epoch = epoch
			heap.Fix(h, 0)
			continue
		}
		return e
	}
}

func (h Heap[T]) Len() int { return len(h) }
func (h Heap[T]) Less(i, j int) bool {
	a, b := h[i].slot(), h[j].slot()
	if a.epoch != b.epoch {
		return a.epoch < b.epoch
	}
	if a.nominal != b.nominal {
		return a.nominal < b.nominal
	}
	return h[i].Oldest().Before(h[j].Oldest())
}
func (h Heap[T]) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].slot().at, h[j].slot().at = i, j
}
func (h *Heap[T]) Push(x any) {
	e := x.(T)
	e.slot().at = len(*h)
	*h = append(*h, e)
}
func (h *Heap[T]) Pop() any {
	var none T
	old := *h
	e := old[len(old)-1]
	old[len(old)-1] = none
	*h = old[:len(old)-1]
	e.slot().at = -1
	return e
}
