package fair

// Slot holds an entry's sort key as of its last update, and its index in a Heap, which is -1 while it is not in the heap. The
// epoch may lag behind the account's.
type Slot struct {
	Account *Account
	epoch   uint64
	next    Position
	at      int
}

func (p *Slot) before(other *Slot) bool {
	return p.epoch < other.epoch || p.epoch == other.epoch && p.next.Before(&other.next)
}

// NewSlot returns the slot of an entry that is not in a heap.
func NewSlot(a *Account) Slot { return Slot{Account: a, at: -1} }

// IsOffered reports whether the entry is in its heap.
func (p *Slot) IsOffered() bool { return p.at >= 0 }

func (p *Slot) slot() *Slot { return p }

// Position orders executions whose classes are tied: by due time, and then by the key prefix of their flows.
type Position struct {
	Flow  string
	DueMS int64
}

// Before reports whether p goes first.
func (p *Position) Before(other *Position) bool {
	return p.DueMS < other.DueMS || p.DueMS == other.DueMS && p.Flow < other.Flow
}

// Entry is an element of a Heap: a tenant or a flow. It embeds a Slot.
type Entry interface {
	slot() *Slot
	// Oldest returns the position of the entry's next execution.
	Oldest() *Position
}

// Heap orders entries by epoch and then by the due time of their next execution. Picks in other shards raise epochs
// without updating this heap, so use First to read the top.
type Heap[T Entry] []T

// Update inserts or repositions e after its keys or its pass changed. If empty is true, it removes e instead.
func (h *Heap[T]) Update(e T, empty bool) {
	p := e.slot()
	switch {
	case empty && p.at >= 0:
		h.remove(p)
		p.Account.leave()
	case !empty && p.at < 0:
		p.Account.enter()
		p.epoch, p.next, p.at = p.Account.Epoch(), *e.Oldest(), len(*h)
		*h = append(*h, e)
		h.fix(p)
	case !empty:
		if epoch, next := p.Account.Epoch(), e.Oldest(); epoch != p.epoch || *next != p.next {
			p.epoch, p.next = epoch, *next
			h.fix(p)
		}
	}
}

// First returns the entry to pick next. The heap must not be empty.
func (h Heap[T]) First() T {
	for {
		p := h[0].slot()
		epoch := p.Account.Epoch()
		if p.epoch == epoch {
			return h[0]
		}
		p.epoch = epoch
		h.fix(p)
	}
}

func (h *Heap[T]) remove(p *Slot) {
	var none T
	n := len(*h) - 1
	last := (*h)[n]
	(*h)[p.at] = last
	(*h)[n], *h = none, (*h)[:n]
	if moved := last.slot(); moved != p {
		moved.at = p.at
		h.fix(moved)
	}
	p.at = -1
}

// fix moves an entry to its position. Every pick does so twice, and container/heap would take several times as long.
func (h Heap[T]) fix(p *Slot) {
	e := h[p.at]
	for p.at > 0 {
		parent := h[(p.at-1)/2].slot()
		if !p.before(parent) {
			break
		}
		h[p.at] = h[parent.at]
		p.at, parent.at = parent.at, p.at
	}
	for left := 2*p.at + 1; left < len(h); left = 2*p.at + 1 {
		child := h[left].slot()
		if left+1 < len(h) {
			if right := h[left+1].slot(); right.before(child) {
				child = right
			}
		}
		if !child.before(p) {
			break
		}
		h[p.at] = h[child.at]
		p.at, child.at = child.at, p.at
	}
	h[p.at] = e
}
