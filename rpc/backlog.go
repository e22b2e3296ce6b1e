package rpc

import (
	"context"
	"sync"

	"golang.org/x/sync/errgroup"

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
// after. It stops between two queues once it has limit queues or has read maxRowsPerPage rows, and then sets more.
func countReadyByQueue(r fsm.Reader, after string, limit int) (queues []readyCount, more bool) {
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
				if more = n == limit || rows >= maxRowsPerPage; more {
					return false
				}
				queues, n = append(queues, readyCount{name: ref.Queue}), n+1
			}
			queue := &queues[n-1]
			if full = queue.ready == maxReadyCounted; full {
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
func countReady(r fsm.Reader, name string) *readyCount {
	prefix := fsm.ReadyQueuePrefix(name)
	var found *readyCount
	fsm.ScanReady(r, prefix, fsm.PrefixEnd(prefix), func(ref fsm.ReadyRef) bool {
		if found == nil {
			found = &readyCount{name: name}
		}
		if found.ready == maxReadyCounted {
			found.more = true
			return false
		}
		found.add(&readyCount{ready: 1, oldestMS: ref.ReadyMS})
		return true
	})
	return found
}

// waiting sums the ready executions per queue over all shards, for names greater than after. The sums are complete up to and
// including the name until, or for all names if until is empty.
func (s *queueService) waiting(ctx context.Context, after string, limit int, stale bool) (all map[string]*readyCount, until string, err error) {
	shards := s.shards.Shards()
	found := make([][]readyCount, len(shards))
	more := make([]bool, len(shards))
	group, groupCtx := errgroup.WithContext(ctx)
	group.SetLimit(maxShardWindow)
	for i, shard := range shards {
		group.Go(func() error {
			return s.shards.View(groupCtx, shard, stale, func(r fsm.Reader) error {
				found[i], more[i] = countReadyByQueue(r, after, limit)
				return nil
			})
		})
	}
	if err := group.Wait(); err != nil {
		return nil, "", err
	}
	all = map[string]*readyCount{}
	for i, queues := range found {
		for k := range queues {
			queue := &queues[k]
			if sum := all[queue.name]; sum != nil {
				sum.add(queue)
			} else {
				all[queue.name] = queue
			}
		}
		if n := len(queues); more[i] && (until == "" || queues[n-1].name < until) {
			until = queues[n-1].name
		}
	}
	return all, until, nil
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
