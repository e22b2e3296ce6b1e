package ready

import (
	"bytes"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/timers"
	"github.com/carillon-scheduler/carillon/node/dispatch/shares"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// TestEveryReadyRowIsAccountedFor changes ready rows and due timers at random, also while rows are being read. It checks after each
// change that each of them is in memory, in a claim under way, or where a load will find it, and that each pick is the first of its flow.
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

// model holds the rows of one shard, and is the index's loader.
type model struct {
	t           testing.TB
	seed        uint64
	ix          *Index
	loaderWoken bool
	sh          *Shard
	random      *rand.Rand
	rows        map[string]bool
	// due has the ready key that each due timer would get.
	due      map[timers.Ref]string
	flying   []*Claim
	next     int64
	scanning bool
	// quiet: rows do not change while they are read.
	quiet bool
	// frozen are the rows that scans within Together show.
	frozen []string
}

func newModel(t testing.TB, seed uint64) *model {
	m := &model{t: t, seed: seed, random: rand.New(rand.NewPCG(seed, 3)), rows: map[string]bool{}, due: map[timers.Ref]string{}}
	m.ix = New(Config{
		MaxReady: 64 + int(seed%4)*16, NowMS: func() int64 { return 0 }, Clock: func() time.Time { return start },
		WakePlanner: func() {}, WakeLoader: func() { m.loaderWoken = true },
	})
	m.sh = m.addShard(0)
	return m
}

var start = time.Unix(1000, 0)

func (m *model) addShard(id uint32) *Shard {
	sh := m.ix.AddShard(id, timers.NewIndex(0, start), shares.NewShard())
	sh.timers.Limits = timers.Limits{Waiting: math.MaxInt32 / 1000, Urgent: math.MaxInt32}
	sh.AddDiscovered(nil)
	sh.Serve()
	sh.Access.IsOpen = true
	return sh
}

func (m *model) loadLevel(lvl *Level) (err error) {
	if load := m.ix.Loader.Begin(lvl); load != nil {
		m.Together(func() { err = load.Scan.Read(m) })
		m.ix.Loader.End(load)
	}
	return err
}

func (m *model) Get([]byte) ([]byte, bool) { return nil, false }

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
		lvl := m.ix.Loader.Next()
		if lvl == nil {
			return
		}
		if err := m.loadLevel(lvl); err != nil {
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
		lvl := m.ix.Loader.Next()
		if lvl == nil {
			return
		}
		if n == 200 {
			m.t.Fatalf("seed %d: the loader works on and on: %d in memory, %d rows, %d claims under way", m.seed, m.ix.budget.used, len(m.rows), len(m.flying))
		}
		if err := m.loadLevel(lvl); err != nil {
			m.t.Fatal(err)
		}
	}
}

// drain leases everything: nothing may stay behind, in the rows or in memory.
func (m *model) drain() {
	m.ix.SetSettings(m.sh, Settings{})
	m.quiet = true
	for round := 0; len(m.rows)+len(m.due) > 0 || len(m.sh.queues) > 0 || len(m.flying) > 0; round++ {
		if round == 2000 {
			m.t.Fatalf("seed %d: %d rows are left, %d in memory, %v", m.seed, len(m.rows), m.ix.budget.used, m.sh.queues)
		}
		m.loadSome()
		for _, sq := range m.sh.queues {
			m.ix.Attend(sq.queue, noWorkers{}, time.Time{})
			if sq.mask != 0 {
				m.flying = append(m.flying, m.take(sq, 20))
			}
		}
		for len(m.flying) > 0 {
			m.land()
		}
		m.check("draining")
	}
	if m.ix.budget.used != 0 || m.ix.budget.levels != 0 || m.ix.budget.tenants != 0 || m.ix.budget.flows != 0 || len(m.ix.queues) != 0 {
		m.t.Fatalf("seed %d: drained, and yet %d in memory, queues %v", m.seed, m.ix.budget.used, m.ix.queues)
	}
}

// take takes up to n picks of a shard's queue.
func (m *model) take(sq *shardQueue, n int) *Claim {
	c := new(Claim)
	m.sh.claims = append(m.sh.claims, c)
	for ; n > 0 && sq.mask != 0; n-- {
		m.ix.Picker.takeFirst(c, sq.levels[sq.queue.order.Next(sq.mask)], n)
		m.checkOrder(&c.picks[len(c.picks)-1])
	}
	return c
}

// readyKeyOf returns the key of a pick's row, or the one that its timer would get.
func (m *model) readyKeyOf(p *pick) string {
	if p.isTimer() {
		return m.due[p.timer]
	}
	return string(p.Key)
}

// picked returns the ready keys of the picks in flight.
func (m *model) picked() map[string]bool {
	keys := map[string]bool{}
	for _, c := range m.sh.claims {
		for i := range c.picks {
			keys[m.readyKeyOf(&c.picks[i])] = true
		}
	}
	return keys
}

// checkOrder fails if a row or timer that goes before a pick in its flow has not been picked.
func (m *model) checkOrder(p *pick) {
	key, picked := m.readyKeyOf(p), m.picked()
	flow := p.level.prefix + p.tenant + "\x00" + p.fairnessKey + "\x00"
	for _, other := range slices.AppendSeq(slices.Collect(maps.Keys(m.rows)), maps.Values(m.due)) {
		if other >= flow && other < key && !picked[other] {
			m.t.Fatalf("seed %d: %q was picked before %q", m.seed, key, other)
		}
	}
}

// addTimer makes a job due that would get the given ready key.
func (m *model) addTimer(readyKey []byte) timers.Ref {
	e := executionAt(m.t, readyKey)
	timer, _ := m.sh.timers.Expect(keys.Job(e.Tenant, e.JobId), e.NominalMs, rows.TimerWork{ReadyKey: readyKey, CanWait: true}, start)
	m.due[timer] = string(readyKey)
	m.sh.Admit()
	return timer
}

// removeTimer removes a timer, as an entry that also writes the given rows does.
func (m *model) removeTimer(timer timers.Ref, rows ...result.ReadyRef) {
	delete(m.due, timer)
	m.sh.timers.Remove(timer)
	for _, ref := range rows {
		m.rows[string(ref.Key)] = true
	}
	m.sh.Apply(&result.Effects{Ready: rows})
}

// fireSomeTimer turns a timer into a ready row, or deletes it.
func (m *model) fireSomeTimer() {
	all := slices.SortedFunc(maps.Keys(m.due), func(a, b timers.Ref) int { return strings.Compare(m.due[a], m.due[b]) })
	timer := all[m.random.IntN(len(all))]
	ref, err := query.DecodeReady([]byte(m.due[timer]))
	switch {
	case err != nil:
		m.t.Fatal(err)
	case m.random.IntN(4) == 0:
		m.removeTimer(timer)
	default:
		m.removeTimer(timer, ref)
	}
}

// change does one thing that an entry, a claim or an operator may do.
func (m *model) change() {
	what := ""
	switch n := m.random.IntN(20); {
	case n < 3*int(m.seed%3):
		what = "a due timer"
		m.addTimer(m.newRef().Key)
	case n == 8 && len(m.due) > 0:
		what = "a timer that fired unpicked"
		m.fireSomeTimer()
	case n < 9:
		what = "an addition"
		ref := m.newRef()
		m.rows[string(ref.Key)] = true
		m.sh.Add(&ref)
	case n < 13:
		what = "a claim"
		for _, sq := range m.sh.queues {
			m.ix.Attend(sq.queue, noWorkers{}, time.Time{})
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
		m.sh.remove([]byte(key))
	case n == 19 && (m.scanning || m.random.IntN(4) == 0):
		what = "a pause or its end"
		p := Settings{pausedQueues: map[string]bool{"q": m.random.IntN(3) == 0}, pausedTenants: map[string]bool{}}
		if m.random.IntN(2) == 0 {
			p.pausedTenants["t1"] = true
		}
		m.ix.SetSettings(m.sh, p)
	}
	m.check(what)
}

func (m *model) newRef() result.ReadyRef {
	m.next++
	nominal := m.next
	if m.random.IntN(4) == 0 {
		nominal = m.random.Int64N(m.next)
	}
	fairness := m.random.IntN(6)
	if m.random.IntN(3) == 0 {
		fairness = m.random.IntN(100)
	}
	ref, err := query.DecodeReady(keys.Ready(&storagev1.Execution{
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

// land gives a claim a result: all leased, refused, or some passed over, whose rows may be gone or not.
func (m *model) land() {
	c := m.flying[0]
	m.flying = m.flying[1:]
	if m.random.IntN(4) == 0 {
		m.ix.Picker.PutBack(c)
		return
	}
	var leased []*storagev1.Execution
	for i := range c.picks {
		key := c.picks[i].Key
		if p := &c.picks[i]; p.isTimer() {
			if m.due[p.timer] != "" && m.random.IntN(12) > 0 {
				leased = append(leased, executionAt(m.t, []byte(m.due[p.timer])))
				m.removeTimer(p.timer)
			}
			continue
		}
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
	m.ix.Picker.Claimed(c, leased)
}

// executionAt is an execution whose ready key is key.
func executionAt(t testing.TB, key []byte) *storagev1.Execution {
	ref, err := query.DecodeReady(key)
	if err != nil {
		t.Fatal(err)
	}
	rest := key[prefixLen(&ref)+8:]
	return &storagev1.Execution{
		Tenant: ref.Tenant, JobId: string(rest[:bytes.IndexByte(rest, 0)]), Incarnation: 1, NominalMs: ref.NominalMS,
		Kind:     storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE,
		Template: &storagev1.Template{Queue: ref.Queue, Priority: ref.Priority, FairnessKey: ref.FairnessKey},
	}
}

func (m *model) check(after string) {
	flying := m.picked()
	for key := range m.rows {
		if where := whereIs(m.sh, []byte(key)); where == "" && !flying[key] {
			m.t.Fatalf("seed %d, after %s: %q is nowhere", m.seed, after, key)
		}
	}
	for _, key := range m.due {
		if !flying[key] && !isTimerKnown(m.sh, []byte(key)) {
			m.t.Fatalf("seed %d, after %s: the timer of %q is nowhere", m.seed, after, key)
		}
	}
	memory := 0
	for name, sq := range m.sh.queues {
		heads := 0
		for _, b := range sq.levels {
			if b != nil {
				memory += len(b.tenants) + len(b.flows) + b.rows
				heads += b.executions
				m.checkLevel(after, b)
			}
		}
		if q := sq.queue; q.name != name || q.heads != heads || (sq.mask != 0) != slices.Contains(q.offers, sq) {
			m.t.Fatalf("seed %d, after %s: queue %s counts %d keys, holds %d; offers %b", m.seed, after, name, q.heads, heads, sq.mask)
		}
	}
	if memory != m.ix.budget.used || memory > m.ix.cfg.MaxReady+8 {
		m.t.Fatalf("seed %d, after %s: %d in memory, counted %d, bound %d", m.seed, after, memory, m.ix.budget.used, m.ix.cfg.MaxReady)
	}
}

func (m *model) checkLevel(after string, b *Level) {
	flows, offering, low := 0, 0, 0
	for name, t := range b.tenants {
		flows += t.flows
		if (t.IsOffered()) != (len(t.offers) > 0) || t.IsOffered() && !slices.Contains(b.offers, t) || t.name != name ||
			t.flows == 0 && !t.low {
			m.t.Fatalf("seed %d, after %s: tenant %s is out of order", m.seed, after, name)
		}
		if t.IsOffered() {
			offering++
		}
		if t.low {
			low++
		}
	}
	if class := b.sq.queue.order.Account(b.rank); flows != len(b.flows) || class.Shards() != min(1, offering) {
		m.t.Fatalf("seed %d, after %s: %d flows of tenants, %d of the level; class active %d", m.seed, after, flows, len(b.flows), class.Shards())
	}
	rows, due := 0, 0
	for _, key := range m.due {
		if strings.HasPrefix(key, b.prefix) {
			due++
		}
	}
	picked := 0
	m.sh.eachPick(b, func(p *pick) {
		if p.isTimer() {
			picked++
		}
	})
	for prefix, s := range b.flows {
		jobs := m.sh.timers.Flow(prefix).Len()
		rows += len(s.rows)
		if s.low {
			low++
		}
		sorted := slices.IsSortedFunc(s.rows, func(x, y scannedRow) int { return bytes.Compare(x.Key, y.Key) })
		mustOffer := len(s.rows) > 0 || jobs > 0 && !s.more
		if prefix != s.prefix || !sorted || mustOffer && !s.IsOffered() || s.IsOffered() != slices.Contains(s.tenant.offers, s) {
			m.t.Fatalf("seed %d, after %s: flow %q is out of order", m.seed, after, prefix)
		}
		if n := len(s.rows); s.more && n > 0 && bytes.Compare(s.rows[n-1].Key, s.from) >= 0 {
			m.t.Fatalf("seed %d, after %s: flow %q holds keys behind %q", m.seed, after, prefix, s.from)
		}
	}
	waits, counted := b.queued || b.isLoading() || b.sq.paused || b.sq.queue.dormant, len(b.lowFlows)+len(b.lowTenants)
	if rows != b.rows || due != b.dueJobs || rows+due-picked != b.executions ||
		low != counted || (b.unloaded.some && len(b.tenants) == 0 || low > 0) && !waits {
		m.t.Fatalf("seed %d, after %s: level of %d rows and %d timers counts %d and %d in all, %d low counts %d, unseen %v, waits %v",
			m.seed, after, rows, due, b.rows, b.executions, low, counted, b.unloaded.some, waits)
	}
}

// isTimerKnown reports whether the flow of a due timer is in memory, or would be found.
func isTimerKnown(sh *Shard, readyKey []byte) bool {
	ref, _ := query.DecodeReady(readyKey)
	lvl := sh.levelOf(ref.Queue, rankOf(ref.Priority))
	return lvl != nil && lvl.flows[string(readyKey[:prefixLen(&ref)])] != nil || whereIs(sh, readyKey) != ""
}

// whereIs says how a row would be found, "" if it would not.
func whereIs(sh *Shard, key []byte) string {
	ref, err := query.DecodeReady(key)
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
	case b.hasPausedRows && sh.settings.pausedTenants[ref.Tenant]:
		return "paused"
	case s == nil && b.mayContain(ref.Tenant, string(e.flow())):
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

// readyRef is an execution of priority 0 that is ready.
func readyRef(t *testing.T, queue, tenant, key, id string) result.ReadyRef {
	t.Helper()
	ref, err := query.DecodeReady(keys.Ready(&storagev1.Execution{
		Tenant: tenant, JobId: id, Incarnation: 1, NominalMs: 1, Kind: storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE,
		Template: &storagev1.Template{Queue: queue, FairnessKey: key},
	}))
	if err != nil {
		t.Fatal(err)
	}
	return ref
}

func (m *model) add(ref result.ReadyRef) {
	m.rows[string(ref.Key)] = true
	m.sh.Add(&ref)
}
