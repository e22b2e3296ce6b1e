package fair

import (
	"container/list"
	"math"
	"strconv"
)

// Mix is the fair-queueing state that is shared by polls with the same queues and weights. Passes and steps work as in
// an account, but each mix has its own, so that a worker gets the proportions that it requested regardless of what
// other workers take from those queues.
type Mix struct {
	// key encodes the queues and weights. It is empty for a single queue, which needs no shared state.
	key string
	// members has one element for each queue, in the order of their names.
	members []mixMember
	// served is the virtual time: the lowest pass among the queues that offered work at the last charge.
	served uint64
	// polls counts the mix's waiting polls. While it is 0, the mix is in mixes.idle.
	polls int
	idle  *list.Element
}

// mixMember is the state of one queue in a mix.
type mixMember struct {
	pass, step uint64
	// away means that the queue offered no work when it was last checked.
	away bool
}

// maxIdleMixes bounds the mixes that are kept without a poll. A worker whose mix was dropped restarts with equal
// passes.
const maxIdleMixes = 1000

// Mixes holds the mixes of all waiting polls and of recently completed ones, so that a worker's next poll continues
// where its last one stopped.
type Mixes struct {
	byKey map[string]*Mix
	// idle lists the mixes without a poll, least recently used first.
	idle list.List
}

// NewMixes returns an empty set.
func NewMixes() *Mixes { return &Mixes{byKey: map[string]*Mix{}} }

// Join returns the mix for a new poll. queues must be sorted and free of duplicates. The default weight is 1.
func (all *Mixes) Join(queues []string, weights map[string]uint32) *Mix {
	if len(queues) == 1 {
		return &Mix{members: []mixMember{{step: pickCost}}}
	}
	var key []byte
	for _, name := range queues {
		key = append(append(key, name...), 0)
		key = append(strconv.AppendUint(key, stepOf(weights[name]), 10), 0)
	}
	m := all.byKey[string(key)]
	if m == nil {
		m = &Mix{key: string(key), members: make([]mixMember, len(queues))}
		for i, name := range queues {
			m.members[i].step = stepOf(weights[name])
		}
		all.byKey[m.key] = m
	}
	if m.polls++; m.idle != nil {
		all.idle.Remove(m.idle)
		m.idle = nil
	}
	return m
}

// Leave records that one of the mix's polls has completed.
func (all *Mixes) Leave(m *Mix) {
	if m.key == "" {
		return
	}
	if m.polls--; m.polls > 0 {
		return
	}
	m.idle = all.idle.PushBack(m)
	if all.idle.Len() > maxIdleMixes {
		delete(all.byKey, all.idle.Remove(all.idle.Front()).(*Mix).key)
	}
}

// NoPass is the pass used when there is no other queue to compare with.
const NoPass = math.MaxInt64

// Offers records whether the queue at index at has work, and returns hasWork. A queue that becomes active starts no
// earlier than the current virtual time, so that it cannot save up credit by being idle.
func (m *Mix) Offers(at int, hasWork bool) bool {
	s := &m.members[at]
	if hasWork && s.away {
		s.pass = max(s.pass, m.served)
	}
	s.away = !hasWork
	return hasWork
}

// PicksUntil returns how many picks the queue at index at gets before a queue whose pass is next. It is at least 1.
func (m *Mix) PicksUntil(at int, next uint64) int {
	s := &m.members[at]
	if next <= s.pass {
		return 1
	}
	return int((next - s.pass + s.step - 1) / s.step)
}

// Charge accounts for n picks of the queue at index at. next is the lowest pass among the other queues.
func (m *Mix) Charge(at, n int, next uint64) {
	s := &m.members[at]
	s.pass += uint64(n) * s.step
	m.served = max(m.served, min(s.pass, next))
}

// Pass returns the virtual time of the next pick of the queue at index at.
func (m *Mix) Pass(at int) uint64 { return m.members[at].pass }
