package reads

import (
	"math"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/shard"
)

// maxReadyCounted limits how many ready executions of a queue are counted per shard; see shard.Budget.
const maxReadyCounted = 1_000

// readyLimits bounds the ready executions that one shard counts in each queue, and in all queues of a page.
type readyLimits struct{ queue, page int }

func readyLimitsFor(shards int, exact bool) readyLimits {
	if exact {
		return readyLimits{queue: math.MaxInt, page: math.MaxInt}
	}
	return readyLimits{queue: shard.Budget(maxReadyCounted, shards), page: shard.Budget(maxRowsPerPage, shards)}
}

// readyCount summarizes the ready executions of a queue.
type readyCount struct {
	name     string
	ready    uint64
	more     bool // ready is only a lower bound
	oldestMS int64
	// oneShots and retries count those that are still timers, which other counts take for waiting or retrying.
	oneShots, retries uint64
}

func (w *readyCount) add(other *readyCount) {
	if w.ready == 0 || other.oldestMS < w.oldestMS {
		w.oldestMS = other.oldestMS
	}
	w.ready += other.ready
	w.oneShots += other.oneShots
	w.retries += other.retries
	w.more = w.more || other.more
}

// countReadyByQueue counts a shard's ready executions per queue, in name order, starting with the first name greater than
// after. It stops between two queues once it has limit queues or has read most.page rows, and then sets more.
func countReadyByQueue(r rows.Reader, after string, limit int, most readyLimits) (queues []readyCount, more bool) {
	var start []byte
	if after != "" {
		start = keys.PrefixEnd(keys.ReadyQueuePrefix(after))
	}
	rows := 0
	for {
		full := false
		query.ScanReady(r, start, nil, func(ref result.ReadyRef) bool {
			n := len(queues)
			if n == 0 || queues[n-1].name != ref.Queue {
				if more = n == limit || rows >= most.page; more {
					return false
				}
				queues, n = append(queues, readyCount{name: ref.Queue}), n+1
			}
			queue := &queues[n-1]
			if full = queue.ready == uint64(most.queue); full {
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
		start = keys.PrefixEnd(keys.ReadyQueuePrefix(queues[len(queues)-1].name))
	}
}

// countReady is countReadyByQueue for one queue.
func countReady(r rows.Reader, name string, most readyLimits) []readyCount {
	prefix, found := keys.ReadyQueuePrefix(name), readyCount{name: name}
	query.ScanReady(r, prefix, keys.PrefixEnd(prefix), func(ref result.ReadyRef) bool {
		if found.more = found.ready == uint64(most.queue); !found.more {
			found.add(&readyCount{ready: 1, oldestMS: ref.ReadyMS})
		}
		return !found.more
	})
	if found.ready == 0 {
		return nil
	}
	return []readyCount{found}
}

// countDeferred counts up to limit due jobs that a saturated shard keeps as timers until a worker takes them.
func countDeferred(r rows.Reader, meta *storagev1.Meta, nowMS int64, limit int) (queues []readyCount, more bool) {
	if !rows.IsDeferring(meta, nowMS) {
		return nil, false
	}
	sums, read := readySums{}, 0
	query.ScanTimers(r, meta.LowWaterMs, max(meta.LowWaterMs, nowMS+1), func(t rows.TimerRef) bool {
		if read++; read <= limit && t.Queue != "" {
			one := readyCount{name: t.Queue, ready: 1, oldestMS: t.AtMS}
			switch t.Kind {
			case keys.TimerOneShot:
				one.oneShots = 1
			case keys.TimerRetry:
				one.retries = 1
			default:
			}
			sums.add([]readyCount{one})
		}
		return read <= limit
	})
	for name, sum := range sums {
		sum.name = name
		queues = append(queues, sum)
	}
	return queues, read > limit
}

// readySums holds the ready executions of several shards by queue.
type readySums map[string]readyCount

func (sums readySums) add(queues []readyCount) {
	for _, queue := range queues {
		sum := sums[queue.name]
		sum.add(&queue)
		sums[queue.name] = sum
	}
}

func (sums readySums) backlog(queue string) *carillonv1.QueueBacklog {
	sum := sums[queue]
	b := &carillonv1.QueueBacklog{Ready: sum.ready, ReadyIsMore: sum.more}
	if sum.oldestMS != 0 {
		b.OldestReadyTime = timeOf(sum.oldestMS)
	}
	return b
}
