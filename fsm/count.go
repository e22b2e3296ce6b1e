package fsm

import storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"

// CountedState is a state whose executions are not indexed by queue, so that counting
// them per queue takes a scan.
type CountedState int

// The states that CountByQueue counts.
const (
	CountedRunning CountedState = iota
	CountedRetrying
	CountedDead
	// CountedStates is the number of states.
	CountedStates
)

// Total returns the exact number of a shard's executions in the state.
func (s CountedState) Total(meta *storagev1.Meta) uint64 {
	return [CountedStates]uint64{meta.GetLeased(), meta.GetRetrying(), meta.GetDead()}[s]
}

// CountLimits bounds a count by the executions and bytes that it reads, and by the
// queues that it returns.
type CountLimits struct{ Executions, Bytes, Queues int }

// QueueCounts is the number of executions in one state, per queue.
type QueueCounts struct {
	ByQueue map[string]uint64
	// More means that counting stopped early. Every count is then a lower bound, and
	// queues may be missing.
	More bool
}

// CountByQueue counts a shard's executions in one state. meta must come from the same
// snapshot. Its total ends the scan at the last row, and avoids it if there is none.
// Retrying executions are found through their own index, not among the other timers.
func CountByQueue(r Reader, meta *storagev1.Meta, state CountedState, limits CountLimits) QueueCounts {
	total := state.Total(meta)
	if total == 0 {
		return QueueCounts{}
	}
	byQueue := map[string]uint64{}
	counted, size := 0, 0
	kind := [CountedStates]byte{KindLeased, KindRetrying, KindDead}[state]
	scanKind(r, kind, func(key, value []byte) bool {
		if kind == KindRetrying {
			value = retryingRow(r, key, value)
		}
		queue := queueInRow(key, value)
		if len(byQueue) >= limits.Queues && byQueue[string(queue)] == 0 {
			return false
		}
		byQueue[string(queue)]++
		counted++
		size += len(value)
		return uint64(counted) < total && counted < limits.Executions && size < limits.Bytes
	})
	return QueueCounts{ByQueue: byQueue, More: uint64(counted) < total}
}

// retryingRow returns the encoded execution that a row of the retrying index refers
// to. It is nil only after an I/O error.
func retryingRow(r Reader, key, value []byte) []byte {
	id := mustIdent(key)
	row, _ := r.Get(timerIdentKey(retryTime(key, value), TimerRetry, &id))
	return row
}
