package node

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/node/dispatch"
	"github.com/carillon-scheduler/carillon/node/peer"
	"github.com/carillon-scheduler/carillon/rpc"
	"github.com/carillon-scheduler/carillon/store"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

const (
	// pressureEvery is how often a node looks how far its shards are behind, and tells the others.
	pressureEvery = 500 * time.Millisecond
	// pressureFor is for how long what a node has told is taken for true: messages may be lost.
	pressureFor = 3 * time.Second
	// lagPerPriority is how far firing may be behind before new work of priority 0 is refused, and how much further with each step
	// of priority.
	lagPerPriority = 2 * time.Second
	// agedStreams bounds how many streams of a queue are looked at in each shard for the oldest that is ready.
	agedStreams = 100
	// agedRetryAfter is what callers are told whose work was refused for the age of what is ready.
	agedRetryAfter = 5 * time.Second
	// priorities there are.
	priorities = 10
)

// strain says which new work a node's shards cannot take: that of the lowest priorities, so many of them.
type strain struct {
	// lag is of all jobs of the node's shards, queues of the jobs of a queue in all shards.
	lag    int
	queues map[string]int
}

func (s *strain) none() bool { return s.lag == 0 && len(s.queues) == 0 }

// encode lists as many queues as a message holds.
func (s *strain) encode() []byte {
	payload := []byte{byte(s.lag)}
	for name, n := range s.queues {
		if len(payload)+len(name)+2 > peer.MaxMessage {
			break
		}
		payload = append(append(append(payload, byte(n)), name...), 0)
	}
	return payload
}

func decodeStrain(payload []byte) (strain, error) {
	if len(payload) == 0 || payload[0] > priorities {
		return strain{}, errors.New("decode strain: no number of priorities")
	}
	s := strain{lag: int(payload[0]), queues: map[string]int{}}
	for payload = payload[1:]; len(payload) > 0; {
		name, rest, ok := bytes.Cut(payload[1:], []byte{0})
		if !ok || payload[0] > priorities {
			return strain{}, errors.New("decode strain: not a queue")
		}
		s.queues[string(name)], payload = int(payload[0]), rest
	}
	return s, nil
}

// pressure is which new work is to be refused, as the nodes tell each other.
type pressure struct {
	// any is false while nobody is under strain, which is nearly always.
	any atomic.Bool
	// lagMS is how far firing is behind in this node's shards; refused counts by what was in the way.
	lagMS                  atomic.Int64
	refusedLag, refusedAge atomic.Uint64

	mu sync.Mutex
	// at is by store. Guarded by mu.
	at map[string]toldStrain

	// settingsChanged says that bounds has to be read again: when new work of a queue is refused, in ms. Bounds belong to watchPressure.
	settingsChanged atomic.Bool
	bounds          map[string]int64
}

type toldStrain struct {
	strain
	until time.Time
}

func newPressure() *pressure {
	p := &pressure{at: map[string]toldStrain{}}
	p.settingsChanged.Store(true)
	return p
}

// learn takes in what a store has told at an instant.
func (p *pressure) learn(store string, s strain, now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if s.none() {
		delete(p.at, store)
	} else {
		p.at[store] = toldStrain{s, now.Add(pressureFor)}
	}
	p.any.Store(len(p.at) > 0)
}

// admit says whether a queue's new work of a priority may come for a shard that leader leads.
func (p *pressure) admit(leader, queue string, priority int, now time.Time) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	for store, s := range p.at {
		switch {
		case now.After(s.until):
		case store == leader && priority < s.lag:
			p.refusedLag.Add(1)
			return &rpc.Overloaded{
				Reason:     fmt.Sprintf("what is due fires late, and new work of priority %d has to wait", priority),
				RetryAfter: shedRetryAfter,
			}
		case priority < s.queues[queue]:
			p.refusedAge.Add(1)
			return &rpc.Overloaded{
				Reason:     fmt.Sprintf("what is ready in queue %q waits too long for new work of priority %d", queue, priority),
				RetryAfter: agedRetryAfter,
			}
		}
	}
	return nil
}

// refusedByLag is how many of the lowest priorities are refused when firing is behind by lag.
func refusedByLag(lag time.Duration) int {
	return int(min(max(lag, 0)/lagPerPriority, priorities))
}

// refusedByAge is how many of the lowest priorities are refused when something has been ready for ageMS in a queue whose bound is
// boundMS: priority 0 beyond the bound, each higher one a tenth of it later.
func refusedByAge(ageMS, boundMS int64) (n int) {
	for n < priorities && ageMS > boundMS+boundMS*int64(n)/priorities {
		n++
	}
	return n
}

// Admit says whether new work may come; see rpc.Backend.
func (n *Node) Admit(shard uint32, queue string, priority uint32) error {
	if n.quotas.starting() {
		return &rpc.Unavailable{Reason: "the node is starting", RetryAfter: retryAfter}
	}
	if !n.pressure.any.Load() {
		return nil
	}
	return n.pressure.admit(n.leaderOf(shard), queue, int(priority), time.Now())
}

// watchPressure looks again and again how far this node's shards are behind, and tells the others.
func (n *Node) watchPressure(ctx context.Context) error {
	if n.advancer != nil {
		return nil // on a virtual clock nobody waits
	}
	told := true // that there is none
	for {
		if !awaitNext(ctx, pressureEvery) {
			return nil
		}
		s, err := n.strain()
		switch {
		case errors.Is(err, store.ErrReplaced):
			continue // a shard that is led no more
		case err != nil:
			return err
		}
		n.pressure.learn(n.dir.Ident().StoreUUID, s, time.Now())
		if s.none() && told || n.inner == nil {
			continue
		}
		told = s.none()
		payload := s.encode()
		for _, store := range n.inner.others() {
			n.inner.transport.SendMessage(store, messageStrain, payload)
		}
	}
}

// strain measures that of the shards led here.
func (n *Node) strain() (s strain, err error) {
	lag, err := n.firingLag()
	if err != nil {
		return s, err
	}
	n.pressure.lagMS.Store(lag.Milliseconds())
	s.lag = refusedByLag(lag)
	s.queues, err = n.agedQueues()
	return s, err
}

// firingLag is how far firing is behind: the age of the oldest timer that is due, but no more than the time for which there have
// been due timers, so that what fell due in an outage does not count at once.
func (n *Node) firingLag() (most time.Duration, err error) {
	if !n.guard.MayFire() {
		return 0, nil
	}
	for shard, busy := range n.dispatcher.Behind(lagPerPriority / 2) {
		at, ok, err := n.firstTimer(shard)
		if err != nil {
			return 0, err
		}
		if ok {
			most = max(most, min(busy, time.Duration(n.guard.Now()-at)*time.Millisecond))
		}
	}
	return most, nil
}

// agedQueues are the queues in which something has been ready for longer than they allow.
func (n *Node) agedQueues() (map[string]int, error) {
	p := n.pressure
	var aged map[string]int
	for _, s := range n.host.Status() {
		if !s.Established {
			continue
		}
		r := store.NewReader(n.engine, s.Shard)
		if err := p.readBounds(r); err != nil || len(p.bounds) == 0 {
			return nil, err
		}
		for queue, bound := range p.bounds {
			since, ok := fsm.OldestReady(r, queue, agedStreams)
			if !ok {
				continue
			}
			if refused := refusedByAge(n.guard.Now()-since, bound); refused > aged[queue] {
				if aged == nil {
					aged = map[string]int{}
				}
				aged[queue] = refused
			}
		}
		if err := r.Err(); err != nil {
			return nil, err
		}
	}
	return aged, nil
}

// readBounds reads the bounds if they may have changed. All shards have the same. What could not be read is read again.
func (p *pressure) readBounds(r dispatch.Rows) error {
	if !p.settingsChanged.Swap(false) {
		return nil
	}
	bounds := shedBounds(r)
	if err := r.Err(); err != nil {
		p.settingsChanged.Store(true)
		return err
	}
	p.bounds = bounds
	return nil
}

// shedBounds reads which queues refuse new work for the age of what is ready, and when.
func shedBounds(r fsm.Reader) map[string]int64 {
	bounds := map[string]int64{}
	fsm.ScanQueues(r, func(q *storagev1.QueueSettings) {
		if q.ShedAfterMs > 0 && !q.Deleted {
			bounds[q.Name] = q.ShedAfterMs
		}
	})
	return bounds
}

var descAdmissionRefused = prometheus.NewDesc("carillon_admission_refused_total",
	"Creates and triggers refused because what is due fires late (lag), or what is ready in their queue waits too long (age).", []string{"why"}, nil)

func (p *pressure) collect(out chan<- prometheus.Metric) {
	gauge(out, "carillon_firing_lag_seconds", "How far firing is behind in the shards led here; 0 up to a second.", float64(p.lagMS.Load())/1000)
	for why, n := range map[string]uint64{"lag": p.refusedLag.Load(), "age": p.refusedAge.Load()} {
		out <- prometheus.MustNewConstMetric(descAdmissionRefused, prometheus.CounterValue, float64(n), why)
	}
}
