package query

import (
	"bytes"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// CountedState is a state whose executions are not indexed by queue, so that counting
// them per queue takes a scan.
type CountedState int

// The states that CountByQueue counts.
const (
	CountedRunning CountedState = iota
	CountedRetrying
	CountedDead
	// CountedStates is the number of states, without the further ones.
	CountedStates
)

// Further states that CountByQueue counts. An execution is stalled if it is a dead letter and the head of its sequence.
const (
	CountedBlocked = CountedStates + iota
	CountedStalled
	// CountedSuspended is the executions that have a suspension. CountedRetrying leaves them out.
	CountedSuspended
)

// Total returns the exact number of a shard's executions in the state.
func (s CountedState) Total(meta *storagev1.Meta) uint64 {
	return [...]uint64{
		meta.GetLeased(), meta.GetRetrying() - meta.GetSuspended(), meta.GetDead(), meta.GetBlocked(), meta.GetStalledSequences(), meta.GetSuspended(),
	}[s]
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
func CountByQueue(r rows.Reader, meta *storagev1.Meta, state CountedState, limits CountLimits) QueueCounts {
	total := state.Total(meta)
	if total == 0 {
		return QueueCounts{}
	}
	byQueue := map[string]uint64{}
	counted, read, size := 0, 0, 0
	scanState(r, state, func(key, value []byte, isInState bool) bool {
		if isInState {
			queue := rows.QueueIn(key, value)
			if len(byQueue) >= limits.Queues && byQueue[string(queue)] == 0 {
				return false
			}
			byQueue[string(queue)]++
			counted++
		}
		read++
		size += len(value)
		return uint64(counted) < total && read < limits.Executions && size < limits.Bytes
	})
	return QueueCounts{ByQueue: byQueue, More: uint64(counted) < total}
}

// scanState calls fn for the encoded executions that may be in a state, until it returns false.
func scanState(r rows.Reader, state CountedState, fn func(key, value []byte, isInState bool) bool) {
	if state == CountedStalled {
		scanDeadMembers(r, []byte{keys.KindDead}, func(key, value []byte, e *storagev1.Execution) bool { return fn(key, value, isHead(r, e)) })
		return
	}
	kind := [...]byte{keys.KindLeased, keys.KindRetrying, keys.KindDead, keys.KindHeld, CountedSuspended: keys.KindRetrying}[state]
	rows.ScanKind(r, kind, func(key, value []byte) bool {
		if kind == keys.KindRetrying {
			value = retryingRow(r, key, value)
			return fn(key, value, rows.IsSuspendedRow(value) == (state == CountedSuspended))
		}
		return fn(key, value, kind != keys.KindHeld || rows.StateIn(value) == storagev1.ExecutionState_EXECUTION_STATE_BLOCKED)
	})
}

// retryingRow returns the encoded execution that a row of the retrying index refers
// to. It is nil only after an I/O error.
func retryingRow(r rows.Reader, key, value []byte) []byte {
	id := keys.MustIdentity(key)
	row, _ := r.Get(keys.ExecutionTimer(rows.RetryTime(key, value), keys.TimerRetry, &id))
	return row
}

// QueueLeft counts a queue's remaining work other than ready executions.
type QueueLeft struct {
	// Waiting counts one-shot jobs and retries that are not yet due, paused and blocked
	// executions, and the workflow runs that are in the queue or have an unfinished step there.
	Waiting uint64
	Running uint64
	// Recurring are the recurring jobs that will fire.
	Recurring uint64
	// More means that counting stopped early.
	More bool
}

// Add adds the counts of another shard.
func (l *QueueLeft) Add(other QueueLeft) {
	l.Waiting += other.Waiting
	l.Running += other.Running
	l.Recurring += other.Recurring
	l.More = l.More || other.More
}

// CountLeft adds a shard's remaining work to the counts of the queues in left. Timers,
// leases and held executions are not indexed by queue, so it scans them, leases first,
// until enough returns true for the number of rows seen.
func CountLeft(r rows.Reader, left map[string]*QueueLeft, enough func(rows int) bool) {
	read, more := 0, false
	spend := func() bool {
		more = enough(read)
		read++
		return !more
	}
	// add counts a row in its own queue and in those of its steps.
	add := func(queue string, key, value []byte, count func(*QueueLeft)) {
		if l := left[queue]; l != nil {
			count(l)
		}
		var others []string
		if key[0] == keys.KindHeld && rows.StateIn(value) == storagev1.ExecutionState_EXECUTION_STATE_RUNNING {
			others = queuesAhead(r, keys.MustIdentity(key))
		} else {
			others = rows.StepQueues(r, key, value)
		}
		for _, other := range others {
			if l := left[other]; l != nil && other != queue {
				count(l)
			}
		}
	}
	countExecutions := func(kind byte, count func(*QueueLeft)) {
		rows.ScanKind(r, kind, func(key, value []byte) bool {
			if spend() {
				add(string(rows.QueueIn(key, value)), key, value, count)
			}
			return !more
		})
	}
	waiting := func(l *QueueLeft) { l.Waiting++ }
	countExecutions(keys.KindLeased, func(l *QueueLeft) { l.Running++ })
	countExecutions(keys.KindHeld, waiting)
	r.Scan(keys.TimerStart(rows.ReadMeta(r).GetLowWaterMs()), []byte{keys.KindTimer + 1}, func(key, value []byte) bool {
		if !spend() {
			return false
		}
		if t := rows.MustTimerRef(key, value); t.Kind == keys.TimerRecurring {
			add(t.Queue, key, value, func(l *QueueLeft) { l.Recurring++ })
		} else {
			add(t.Queue, key, value, waiting)
		}
		return true
	})
	if more {
		for _, l := range left {
			l.More = true
		}
	}
}

// TenantJobs is how many jobs a tenant has that are not deleted.
type TenantJobs struct {
	Tenant string
	Jobs   uint64
}

// CountTenants counts jobs by tenant, in name order from cursor. It reads at most
// budget rows and returns the next cursor, which is nil at the end. A tenant that
// spans two calls appears in both results.
func CountTenants(r rows.Reader, cursor []byte, budget int) (counts []TenantJobs, next []byte) {
	span := keys.PrefixSpan([]byte{keys.KindJob})
	if bytes.HasPrefix(cursor, span.Start) {
		span.Start = cursor
	}
	read := 0
	r.Scan(span.Start, span.End, func(key, value []byte) bool {
		if read == max(budget, 1) {
			next = bytes.Clone(key)
			return false
		}
		read++
		tenant, _, ok := bytes.Cut(key[1:], []byte{0})
		state, known := rows.JobStateIn(value)
		if !ok || !known {
			panic(keys.Corrupt(key))
		}
		if state == storagev1.JobState_JOB_STATE_DELETED {
			return true
		}
		if n := len(counts); n == 0 || counts[n-1].Tenant != string(tenant) {
			counts = append(counts, TenantJobs{Tenant: string(tenant)})
		}
		counts[len(counts)-1].Jobs++
		return true
	})
	return counts, next
}
