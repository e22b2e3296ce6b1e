package rpc

import (
	"cmp"
	"context"
	"sync"

	"github.com/carillon-scheduler/carillon/fsm"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// readyCount summarizes the ready executions of a queue.
type readyCount struct {
	name     string
	ready    uint64
	more     bool // ready is only a lower bound
	oldestMS int64
}

func (w *readyCount) add(other *readyCount) {
	if w.ready == 0 || other.oldestMS < w.oldestMS {
		w.oldestMS = other.oldestMS
	}
	w.ready += other.ready
	w.more = w.more || other.more
}

// countReadyByQueue counts a shard's ready executions per queue, in name order, starting with the first name greater than
// after. It stops between two queues once it has limit queues or has read maxRowsPerPage rows, and then sets more. An
// exact count has no limit on rows.
func countReadyByQueue(r fsm.Reader, after string, limit int, exact bool) (queues []readyCount, more bool) {
	var start []byte
	if after != "" {
		start = fsm.PrefixEnd(fsm.ReadyQueuePrefix(after))
	}
	rows := 0
	for {
		full := false
		fsm.ScanReady(r, start, nil, func(ref fsm.ReadyRef) bool {
			n := len(queues)
			if n == 0 || queues[n-1].name != ref.Queue {
				if more = n == limit || !exact && rows >= maxRowsPerPage; more {
					return false
				}
				queues, n = append(queues, readyCount{name: ref.Queue}), n+1
			}
			queue := &queues[n-1]
			if full = !exact && queue.ready == maxReadyCounted; full {
				queue.more = true
				return false
			}
			rows++
			queue.add(&readyCount{ready: 1, oldestMS: ref.ReadyMS})
			return true
		})
		if !full {
			return queues, more
		}
		start = fsm.PrefixEnd(fsm.ReadyQueuePrefix(queues[len(queues)-1].name))
	}
}

// countReady counts a queue's ready executions in one shard. It returns nil if there are none.
func countReady(r fsm.Reader, name string, exact bool) *readyCount {
	prefix := fsm.ReadyQueuePrefix(name)
	var found *readyCount
	fsm.ScanReady(r, prefix, fsm.PrefixEnd(prefix), func(ref fsm.ReadyRef) bool {
		if found == nil {
			found = &readyCount{name: name}
		}
		if !exact && found.ready == maxReadyCounted {
			found.more = true
			return false
		}
		found.add(&readyCount{ready: 1, oldestMS: ref.ReadyMS})
		return true
	})
	return found
}

// queuePage holds the counts for a page of queues.
type queuePage struct {
	ready map[string]*readyCount
	// until is the last name up to which ready is complete, or empty if it is complete for all names.
	until  string
	states *stateCounts
}

// countPage sums the executions per queue over all shards. Ready ones are counted only for names greater than after, and for at
// most limit queues in each shard.
func (s *queueService) countPage(ctx context.Context, after string, limit int, mode countMode) (queuePage, error) {
	shards := len(s.shards.Shards())
	found, more := make([][]readyCount, shards), make([]bool, shards)
	states, err := s.countStates(ctx, mode, func(i int, r fsm.Reader) {
		found[i], more[i] = countReadyByQueue(r, after, limit, mode.exact)
	})
	if err != nil {
		return queuePage{}, err
	}
	page := queuePage{ready: map[string]*readyCount{}, states: states}
	for i, queues := range found {
		for k := range queues {
			queue := &queues[k]
			page.ready[queue.name] = sumReady(page.ready[queue.name], queue)
		}
		if n := len(queues); more[i] && (page.until == "" || queues[n-1].name < page.until) {
			page.until = queues[n-1].name
		}
	}
	return page, nil
}

// countQueue is countPage for one queue. ready is nil if nothing is ready.
func (s *queueService) countQueue(ctx context.Context, name string, mode countMode) (ready *readyCount, states *stateCounts, err error) {
	found := make([]*readyCount, len(s.shards.Shards()))
	states, err = s.countStates(ctx, mode, func(i int, r fsm.Reader) { found[i] = countReady(r, name, mode.exact) })
	for _, count := range found {
		ready = sumReady(ready, count)
	}
	return ready, states, err
}

// sumReady adds more to sum and returns the result. Either may be nil.
func sumReady(sum, more *readyCount) *readyCount {
	if sum == nil || more == nil {
		return cmp.Or(sum, more)
	}
	sum.add(more)
	return sum
}

// backlogOfQueue converts a queue's backlog to its API form. w is nil if nothing is ready.
func backlogOfQueue(w *readyCount, claims int) *carillonv1.QueueBacklog {
	out := &carillonv1.QueueBacklog{WaitingClaims: uint32(claims)}
	if w != nil {
		out.Ready, out.ReadyIsMore, out.OldestReadyTime = w.ready, w.more, optionalTime(w.oldestMS)
	}
	return out
}

// claimsWaiting counts the claims that are waiting for work, per queue. It is safe for concurrent use, and the zero value is
// ready.
type claimsWaiting struct {
	mu      sync.Mutex
	byQueue map[string]int
}

// add adds n, which may be negative, to the count of each queue.
func (c *claimsWaiting) add(queues []string, n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.byQueue == nil {
		c.byQueue = map[string]int{}
	}
	for _, queue := range queues {
		if c.byQueue[queue] += n; c.byQueue[queue] == 0 {
			delete(c.byQueue, queue)
		}
	}
}

func (c *claimsWaiting) of(queue string) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.byQueue[queue]
}
