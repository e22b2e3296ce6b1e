package store

import (
	"sync"
	"unsafe"
)

// Cache holds recently written rows of all shards of one replication loop, up to a
// size in bytes, because those are the rows read next. The shards' writes keep it
// consistent with the engine. When it is full, it evicts the oldest row that has not
// been used since it was last considered (second chance). Rows that were read ahead or pinned by
// [Shard.Keep] are stored separately and may take up to half of the budget. It is safe for
// concurrent use.
type Cache struct {
	budget int64
	kinds  [256]bool

	// mu guards the rings and the shards' maps, because one shard's write can evict another's row.
	mu           sync.Mutex
	recent, kept ring
	// lent is the part of timerBudget that the shards' timerPages use.
	lent, timerBudget int64
}

// ring is a circular list of rows in insertion order.
type ring struct {
	// oldest is its head, whose prev is the newest.
	oldest *cached
	len    int
	bytes  int64
}

// cached is a row in the cache, in its shard's map and in a ring.
type cached struct {
	owner      map[string]*cached
	key        string
	value      []byte
	prev, next *cached
	used, kept bool
}

// cachedOverhead is what a cached row costs beside its bytes: the struct, its map slot, rounding of allocations.
const cachedOverhead = 192

// NewCache returns a cache of at most budget bytes for rows of the given kinds (the first byte of a row's key), or of all
// if none is given. A budget of 0 caches nothing.
func NewCache(budget int64, kinds ...byte) *Cache {
	c := &Cache{budget: budget, timerBudget: budget / 2}
	for _, kind := range kinds {
		c.kinds[kind] = true
	}
	if len(kinds) == 0 {
		for kind := range c.kinds {
			c.kinds[kind] = true
		}
	}
	return c
}

// WithTimerBudget sets the additional memory for the due timers of [Shard.ReadTimers], and returns c. The default is half of the
// budget. Call it before the cache is used.
func (c *Cache) WithTimerBudget(bytes int64) *Cache {
	c.timerBudget = bytes
	return c
}

// Len returns the number of cached rows.
func (c *Cache) Len() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.recent.len + c.kept.len
}

// Bytes returns the size of the cached rows.
func (c *Cache) Bytes() int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.recent.bytes + c.kept.bytes + c.lent
}

// admits reports whether rows of key's kind are cached. It needs no lock.
func (c *Cache) admits(key []byte) bool { return len(key) > 0 && c.kinds[key[0]] }

// has reports whether a shard's row is cached, without marking it as used.
func (c *Cache) has(owner map[string]*cached, key []byte) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return owner[string(key)] != nil
}

// get returns a shard's cached row.
func (c *Cache) get(owner map[string]*cached, key []byte) (value []byte, ok bool) {
	if !c.admits(key) {
		return nil, false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	e, ok := owner[string(key)]
	if !ok {
		return nil, false
	}
	e.used = true
	return e.value, true
}

// put takes ownership of key and value.
func (c *Cache) put(owner map[string]*cached, key, value []byte) {
	if !c.admits(key) {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if e, ok := owner[string(key)]; ok {
		c.ringOf(e).bytes += int64(len(value) - len(e.value))
		e.value, e.used = value, true
	} else {
		e := &cached{owner: owner, key: unsafe.String(unsafe.SliceData(key), len(key)), value: value}
		owner[e.key] = e
		c.recent.push(e)
	}
	c.shrink()
}

// keep pins a row as the newest kept one, and reports whether it was cached.
func (c *Cache) keep(owner map[string]*cached, key []byte) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	e, ok := owner[string(key)]
	if !ok {
		return false
	}
	c.move(e, true)
	c.shrink()
	return true
}

// move makes a row the newest of the kept ones, or of the others.
func (c *Cache) move(e *cached, kept bool) {
	c.ringOf(e).remove(e)
	e.kept = kept
	c.ringOf(e).push(e)
}

func (c *Cache) drop(owner map[string]*cached, key []byte) {
	if !c.admits(key) {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if e, ok := owner[string(key)]; ok {
		c.remove(e)
	}
}

// dropRange removes a shard's rows in [start, end); nil is the end of the shard.
func (c *Cache) dropRange(owner map[string]*cached, s span) {
	if !c.holdsAny(s) {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for key, e := range owner {
		if s.contains(unsafe.Slice(unsafe.StringData(key), len(key))) {
			c.remove(e)
		}
	}
}

// forget removes all of a shard's rows.
func (c *Cache) forget(owner map[string]*cached) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, e := range owner {
		c.remove(e)
	}
}

// holdsAny reports whether a span has kinds that are cached at all: most range deletes are of history, which is not.
func (c *Cache) holdsAny(s span) bool {
	first, last := 0, 255
	if len(s.start) > 0 {
		first = int(s.start[0])
	}
	if len(s.end) > 0 {
		last = int(s.end[0])
	}
	for kind := first; kind <= last; kind++ {
		if c.kinds[kind] {
			return true
		}
	}
	return false
}

// lend adds n bytes, which may be negative, to what a shard has borrowed. It returns false if loans would exceed timerBudget.
func (c *Cache) lend(borrowed *int64, n int64) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if n = max(n, -*borrowed); c.lent+n > c.timerBudget {
		return false
	}
	c.lent += n
	*borrowed += n
	return true
}

// takeBack ends a shard's loan.
func (c *Cache) takeBack(borrowed *int64) { c.lend(borrowed, -c.timerBudget) }

// shrink enforces both size limits. A row evicted from the kept ring moves to the
// ordinary one.
func (c *Cache) shrink() {
	for c.kept.bytes > c.budget/2 {
		c.move(c.kept.oldest, false)
	}
	for c.recent.bytes+c.kept.bytes > c.budget {
		c.remove(c.recent.unused())
	}
}

func (c *Cache) remove(e *cached) {
	delete(e.owner, e.key)
	c.ringOf(e).remove(e)
}

func (c *Cache) ringOf(e *cached) *ring {
	if e.kept {
		return &c.kept
	}
	return &c.recent
}

// unused returns the oldest row that has not been used since it was last considered
// for eviction.
func (r *ring) unused() *cached {
	for r.oldest.used {
		r.oldest.used = false
		r.oldest = r.oldest.next
	}
	return r.oldest
}

func (r *ring) push(e *cached) {
	r.bytes += e.size()
	r.len++
	if r.oldest == nil {
		e.prev, e.next = e, e
		r.oldest = e
		return
	}
	e.prev, e.next = r.oldest.prev, r.oldest
	e.prev.next, e.next.prev = e, e
}

func (r *ring) remove(e *cached) {
	r.bytes -= e.size()
	r.len--
	if e.next == e {
		r.oldest = nil
		return
	}
	e.prev.next, e.next.prev = e.next, e.prev
	if r.oldest == e {
		r.oldest = e.next
	}
}

func (e *cached) size() int64 { return int64(len(e.key)+len(e.value)) + cachedOverhead }
