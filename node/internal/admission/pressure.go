package admission

import (
	"bytes"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/node/dispatch"
	"github.com/carillon-scheduler/carillon/node/peer"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/rpc"
	"github.com/carillon-scheduler/carillon/store"
)

const (
	// pressureEvery is how often a node looks how far its shards are behind, and tells the others.
	pressureEvery = 500 * time.Millisecond
	// levelsTTL is for how long what a node has told is taken for true: messages may be lost.
	levelsTTL = 3 * time.Second
	// lagPerPriority is how far firing may be behind before new work of priority 0 is refused, and how much further with each step
	// of priority.
	lagPerPriority = 2 * time.Second
	// agedFlows bounds how many streams of a queue are looked at in each shard for the oldest that is ready.
	agedFlows = 100
	// agedRetryAfter is what callers are told whose work was refused for the age of what is ready.
	agedRetryAfter = 5 * time.Second
	// priorities there are.
	priorities = 10
)

// shedLevels says which new work a node's shards cannot take: that of the lowest priorities, so many of them.
type shedLevels struct {
	// lag is of all jobs of the node's shards, queues of the jobs of a queue in all shards.
	lag    int
	queues map[string]int
}

func (s *shedLevels) none() bool { return s.lag == 0 && len(s.queues) == 0 }

// encode lists as many queues as a message holds.
func (s *shedLevels) encode() []byte {
	payload := []byte{byte(s.lag)}
	for name, n := range s.queues {
		if len(payload)+len(name)+2 > peer.MaxMessage {
			break
		}
		payload = append(append(append(payload, byte(n)), name...), 0)
	}
	return payload
}

func decodeShedLevels(payload []byte) (shedLevels, error) {
	if len(payload) == 0 || payload[0] > priorities {
		return shedLevels{}, errors.New("decode strain: no number of priorities")
	}
	s := shedLevels{lag: int(payload[0]), queues: map[string]int{}}
	for payload = payload[1:]; len(payload) > 0; {
		name, rest, ok := bytes.Cut(payload[1:], []byte{0})
		if !ok || payload[0] > priorities {
			return shedLevels{}, errors.New("decode strain: not a queue")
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
	at map[string]reportedLevels

	// settingsChanged says that bounds has to be read again: when new work of a queue is refused, in ms. Bounds belong to watchPressure.
	settingsChanged atomic.Bool
	bounds          map[string]int64
}

type reportedLevels struct {
	shedLevels
	until time.Time
}

func newPressure() *pressure {
	p := &pressure{at: map[string]reportedLevels{}}
	p.settingsChanged.Store(true)
	return p
}

// learn takes in what a store has told at an instant.
func (p *pressure) learn(store string, s shedLevels, now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if s.none() {
		delete(p.at, store)
	} else {
		p.at[store] = reportedLevels{s, now.Add(levelsTTL)}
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

// shedLevels measures that of the shards led here.
func (c *Controller) shedLevels() (s shedLevels, err error) {
	lag, err := c.firingLag()
	if err != nil {
		return s, err
	}
	c.pressure.lagMS.Store(lag.Milliseconds())
	s.lag = refusedByLag(lag)
	s.queues, err = c.agedQueues()
	return s, err
}

// firingLag is how far firing is behind: the age of the oldest timer that is due, but no more than the time for which there have
// been due timers, so that what fell due in an outage does not count at once.
func (c *Controller) firingLag() (most time.Duration, err error) {
	if !c.Local.Clock.MayFire() {
		return 0, nil
	}
	for shard, busy := range c.Local.Dispatcher.Behind(lagPerPriority / 2) {
		at, ok, err := c.Local.FirstTimer(shard)
		if err != nil {
			return 0, err
		}
		if ok {
			most = max(most, min(busy, time.Duration(c.Local.Clock.Now()-at)*time.Millisecond))
		}
	}
	return most, nil
}

// agedQueues are the queues in which something has been ready for longer than they allow.
func (c *Controller) agedQueues() (map[string]int, error) {
	p := c.pressure
	var aged map[string]int
	for _, s := range c.Local.Host.Status() {
		if !s.Established {
			continue
		}
		r := store.NewReader(c.Local.Engine, s.Shard)
		if err := p.readBounds(r); err != nil || len(p.bounds) == 0 {
			return nil, err
		}
		for queue, bound := range p.bounds {
			since, ok := fsm.OldestReady(r, queue, agedFlows)
			if !ok {
				continue
			}
			if refused := refusedByAge(c.Local.Clock.Now()-since, bound); refused > aged[queue] {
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
