package store

import (
	"bytes"
	"slices"
	"sort"

	"github.com/carillon-scheduler/carillon/fsm"
)

// Claims pick due timers in fair order, not in the order in which they are stored, and a seek costs as much as scanning ten rows.
// A shard therefore scans the due timers once, and keeps them until they are picked. They are packed into pages, which hold twice as
// many rows as the same memory in the Cache, and have no pointers for the garbage collector to follow.

const (
	maxPageBytes = 64 << 10
	// maxTimersRead bounds the rows that one call of ReadTimers scans.
	maxTimersRead = 8192
	// pageRowBytes is the size of a pageRow.
	pageRowBytes = 16
)

// timerPages holds copies of some of a shard's committed timers, in memory that it borrows from the cache.
type timerPages struct {
	cache *Cache
	// pages are in key order, and each has a live row. All keys are below next, where the next scan begins at the earliest.
	pages []*page
	next  []byte
	// borrowed is guarded by cache.mu.
	borrowed int64
}

// page holds rows in key order. dead counts those that have been written or deleted since.
type page struct {
	data []byte
	rows []pageRow
	dead int
}

// pageRow has the offsets of a row in page.data.
type pageRow struct {
	key, value, end uint32
	isDead          bool
}

func (p *page) key(i int) []byte   { return p.data[p.rows[i].key:p.rows[i].value] }
func (p *page) value(i int) []byte { return p.data[p.rows[i].value:p.rows[i].end] }
func (p *page) bytes() int64       { return int64(cap(p.data) + pageRowBytes*cap(p.rows)) }

func (p *page) add(key, value []byte) {
	start := len(p.data)
	p.data = append(append(p.data, key...), value...)
	p.rows = append(p.rows, pageRow{key: uint32(start), value: uint32(start + len(key)), end: uint32(len(p.data))})
}

// compacted returns a page with the live rows.
func (p *page) compacted() *page {
	size := uint32(0)
	for _, row := range p.rows {
		if !row.isDead {
			size += row.end - row.key
		}
	}
	live := &page{data: make([]byte, 0, size), rows: make([]pageRow, 0, len(p.rows)-p.dead)}
	for i, row := range p.rows {
		if !row.isDead {
			live.add(p.key(i), p.value(i))
		}
	}
	return live
}

// ReadTimers prepares for reading n timers with keys from first to last. It only saves time, and affects no result.
func (s *Shard) ReadTimers(first, last []byte, n int) {
	t := &s.timers
	if bytes.Compare(first, t.next) < 0 {
		first = t.next
	}
	end := append(bytes.Clone(last), 0)
	it := s.committed.iterator(first, end)
	if it == nil {
		return
	}
	defer s.committed.release(it)
	p := &page{}
	for ok, read := it.First(), 0; ok; ok, read = it.Next(), read+1 {
		key, value := it.Key()[prefixLen:], it.Value()
		if size := len(key) + len(value); size > cap(p.data)-len(p.data) {
			if !t.push(p) || read >= maxTimersRead {
				t.next = bytes.Clone(key)
				return
			}
			rows := 1 + min(max(n-read, read/4), maxPageBytes/size)
			p = &page{data: make([]byte, 0, rows*size), rows: make([]pageRow, 0, rows+rows/8)}
		}
		p.add(key, value)
		s.committed.rows++
	}
	t.push(p)
	t.next = end
}

// push appends a page unless it is empty, and reports whether there was room. It makes room by dropping the oldest pages.
func (t *timerPages) push(p *page) bool {
	if len(p.rows) == 0 {
		return true
	}
	for !t.cache.lend(&t.borrowed, p.bytes()) {
		if len(t.pages) == 0 {
			return false
		}
		t.cache.lend(&t.borrowed, -t.pages[0].bytes())
		t.pages = slices.Delete(t.pages, 0, 1)
	}
	t.pages = append(t.pages, p)
	return true
}

// find returns the page and index of a live row, or nil.
func (t *timerPages) find(key []byte) (*page, int) {
	if len(t.pages) == 0 || len(key) == 0 || key[0] != fsm.KindTimer {
		return nil, 0
	}
	after := sort.Search(len(t.pages), func(i int) bool { return bytes.Compare(t.pages[i].key(0), key) > 0 })
	p := t.pages[max(0, after-1)]
	if i, ok := sort.Find(len(p.rows), func(i int) int { return bytes.Compare(key, p.key(i)) }); ok && !p.rows[i].isDead {
		return p, i
	}
	return nil, 0
}

// invalidate drops the rows that a commit has changed, and gives back the memory of pages that are half dead.
func (t *timerPages) invalidate(written *overlay) {
	if len(t.pages) == 0 {
		return
	}
	for _, s := range written.spans {
		if bytes.Compare(s.start, t.next) < 0 && (s.end == nil || bytes.Compare(s.end, t.pages[0].key(0)) > 0) {
			t.clear()
			return
		}
	}
	for i := range written.rows {
		if p, at := t.find(written.rows[i].key); p != nil {
			p.rows[at].isDead = true
			p.dead++
		}
	}
	t.pages = slices.DeleteFunc(t.pages, func(p *page) bool {
		if 2*p.dead >= len(p.rows) {
			live := p.compacted()
			t.cache.lend(&t.borrowed, live.bytes()-p.bytes())
			*p = *live
		}
		return len(p.rows) == 0
	})
}

func (t *timerPages) clear() {
	t.pages, t.next = nil, nil
	t.cache.takeBack(&t.borrowed)
}
