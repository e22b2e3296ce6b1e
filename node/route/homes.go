package route

import (
	"iter"
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"
)

// This file decides which leader a worker's claim goes to first: its home. The Poller calls it for every claim while shards have several
// leaders. A homeTable is safe for concurrent use, and takes the time as an argument.
//
// A worker that stays with one leader is cheap to serve, because its completions and its next claim share a call and a commit. But every
// leader with work needs its share of the workers. Each worker therefore goes around all shards, and stays with the leader of each for a
// bounded time. It skips the leaders that have no work for it, so it hardly moves unless there is a backlog.

// A stay ends when it reaches one of these limits, or when the home cannot fill a claim.
const (
	MaxHomeClaims     = 16
	maxHomeExecutions = 256
	MaxHomeStay       = time.Second
)

// maxWorkers bounds one generation of the table, of which there are two. A forgotten worker starts at another shard.
const maxWorkers = 50_000

// homeWorker identifies a worker together with the queues that it claims from.
type homeWorker uint64

// homeWorkerOf returns the homeWorker of a claim.
func homeWorkerOf(name string, queues []string) homeWorker {
	id := xxhash.Sum64String(name)
	for _, queue := range queues {
		id += xxhash.Sum64String(queue)
	}
	return homeWorker(id)
}

// Circuit yields each position in a list of n shards once, starting with from. Workers take steps of different sizes, so that those
// that have gathered at one leader do not move on together.
func (w homeWorker) Circuit(from, n int) iter.Seq[int] {
	return func(yield func(int) bool) {
		step := w.step(max(n, 1))
		for i := range n {
			if !yield((from + i*step) % n) {
				return
			}
		}
	}
}

// step returns a number that is coprime with n, so that n steps reach every position.
func (w homeWorker) step(n int) int {
	for step := int(uint64(w) % uint64(n)); ; step++ {
		a, b := step, n
		for b != 0 {
			a, b = b, a%b
		}
		if a == 1 {
			return step
		}
	}
}

// stay is a worker's time with one leader.
type stay struct {
	// at is a position in the list of the shards' leaders.
	at                 int
	since              time.Time
	claims, executions int
	// isDrained means that the home could not fill a claim.
	isDrained bool
	// store granted the worker's last leases. It is empty if the last claim got none.
	store string
}

func (s *stay) isOver(now time.Time) bool {
	return s.isDrained || s.claims >= MaxHomeClaims || s.executions >= maxHomeExecutions || now.Sub(s.since) >= MaxHomeStay
}

// homeTable holds the stays of the workers that a node serves. The zero value is empty.
type homeTable struct {
	mu         sync.Mutex
	young, old map[homeWorker]*stay
	// arrivals counts the new workers, each of which starts at the next position.
	arrivals int
}

// homeClaim is one claim of a worker.
type homeClaim struct {
	Worker homeWorker
	// Max is the number of executions that it requests for free slots. It may prefetch more.
	Max int
}

// homeStart says where a claim begins.
type homeStart struct {
	// At is the position of the leader to ask first.
	At int
	// Last is the store that granted the worker's previous leases, or empty.
	Last string
}

// homeGrant describes the first leader that has granted leases to a claim. It is zero if none has.
type homeGrant struct {
	Store  string
	At     int
	Leases int
}

// Begin counts a claim, and returns where it starts among n shards.
func (t *homeTable) Begin(c homeClaim, n int, now time.Time) homeStart {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.stayOf(c.Worker, now)
	if s.at %= n; s.isOver(now) {
		*s = stay{at: (s.at + c.Worker.step(n)) % n, since: now, store: s.store}
	}
	s.claims++
	s.executions += c.Max
	return homeStart{At: s.at, Last: s.store}
}

// End records the result of a claim. The leader that has served it becomes the home.
func (t *homeTable) End(c homeClaim, start homeStart, g homeGrant, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch s := t.stayOf(c.Worker, now); {
	case s.at != start.At: // a concurrent claim has moved the worker on
	case g.Store != "" && g.At != s.at:
		*s = newStay(c, g, now)
	default:
		s.store, s.isDrained = g.Store, g.Store == "" || g.Leases < c.Max
		s.executions += max(0, g.Leases-c.Max)
	}
}

// Adopt records that this node has served a claim that another node forwarded. If the worker then connects here, it continues from
// the same position.
func (t *homeTable) Adopt(c homeClaim, g homeGrant, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	*t.stayOf(c.Worker, now) = newStay(c, g, now)
}

func newStay(c homeClaim, g homeGrant, now time.Time) stay {
	return stay{at: g.At, since: now, claims: 1, executions: max(c.Max, g.Leases), isDrained: g.Leases < c.Max, store: g.Store}
}

// stayOf returns a worker's stay, and begins one for an unknown worker. The caller must hold t.mu.
func (t *homeTable) stayOf(w homeWorker, now time.Time) *stay {
	if s := t.young[w]; s != nil {
		return s
	}
	s := t.old[w]
	if s == nil {
		t.arrivals++
		s = &stay{at: t.arrivals, since: now}
	}
	if t.young == nil || len(t.young) >= maxWorkers {
		t.old, t.young = t.young, map[homeWorker]*stay{}
	}
	t.young[w] = s
	return s
}
