package admission

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/settings"
	"github.com/carillon-scheduler/carillon/node/dispatch"
	"github.com/carillon-scheduler/carillon/node/peer"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/store"
)

const (
	// pressureEvery is how often a node measures its shed levels and broadcasts them.
	pressureEvery = 500 * time.Millisecond
	// levelsTTL is how long a node's report stays valid. Reports must expire, because the message that lifts one may be lost.
	levelsTTL = 3 * time.Second
	// lagPerPriority is the firing lag at which new work of priority 0 is rejected. Each higher priority tolerates this much more.
	lagPerPriority = 2 * time.Second
	// agedFlows limits how many flows of a queue are searched in each shard for the oldest ready execution.
	agedFlows = 100
	// agedRetryAfter is the retry hint for work that is rejected because its queue's backlog is too old.
	agedRetryAfter = 5 * time.Second
	// priorities is the number of priority levels.
	priorities = 10
)

// shedLevels describes which new work is rejected because of the state of one node's shards. A level of n rejects the n lowest
// priorities.
type shedLevels struct {
	// lag is the level for all jobs in that node's shards. queues has a level by queue name, which applies in every shard of the
	// cluster.
	lag    int
	queues map[string]int
}

func (s *shedLevels) none() bool { return s.lag == 0 && len(s.queues) == 0 }

// encode returns one byte for lag, followed for each queue by one byte for its level, its name and a zero byte. Queues that do
// not fit into one message are left out.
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
		return shedLevels{}, errors.New("decode shed levels: missing or invalid lag level")
	}
	s := shedLevels{lag: int(payload[0]), queues: map[string]int{}}
	for payload = payload[1:]; len(payload) > 0; {
		name, rest, ok := bytes.Cut(payload[1:], []byte{0})
		if !ok || payload[0] > priorities {
			return shedLevels{}, errors.New("decode shed levels: invalid queue entry")
		}
		s.queues[string(name)], payload = int(payload[0]), rest
	}
	return s, nil
}

// pressure holds the shed levels of all nodes, including this one, and decides from them which new work is rejected.
type pressure struct {
	// any is false while no node sheds load. That is nearly always so, and Admit then takes no lock.
	any atomic.Bool
	// lagMS is the firing lag of this node's shards. refusedLag and refusedAge count rejections by cause.
	lagMS                  atomic.Int64
	refusedLag, refusedAge atomic.Uint64

	mu sync.Mutex
	// byStore has the latest report of each store that sheds load. It is guarded by mu.
	byStore map[string]reportedLevels

	// bounds has, by queue, the backlog age in milliseconds at which shedding begins. Only the gossip loop uses it. It reads all queues
	// again after boundsUnknown has been set, and otherwise those in changedQueues, which is guarded by mu.
	bounds        map[string]int64
	boundsUnknown atomic.Bool
	changedQueues map[string]bool
}

// reportedLevels is a node's report and the time at which it expires.
type reportedLevels struct {
	shedLevels
	until time.Time
}

func newPressure() *pressure {
	p := &pressure{byStore: map[string]reportedLevels{}, changedQueues: map[string]bool{}}
	p.boundsUnknown.Store(true)
	return p
}

// learn records the levels that a store reported at now.
func (p *pressure) learn(store string, s shedLevels, now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if s.none() {
		delete(p.byStore, store)
	} else {
		p.byStore[store] = reportedLevels{s, now.Add(levelsTTL)}
	}
	p.any.Store(len(p.byStore) > 0)
}

// admit returns a *shard.Overloaded if new work of this queue and priority must be rejected. leader is the store that leads the
// work's shard.
func (p *pressure) admit(leader, queue string, priority int, now time.Time) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	for store, s := range p.byStore {
		switch {
		case now.After(s.until):
		case store == leader && priority < s.lag:
			p.refusedLag.Add(1)
			return &shard.Overloaded{
				Reason:     fmt.Sprintf("jobs are firing late, so new work of priority %d is rejected for now", priority),
				RetryAfter: shedRetryAfter,
			}
		case priority < s.queues[queue]:
			p.refusedAge.Add(1)
			return &shard.Overloaded{
				Reason:     fmt.Sprintf("the backlog of queue %q is too old to accept new work of priority %d", queue, priority),
				RetryAfter: agedRetryAfter,
			}
		}
	}
	return nil
}

// refusedByLag returns how many of the lowest priorities are rejected when firing is behind by lag.
func refusedByLag(lag time.Duration) int {
	return int(min(max(lag, 0)/lagPerPriority, priorities))
}

// refusedByAge returns how many of the lowest priorities are rejected when a queue's oldest ready execution has waited for
// ageMS. Priority 0 is rejected beyond boundMS, and each higher priority a tenth of boundMS later.
func refusedByAge(ageMS, boundMS int64) (n int) {
	for n < priorities && ageMS > boundMS+boundMS*int64(n)/priorities {
		n++
	}
	return n
}

// settingsChanged records the queues whose bounds may have changed.
func (p *pressure) settingsChanged(changed []result.SettingRef) {
	for _, ref := range changed {
		if ref.Scope == keys.ScopeQueue {
			p.mu.Lock()
			p.changedQueues[ref.Name] = true
			p.mu.Unlock()
		}
	}
}

// readBounds brings p.bounds up to date. Any shard will do, because all get the same settings. After an error, the next call tries again.
func (p *pressure) readBounds(r dispatch.Rows) error {
	p.mu.Lock()
	changed := p.changedQueues
	p.changedQueues = map[string]bool{}
	p.mu.Unlock()
	corrupt := shard.CatchCorrupt(func() {
		if p.boundsUnknown.Swap(false) {
			p.bounds = map[string]int64{}
			settings.ScanQueues(r, func(q *storagev1.QueueSettings) { p.setBound(q.Name, q) })
			return
		}
		for name := range changed {
			p.setBound(name, settings.ReadQueue(r, name))
		}
	})
	err := cmp.Or(r.Err(), corrupt)
	if err != nil {
		p.boundsUnknown.Store(true)
	}
	return err
}

// setBound records a queue's maximum backlog age. q may be nil.
func (p *pressure) setBound(name string, q *storagev1.QueueSettings) {
	if q.GetShedAfterMs() > 0 && !q.Deleted {
		p.bounds[name] = q.ShedAfterMs
	} else {
		delete(p.bounds, name)
	}
}

// shedLevels measures the shed levels of the shards that this node leads.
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

// firingLag returns how far firing is behind: an upper bound on the age of the oldest timer that waits for the node rather than for a worker.
// It counts only since the shard fell behind on this node, so that timers that fell due during an outage do not cause shedding at once.
func (c *Controller) firingLag() (most time.Duration, err error) {
	if !c.Local.Clock.MayFire() {
		return 0, nil
	}
	for shard, busy := range c.Local.Dispatcher.Behind(lagPerPriority / 2) {
		// Each advance moves the low-water mark to the oldest timer that it leaves. A search for that timer would have to skip the
		// tombstones of all that fired at the same millisecond.
		r := store.NewReader(c.Local.Engine, shard)
		oldestMS := rows.ReadMeta(r).GetLowWaterMs()
		if err := r.Err(); err != nil {
			return 0, err
		}
		most = max(most, min(busy, time.Duration(c.Local.Clock.Now()-oldestMS)*time.Millisecond))
	}
	return most, nil
}

// agedQueues returns the shed level of each queue whose oldest ready execution or due job has waited longer than the queue allows.
func (c *Controller) agedQueues() (map[string]int, error) {
	p := c.pressure
	aged := map[string]int{}
	note := func(queue string, sinceMS int64) {
		if bound, ok := p.bounds[queue]; ok {
			if refused := refusedByAge(c.Local.Clock.Now()-sinceMS, bound); refused > aged[queue] {
				aged[queue] = refused
			}
		}
	}
	for _, s := range c.Local.Host.Status() {
		if !s.Established {
			continue
		}
		r := store.NewReader(c.Local.Engine, s.Shard)
		if err := p.readBounds(r); shard.IsCorrupt(err) {
			c.Local.CorruptRows.Observe(s.Shard, err)
			continue
		} else if err != nil || len(p.bounds) == 0 {
			return nil, err
		}
		for queue := range p.bounds {
			since, ok := int64(0), false
			c.Local.CorruptRows.Observe(s.Shard, shard.CatchCorrupt(func() { since, ok = query.OldestReady(r, queue, agedFlows) }))
			if ok {
				note(queue, since)
			}
		}
		if err := r.Err(); err != nil {
			return nil, err
		}
	}
	for queue, sinceMS := range c.Local.Dispatcher.Due().OldestTimers() {
		note(queue, sinceMS)
	}
	return aged, nil
}
