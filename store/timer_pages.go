package store

import (
	"bytes"
	"slices"
	"sort"

	"github.com/carillon-scheduler/carillon/fsm/keys"
)

// Claims pick due timers in fair order, not in the order in which they are stored, and a seek costs as much as scanning ten rows.
// A shard that has to seek to a picked timer therefore also reads the due timers after it, and keeps them until they are picked. They are
// packed into pages, which hold twice as many rows as the same memory in the Cache, and have no pointers for the garbage collector to follow.
//
// No page is evicted: every due timer is going to be read, so none is more useful than another. Without room, timers are read one by one.

const (
	maxPageBytes = 64 << 10
	// maxTimersRead bounds the rows that are scanned for one call of ReadTimers.
	maxTimersRead = 8192
	// pageRowBytes is the size of a pageRow.
	pageRowBytes = 16
)

// timerPages holds copies of some of a shard's committed timers, in memory that it borrows from the cache.
type timerPages struct {
	cache *Cache
	// pages are in key order and do not overlap. Each has a live row.
	pages []*page
	// A timer from first to last that is in no page is read with up to pageRows others, until budget rows have been read.
	first, last      []byte
	pageRows, budget int
	// The last row that find returned is row lastRow of lastPage, which may be nil.
	lastPage *page
	lastRow  int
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
	t.first, t.last = append(t.first[:0], first...), append(t.last[:0], last...)
	t.pageRows, t.budget = n, maxTimersRead
}

// locate returns the number of pages that begin at or before key.
func (t *timerPages) locate(key []byte) int {
	return sort.Search(len(t.pages), func(i int) bool { return bytes.Compare(t.pages[i].key(0), key) > 0 })
}

// find returns the page and index of a live row, or nil.
func (t *timerPages) find(key []byte) (*page, int) {
	if len(t.pages) == 0 || len(key) == 0 || key[0] != keys.KindTimer {
		return nil, 0
	}
	p, from, to := t.narrow(key)
	i, ok := sort.Find(to-from, func(i int) int { return bytes.Compare(key, p.key(from+i)) })
	if !ok || p.rows[from+i].isDead {
		return nil, 0
	}
	t.lastPage, t.lastRow = p, from+i
	return p, from + i
}

// narrow returns the rows that may have a key. An entry reads its timers in key order, so that is usually a few after the last.
func (t *timerPages) narrow(key []byte) (p *page, from, to int) {
	const nearRows = 32
	if p = t.lastPage; p != nil {
		from, to = t.lastRow, min(t.lastRow+nearRows, len(p.rows))
		if bytes.Compare(key, p.key(from)) >= 0 && bytes.Compare(key, p.key(to-1)) <= 0 {
			return p, from, to
		}
	}
	if p = t.pages[len(t.pages)-1]; bytes.Compare(key, p.key(len(p.rows)-1)) > 0 {
		return p, 0, 0
	}
	p = t.pages[max(0, t.locate(key)-1)]
	return p, 0, len(p.rows)
}

// read adds a page that begins at key, if ReadTimers has announced that key and no page spans it. It reports whether it did.
func (t *timerPages) read(r *Reader, key []byte) bool {
	if t.budget <= 0 || len(key) == 0 || key[0] != keys.KindTimer || bytes.Compare(key, t.first) < 0 || bytes.Compare(key, t.last) > 0 {
		return false
	}
	at, end := t.locate(key), append(bytes.Clone(t.last), 0)
	if at > 0 {
		if before := t.pages[at-1]; bytes.Compare(key, before.key(len(before.rows)-1)) <= 0 {
			return false
		}
	}
	if at < len(t.pages) && bytes.Compare(t.pages[at].key(0), end) < 0 {
		end = t.pages[at].key(0)
	}
	p := readPage(r, key, end, t.pageRows)
	if p == nil {
		return false
	}
	t.budget -= len(p.rows)
	if !t.cache.lend(&t.borrowed, p.bytes()) {
		t.budget = 0
		return false
	}
	t.pages = slices.Insert(t.pages, at, p)
	return true
}

// readPage reads about n of the timers in [start, end), or as many as fit in a page. It returns nil if there are none.
func readPage(r *Reader, start, end []byte, n int) (p *page) {
	it := r.iterator(start, end)
	if it == nil {
		return nil
	}
	defer r.release(it)
	for ok := it.First(); ok; ok = it.Next() {
		key, value := it.Key()[prefixLen:], it.Value()
		size := len(key) + len(value)
		if p == nil {
			rows := 1 + max(0, min(n, maxPageBytes/size))
			p = &page{data: make([]byte, 0, rows*size), rows: make([]pageRow, 0, rows+rows/8)}
		}
		if size > cap(p.data)-len(p.data) || key[0] != keys.KindTimer {
			break
		}
		p.add(key, value)
		r.rows++
	}
	if p == nil || len(p.rows) == 0 {
		return nil
	}
	return p
}

// invalidate drops the rows that a commit has changed, and gives back the memory of pages that are half dead.
func (t *timerPages) invalidate(written *overlay) {
	t.budget = 0
	if len(t.pages) == 0 {
		return
	}
	for _, s := range written.spans {
		if bytes.Compare(s.start, []byte{keys.KindTimer + 1}) < 0 && (s.end == nil || bytes.Compare(s.end, t.pages[0].key(0)) > 0) {
			t.clear()
			return
		}
	}
	var halfDead []*page
	for i := range written.rows {
		if p, at := t.find(written.rows[i].key); p != nil {
			p.rows[at].isDead = true
			p.dead++
			if p.dead == (len(p.rows)+1)/2 {
				halfDead = append(halfDead, p)
			}
		}
	}
	t.lastPage = nil
	for _, p := range halfDead {
		live := p.compacted()
		t.cache.lend(&t.borrowed, live.bytes()-p.bytes())
		if len(live.rows) > 0 {
			*p = *live
		} else {
			at := t.locate(p.key(0))
			t.pages = slices.Delete(t.pages, at-1, at)
		}
	}
}

func (t *timerPages) clear() {
	t.pages, t.lastPage, t.budget = nil, nil, 0
	t.cache.takeBack(&t.borrowed)
}
