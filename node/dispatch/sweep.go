package dispatch

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/carillon-scheduler/carillon/fsm"
)

const (
	// sweepReads bounds the rows one sweep reads, and sweepSkips those it passes over before it jumps: a jump costs about
	// as much as reading that many.
	sweepReads = 8192
	sweepSkips = 16
)

// sweep is one step of reading a band: over tenants that are not known, over streams that are not known of tenants that are, and on in the streams
// that have little left in memory. Each goes on where the last sweep ended, as far as there is room.
type sweep struct {
	// mu is the dispatcher's lock, which guards band.
	mu   *sync.Mutex
	band *band
	rows Rows
	// resets is the band's count of resets at the start: after one more, what was read is of no use.
	resets int
	nowMS  int64
	// walk is that over tenants, and found what it found.
	walk  walk
	found []visit
	// known are tenants with streams to find, lacking streams to read on in.
	known   []visit
	lacking []run
	// room is how much each of the three may bring; left and reads are of the one under way.
	room, left, reads int
	// streamRoom is for streams of a tenant that is found, keyRoom for keys of a stream.
	streamRoom, keyRoom int
	err                 error
}

// visit is a walk over the streams of one tenant.
type visit struct {
	walk
	// tenant is nil if it was not known.
	tenant *tenantStreams
	name   string
	prefix []byte
	runs   []run
}

// run is what a sweep found of one stream.
type run struct {
	prefix []byte
	// Keys at or behind from are to be taken, at most room; items is how many there are before it.
	items int
	from  []byte
	room  int
	keys  []item
	// cut: there may be more behind the keys.
	cut bool
	// heads are those of the keys that came into memory.
	heads fsm.KeyRun
}

// loadBand sweeps a band once.
func (ld *loader) loadBand(b *band) error {
	s, ok := ld.beginSweep(b)
	if !ok {
		return nil
	}
	s.rows = ld.host.Rows(b.sq.shard.id)
	s.rows.Together(s.read)
	if s.err == nil {
		s.err = s.rows.Err()
	}
	if s.err != nil {
		return fmt.Errorf("load ready executions of shard %d: %w", b.sq.shard.id, s.err)
	}
	if heads := ld.endSweep(s); len(heads) > 0 {
		ld.cfg.NewHeads(b.sq.shard.id, heads)
	}
	return nil
}

func (ld *loader) beginSweep(b *band) (*sweep, bool) {
	ld.mu.Lock()
	defer ld.mu.Unlock()
	b.queued = false
	if ld.budget.crowded() {
		ld.ready.makeRoom()
	}
	if !ld.budget.lacks(b) {
		ld.ready.wantLoad(b)
		ld.ready.settleBand(b)
		return nil, false
	}
	b.loading, b.gone = true, map[string]bool{}
	s := &sweep{
		mu: ld.mu, band: b, resets: b.resets, room: max(newcomer, min(loadChunk, ld.cfg.MaxReady/8, ld.cfg.MaxReady-ld.budget.used)),
		streamRoom: ld.budget.streamPool().room(0, 0), keyRoom: ld.budget.streamLimit(), nowMS: ld.host.Now(),
	}
	if w, room := b.unseen.begin(s.nowMS), ld.budget.tenantRoom(b); room > 0 {
		w.room = room
		s.walk = w
	}
	// Limits may have fallen since they were found low: one more it is then.
	for _, t := range b.tenants {
		if w := t.unseen.begin(s.nowMS); t.low {
			w.room = max(1, ld.budget.streamRoom(b, t))
			s.known = append(s.known, visit{walk: w, tenant: t, name: t.name, prefix: b.tenantPrefix(t.name)})
		}
	}
	slices.SortFunc(s.known, func(x, y visit) int {
		return cmp.Or(cmp.Compare(x.tenant.streams, y.tenant.streams), cmp.Compare(x.name, y.name))
	})
	for _, one := range b.streams {
		one.changed = false
		if one.low {
			s.lacking = append(s.lacking, run{prefix: []byte(one.prefix), from: one.from, items: len(one.items), room: max(1, s.keyRoom-len(one.items))})
		}
	}
	return s, true
}

// read does the three parts; of known tenants and streams those come first that have least.
func (s *sweep) read() {
	s.left, s.reads = s.room, 0
	s.findTenants()

	s.left, s.reads = s.room, 0
	n := 0
	for ; n < len(s.known) && s.hasRoom(newcomer-1); n++ {
		s.findStreams(&s.known[n])
	}
	s.known = s.known[:n]

	s.left, s.reads = s.room, 0
	slices.SortFunc(s.lacking, func(a, b run) int { return cmp.Or(cmp.Compare(a.items, b.items), bytes.Compare(a.prefix, b.prefix)) })
	for n = 0; n < len(s.lacking) && s.hasRoom(1); n++ {
		s.readOn(&s.lacking[n])
	}
	s.lacking = s.lacking[:n]
}

func (s *sweep) hasRoom(n int) bool { return s.left >= n && s.reads < sweepReads && s.err == nil }

// findTenants jumps from tenant to tenant and visits those that are unseen.
func (s *sweep) findTenants() {
	end := fsm.PrefixEnd(s.band.prefix)
	for at := s.walk.start; at != nil; {
		first, ok := s.firstRow(at, end)
		if !ok {
			return
		}
		name, prefix := first.Tenant, s.band.tenantPrefix(first.Tenant)
		if len(s.found) == s.walk.room || !s.hasRoom(newcomer) {
			s.walk.resume = prefix
			return
		}
		if s.tenantIsUnseen(name, prefix) && !s.walk.defers(prefix, first.NominalMS) {
			v := visit{walk: walk{start: prefix, room: s.streamRoom, roundMS: s.nowMS}, name: name, prefix: prefix}
			s.left--
			s.findStreams(&v)
			s.found = append(s.found, v)
		}
		s.reads += sweepSkips
		at = fsm.PrefixEnd(prefix)
	}
}

// firstRow is that of [start, end).
func (s *sweep) firstRow(start, end []byte) (ref fsm.ReadyRef, ok bool) {
	s.rows.Scan(start, end, func(key, _ []byte) bool {
		ref, ok = s.decode(key)
		return false
	})
	return ref, ok
}

func (s *sweep) decode(key []byte) (fsm.ReadyRef, bool) {
	ref, err := fsm.DecodeReady(key)
	s.err = cmp.Or(s.err, err)
	return ref, s.err == nil
}

func (s *sweep) tenantIsUnseen(name string, prefix []byte) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.band.tenants[name] == nil && !s.band.pauses(name) && s.band.unseen.hides(prefix)
}

// findStreams reads the heads of a tenant's streams that are not known. It passes over the rest of a stream if that is short, and jumps otherwise.
func (s *sweep) findStreams(v *visit) {
	var stream []byte
	var r *run
	skips, end := 0, fsm.PrefixEnd(v.prefix)
	for at := v.start; at != nil; {
		start := at
		at = nil
		s.rows.Scan(start, end, func(key, value []byte) bool {
			if stream == nil || !bytes.HasPrefix(key, stream) {
				ref, ok := s.decode(key)
				if !ok {
					return false
				}
				stream, skips = bytes.Clone(key[:streamLen(&ref)]), 0
				if len(v.runs) == v.room || !s.hasRoom(newcomer-1) {
					v.resume = stream
					return false
				}
				r = s.beginRun(v, stream, ref.NominalMS)
			}
			s.reads++
			if r != nil && s.take(r, key, value) {
				return true
			}
			if skips++; skips == sweepSkips {
				at = fsm.PrefixEnd(stream)
			}
			return at == nil
		})
	}
}

// beginRun adds the run of a stream to a visit, nil if the stream is known or left to the next round.
func (s *sweep) beginRun(v *visit, prefix []byte, nominalMS int64) *run {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.band.streams[string(prefix)] != nil || v.defers(prefix, nominalMS) {
		return nil
	}
	s.left--
	v.runs = append(v.runs, run{prefix: prefix, from: prefix, room: s.keyRoom})
	return &v.runs[len(v.runs)-1]
}

// readOn reads a known stream from where memory ends. What was taken from its head is gone, but costs as much as if it were there until the
// engine has merged it away: it must not be gone through.
func (s *sweep) readOn(r *run) {
	s.rows.Scan(r.from, fsm.PrefixEnd(r.prefix), func(key, value []byte) bool { return s.take(r, key, value) })
}

// take adds a key to a run if there is room, and says so.
func (s *sweep) take(r *run, key, value []byte) bool {
	if r.cut = len(r.keys) == r.room || s.left == 0; r.cut {
		return false
	}
	s.left--
	r.keys = append(r.keys, item{bytes.Clone(key), nominalOf(key, len(r.prefix)), fsm.RowLeaseBytes(key, value)})
	return true
}

func nominalOf(key []byte, prefix int) int64 {
	return int64(binary.BigEndian.Uint64(key[prefix:]) ^ 1<<63)
}

// endSweep takes over what was read, and returns the keys that came into memory.
func (ld *loader) endSweep(s *sweep) (heads []fsm.KeyRun) {
	ld.mu.Lock()
	defer ld.mu.Unlock()
	b := s.band
	missed := b.missed
	b.sq.shard.round.each(b, func(t *taken) { b.gone[string(t.key)] = true })
	if !b.sq.shard.dropped && !b.sq.paused && b.resets == s.resets {
		ld.takeTenants(s, missed.over)
		for i := range s.known {
			if v := &s.known[i]; b.tenants[v.name] == v.tenant {
				ld.takeStreams(b, v, missed.over)
			}
		}
		for i := range s.lacking {
			if r := &s.lacking[i]; b.streams[string(r.prefix)] != nil {
				ld.takeRun(b, b.streams[string(r.prefix)], r, missed.over)
			}
		}
	}
	b.loading, b.gone, b.missed = false, nil, missedEntries{}
	if b.sq.shard.dropped {
		return nil
	}
	heads = s.newHeads()
	for _, e := range missed.list {
		if ld.ready.insert(b, e) {
			heads = append(heads, fsm.KeyRun{e.key})
		}
	}
	b.recount()
	ld.ready.wantLoad(b)
	ld.ready.settleBand(b)
	signal(ld.wakePlanner)
	return heads
}

// newHeads are the keys that were taken over, run by run.
func (s *sweep) newHeads() (heads []fsm.KeyRun) {
	runs := s.lacking
	for _, v := range slices.Concat(s.found, s.known) {
		runs = append(runs, v.runs...)
	}
	for _, r := range runs {
		if len(r.heads) > 0 {
			heads = append(heads, r.heads)
		}
	}
	return heads
}

// takeTenants takes over the tenants that were found, as far as there still is room. Locked.
func (ld *loader) takeTenants(s *sweep, incomplete bool) {
	b := s.band
	if s.walk.start == nil {
		return
	}
	for i := range s.found {
		v := &s.found[i]
		if ld.budget.full() {
			s.walk.resume = v.prefix
			break
		}
		v.tenant = ld.ready.newTenant(b, v.name)
		v.tenant.unseen.add(v.prefix, false)
		ld.takeStreams(b, v, incomplete)
	}
	b.unseen.conclude(s.walk, incomplete)
}

// takeStreams takes over the streams that were found of a tenant, as far as there still is room. Locked.
func (ld *loader) takeStreams(b *band, v *visit, incomplete bool) {
	t := v.tenant
	t.streams++ // it is not forgotten meanwhile, with a stream whose keys have all gone
	for i := range v.runs {
		r := &v.runs[i]
		if ld.cfg.MaxReady-ld.budget.used < newcomer-1 {
			v.resume = r.prefix
			break
		}
		s := ld.ready.newStream(b, v.name, string(r.prefix))
		s.more, s.from = true, r.prefix
		ld.takeRun(b, s, r, incomplete)
	}
	t.streams--
	t.unseen.conclude(v.walk, incomplete)
	ld.ready.settleTenant(b, t)
}

// takeRun takes over the keys of one stream, unless it changed since, as far as there still is room. If what became ready meanwhile is not known
// completely, something may belong before or between them: they are read again. Locked.
func (ld *loader) takeRun(b *band, s *stream, r *run, incomplete bool) {
	defer ld.ready.settleStream(b, s)
	if incomplete || !s.more || s.changed || !bytes.Equal(s.from, r.from) {
		return
	}
	if room := max(0, ld.cfg.MaxReady-ld.budget.used); len(r.keys) > room {
		r.keys, r.cut = r.keys[:room], true
	}
	for _, it := range r.keys {
		if !b.gone[string(it.key)] {
			s.items, r.heads = append(s.items, it), append(r.heads, it.key)
			b.sq.largest = max(b.sq.largest, it.leaseBytes)
		}
	}
	ld.ready.account(b, len(r.heads))
	if !r.cut {
		s.more, s.from = false, nil
	} else if n := len(r.keys); n > 0 {
		s.from = append(bytes.Clone(r.keys[n-1].key), 0)
	}
}

// recount makes the depth exact if all of the band is in memory. Locked.
func (b *band) recount() {
	if b.unseen.some || len(b.sq.shard.settings.pausedTenants) > 0 {
		return
	}
	for _, t := range b.tenants {
		if t.unseen.some {
			return
		}
	}
	for _, s := range b.streams {
		if s.more {
			return
		}
	}
	b.depth = int64(b.items + b.inflight)
}

// lacks says whether a band's rows hold what memory should. Locked.
func (mb *memoryBudget) lacks(b *band) bool {
	return !b.sq.shard.dropped && !b.sq.paused && !b.sq.queue.dormant && (b.low > 0 || b.unseen.some && mb.tenantRoom(b) > 0)
}

// wantLoad queues the band for a load if it lacks something. Locked.
func (ix *readyIndex) wantLoad(b *band) {
	if b.unseen.some && len(b.tenants) > len(b.offers) && ix.budget.tenantRoom(b) == 0 {
		ix.stall()
	}
	if b.queued || b.loading || !b.sq.shard.discovered || !ix.budget.lacks(b) {
		return
	}
	b.queued = true
	ix.toLoad = append(ix.toLoad, b)
	if !ix.budget.full() {
		signal(ix.wakeLoader)
	}
}

// setSettings puts a shard's settings into force: what is paused leaves memory, what is no longer is loaded. Of shares, which
// are the node's, the last shard's that was read count: all get the same. Locked.
func (ix *readyIndex) setSettings(sh *shard, said settings) {
	before := sh.settings
	sh.settings = said
	ix.fair.shareTurns(ix.queues.byName, said.shares, said.weights)
	tenants := !maps.Equal(before.pausedTenants, said.pausedTenants)
	for _, sq := range sh.inOrder() {
		name := sq.queue.name
		queue := said.pausedQueues[name] != sq.paused
		sq.paused = said.pausedQueues[name]
		if !tenants && !queue {
			continue
		}
		for _, b := range sq.bands {
			if b != nil {
				ix.resetBand(b)
			}
		}
	}
}

// resetBand leaves all of a band to the rows, to be read again. Locked.
func (ix *readyIndex) resetBand(b *band) {
	ix.clearBand(b)
	if !ix.cfg.Faults.ReadyKeysLost {
		b.unseen.add(b.prefix, b.loading)
	}
	b.resets++
	ix.setMask(b.sq, b.sq.has&^(1<<b.rank))
	ix.wantLoad(b)
}

// forgetQueue drops a shard's queue. Locked.
func (ix *readyIndex) forgetQueue(sq *shardQueue) {
	for _, b := range sq.bands {
		if b != nil {
			ix.clearBand(b)
			ix.budget.bands--
		}
	}
	ix.setMask(sq, 0)
	delete(sq.shard.limits.queues, sq)
	ix.queues.unrefer(sq.queue, 1)
}
