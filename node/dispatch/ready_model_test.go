package dispatch

import (
	"bytes"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/internal/testtier"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// TestEveryReadyRowIsAccountedFor changes ready rows at random, also while they are being read, and checks after each
// change that every row is a key in memory, in a claim under way, or where a load will find it.
func TestEveryReadyRowIsAccountedFor(t *testing.T) {
	defer func(limit int) { missedLimit = limit }(missedLimit)
	for seed := uint64(0); seed < 300; seed += testtier.Size[uint64](7, 1) {
		if missedLimit = 8192; seed%3 == 0 {
			missedLimit = int(seed % 5)
		}
		m := newModel(t, seed)
		for range 150 + 10*(seed%50) {
			m.change()
			m.loadSome()
			if m.random.IntN(4) == 0 {
				m.rest()
			}
		}
		m.drain()
	}
}

// model holds the rows of one shard; it is the dispatcher's host.
type model struct {
	t        testing.TB
	seed     uint64
	d        *Dispatcher
	sh       *shard
	random   *rand.Rand
	rows     map[string]bool
	flying   [][]taken
	next     int64
	scanning bool
	// quiet: rows do not change while they are read.
	quiet bool
	// frozen are the rows that scans within Together show.
	frozen []string
}

func newModel(t testing.TB, seed uint64) *model {
	m := &model{t: t, seed: seed, random: rand.New(rand.NewPCG(seed, 3)), rows: map[string]bool{}}
	d, err := New(Config{MaxReady: 64 + int(seed%4)*16}, m)
	if err != nil {
		t.Fatal(err)
	}
	m.d = d
	d.Takeover(0, 1)
	m.sh = d.shards.byID[0]
	d.loader.pending.takeovers = nil
	m.sh.discovered, m.sh.ready = true, true
	return m
}

func (m *model) ProposeAll([]Proposal)         {}
func (m *model) ShardOf(string, string) uint32 { return 0 }
func (m *model) Now() int64                    { return 0 }
func (m *model) MayFire() bool                 { return true }
func (m *model) Rows(uint32) Rows              { return m }
func (m *model) Err() error                    { return nil }
func (m *model) Get([]byte) ([]byte, bool)     { return nil, false }

// Together has all scans show the rows as they stand now, or not: both are allowed.
func (m *model) Together(fn func()) {
	if m.random.IntN(2) == 0 {
		m.frozen = slices.Sorted(maps.Keys(m.rows))
	}
	fn()
	m.frozen = nil
}

// Scan shows the rows as they stand when it begins, and changes them while it shows them.
func (m *model) Scan(start, end []byte, fn func(key, value []byte) bool) {
	m.scanning = true
	defer func() { m.scanning = false }()
	keys := m.frozen
	if keys == nil {
		keys = slices.Sorted(maps.Keys(m.rows))
	}
	for _, key := range keys {
		if key < string(start) || end != nil && key >= string(end) {
			continue
		}
		if !m.quiet && m.random.IntN(4) == 0 {
			m.change()
		}
		if !fn([]byte(key), nil) {
			return
		}
		if !m.quiet && m.random.IntN(4) == 0 {
			m.change()
		}
	}
}

// loadSome lets the loader work.
func (m *model) loadSome() {
	for range m.random.IntN(4) {
		job := m.d.loader.nextLoad()
		if job == nil {
			return
		}
		if err := job(m.t.Context()); err != nil {
			m.t.Fatal(err)
		}
		m.check("a load")
	}
}

// rest lets the loader work until it has nothing to do, which comes soon while nothing changes, whatever is in claims under way.
func (m *model) rest() {
	m.quiet = true
	defer func() { m.quiet = false }()
	for n := 0; ; n++ {
		job := m.d.loader.nextLoad()
		if job == nil {
			return
		}
		if n == 200 {
			m.t.Fatalf("seed %d: the loader works on and on: %d in memory, %d rows, %d claims under way", m.seed, m.d.budget.used, len(m.rows), len(m.flying))
		}
		if err := job(m.t.Context()); err != nil {
			m.t.Fatal(err)
		}
	}
}

// drain leases everything: nothing may stay behind, in the rows or in memory.
func (m *model) drain() {
	m.d.ready.setSettings(m.sh, settings{})
	m.quiet = true
	for round := 0; len(m.rows) > 0 || len(m.sh.queues) > 0 || len(m.flying) > 0; round++ {
		if round == 2000 {
			m.t.Fatalf("seed %d: %d rows are left, %d in memory, %v", m.seed, len(m.rows), m.d.budget.used, m.sh.queues)
		}
		m.loadSome()
		m.d.mu.Lock()
		for _, sq := range m.sh.queues {
			m.d.ready.reactivate(sq.queue)
			if sq.mask != 0 {
				m.flying = append(m.flying, m.take(sq, 20))
			}
		}
		for len(m.flying) > 0 {
			m.land()
		}
		m.d.mu.Unlock()
		m.check("draining")
	}
	if m.d.budget.used != 0 || m.d.budget.levels != 0 || m.d.budget.tenants != 0 || m.d.budget.flows != 0 || len(m.d.queues.byName) != 0 {
		m.t.Fatalf("seed %d: drained, and yet %d in memory, queues %v", m.seed, m.d.budget.used, m.d.queues.byName)
	}
}

// take takes up to n turns of a shard's queue. The caller must hold the lock.
func (m *model) take(sq *shardQueue, n int) (list []taken) {
	for ; n > 0 && sq.mask != 0; n-- {
		list = append(list, m.d.ready.takeFirst(sq.levels[sq.queue.next(sq.mask)]))
	}
	return list
}

// change does one thing that an entry, a claim or an operator may do.
func (m *model) change() {
	d := m.d
	d.mu.Lock()
	what := ""
	switch n := m.random.IntN(20); {
	case n < 9:
		what = "an addition"
		ref := m.newRef()
		m.rows[string(ref.Key)] = true
		d.ready.readyAdded(m.sh, ref)
	case n < 13:
		what = "a claim"
		for _, sq := range m.sh.queues {
			d.ready.reactivate(sq.queue)
			if sq.mask != 0 {
				m.flying = append(m.flying, m.take(sq, 1+m.random.IntN(12)))
			}
		}
	case n < 17 && len(m.flying) > 0:
		what = "a claim's result"
		m.land()
	case n < 19 && len(m.rows) > 0:
		what = "a removal"
		keys := slices.Sorted(maps.Keys(m.rows))
		key := keys[m.random.IntN(len(keys))]
		delete(m.rows, key)
		d.ready.readyRemoved(m.sh, []byte(key))
	case n == 19 && (m.scanning || m.random.IntN(4) == 0):
		what = "a pause or its end"
		p := settings{pausedQueues: map[string]bool{"q": m.random.IntN(3) == 0}, pausedTenants: map[string]bool{}}
		if m.random.IntN(2) == 0 {
			p.pausedTenants["t1"] = true
		}
		d.ready.setSettings(m.sh, p)
	}
	d.mu.Unlock()
	m.check(what)
}

func (m *model) newRef() fsm.ReadyRef {
	m.next++
	nominal := m.next
	if m.random.IntN(4) == 0 {
		nominal = m.random.Int64N(m.next)
	}
	fairness := m.random.IntN(6)
	if m.random.IntN(3) == 0 {
		fairness = m.random.IntN(100)
	}
	ref, err := fsm.DecodeReady(fsm.ReadyKey(&storagev1.Execution{
		Tenant: fmt.Sprint("t", m.random.IntN([]int{2, 2, 2, 5, 12, 30, 100}[m.seed%7])), JobId: fmt.Sprint(m.next), Incarnation: 1, NominalMs: nominal,
		Kind: storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE,
		Template: &storagev1.Template{
			Queue: "q", Priority: uint32(m.random.IntN(2)), FairnessKey: fmt.Sprint(fairness),
		},
	}))
	if err != nil {
		m.t.Fatal(err)
	}
	return ref
}

// land gives a claim a result: all leased, refused, or some passed over, whose rows may be gone or not. The caller must hold the lock.
func (m *model) land() {
	c := &claim{taken: m.flying[0]}
	m.flying = m.flying[1:]
	if m.random.IntN(4) == 0 {
		m.d.ready.putBack(c)
		return
	}
	var leased []*storagev1.Execution
	for i := range c.taken {
		key := c.taken[i].key
		switch m.random.IntN(12) {
		case 0: // passed over, the row stays
		case 1: // passed over, gone
			delete(m.rows, string(key))
		default:
			if m.rows[string(key)] {
				leased = append(leased, executionAt(m.t, key))
			}
			delete(m.rows, string(key))
		}
	}
	m.d.ready.claimed(c, leased)
}

// executionAt is an execution whose ready key is key.
func executionAt(t testing.TB, key []byte) *storagev1.Execution {
	ref, err := fsm.DecodeReady(key)
	if err != nil {
		t.Fatal(err)
	}
	rest := key[flowLen(&ref)+8:]
	return &storagev1.Execution{
		Tenant: ref.Tenant, JobId: string(rest[:bytes.IndexByte(rest, 0)]), Incarnation: 1, NominalMs: ref.NominalMS,
		Kind:     storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE,
		Template: &storagev1.Template{Queue: ref.Queue, Priority: ref.Priority, FairnessKey: ref.FairnessKey},
	}
}

func (m *model) check(after string) {
	m.d.mu.Lock()
	defer m.d.mu.Unlock()
	flying := map[string]bool{}
	for _, list := range m.flying {
		for i := range list {
			flying[string(list[i].key)] = true
		}
	}
	for key := range m.rows {
		if where := m.d.whereIs(m.sh, []byte(key)); where == "" && !flying[key] {
			m.t.Fatalf("seed %d, after %s: %q is nowhere", m.seed, after, key)
		}
	}
	memory := 0
	for name, sq := range m.sh.queues {
		heads := 0
		for _, b := range sq.levels {
			if b != nil {
				memory += len(b.tenants) + len(b.flows) + b.items
				heads += b.items
				m.checkLevel(after, b)
			}
		}
		if q := sq.queue; q.name != name || q.heads != heads || (sq.mask != 0) != slices.Contains(q.offers, sq) {
			m.t.Fatalf("seed %d, after %s: queue %s counts %d keys, holds %d; offers %b", m.seed, after, name, q.heads, heads, sq.mask)
		}
	}
	if memory != m.d.budget.used || memory > m.d.cfg.MaxReady+8 {
		m.t.Fatalf("seed %d, after %s: %d in memory, counted %d, bound %d", m.seed, after, memory, m.d.budget.used, m.d.cfg.MaxReady)
	}
}

func (m *model) checkLevel(after string, b *priorityLevel) {
	flows, offering, low := 0, 0, 0
	for name, t := range b.tenants {
		flows += t.flows
		if (t.at >= 0) != (len(t.offers) > 0) || t.at >= 0 && b.offers[t.at] != t || t.acct.name != name ||
			t.flows == 0 && !t.low {
			m.t.Fatalf("seed %d, after %s: tenant %s is out of order", m.seed, after, name)
		}
		if t.at >= 0 {
			offering++
		}
		if t.low {
			low++
		}
	}
	if class := &b.sq.queue.accounts[b.rank]; flows != len(b.flows) || class.active != min(1, offering) || class.refs != 0 {
		m.t.Fatalf("seed %d, after %s: %d streams of tenants, %d of the band; class active %d", m.seed, after, flows, len(b.flows), class.active)
	}
	items := 0
	for prefix, s := range b.flows {
		items += len(s.items)
		if s.low {
			low++
		}
		sorted := slices.IsSortedFunc(s.items, func(x, y item) int { return bytes.Compare(x.key, y.key) })
		if prefix != s.prefix || !sorted || (s.at >= 0) != (len(s.items) > 0) || s.at >= 0 && s.tenant.offers[s.at] != s {
			m.t.Fatalf("seed %d, after %s: stream %q is out of order", m.seed, after, prefix)
		}
		if n := len(s.items); s.more && n > 0 && bytes.Compare(s.items[n-1].key, s.from) >= 0 {
			m.t.Fatalf("seed %d, after %s: stream %q holds keys behind %q", m.seed, after, prefix, s.from)
		}
	}
	waits := b.queued || b.loading || b.sq.paused || b.sq.queue.dormant
	if items != b.items || low != b.low || (b.unloaded.some && len(b.tenants) == 0 || b.low > 0) && !waits {
		m.t.Fatalf("seed %d, after %s: band of %d items counts %d, %d low counts %d, unseen %v, waits %v",
			m.seed, after, items, b.items, low, b.low, b.unloaded.some, waits)
	}
}

// whereIs says how a row would be found, "" if it would not. The caller must hold the lock.
func (d *Dispatcher) whereIs(sh *shard, key []byte) string {
	ref, err := fsm.DecodeReady(key)
	if err != nil {
		return ""
	}
	sq := sh.queues[ref.Queue]
	if sq == nil || sq.levels[rankOf(ref.Priority)] == nil {
		return ""
	}
	b := sq.levels[rankOf(ref.Priority)]
	e := entryOf(&ref)
	s := b.flows[string(e.flow())]
	switch {
	case b.tenantPaused(ref.Tenant):
		return "paused"
	case s == nil && b.mayContain(ref.Tenant, e.flow()):
		return "unseen"
	case s == nil:
		return ""
	case s.more && bytes.Compare(key, s.from) >= 0:
		return "more"
	}
	if _, ok := s.find(key); ok {
		return "memory"
	}
	return ""
}
