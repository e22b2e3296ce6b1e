package fsm

import "bytes"

// UpcomingFilter selects the upcoming runs of one tenant.
type UpcomingFilter struct {
	Tenant string
	// Queue is empty for all queues.
	Queue string
	// UntilMS is the latest due time, or 0 for no limit.
	UntilMS int64
}

// UpcomingRun is a one-shot job that has not fired, the next occurrence of a recurring
// job, or a pending retry.
type UpcomingRun struct {
	// Key sorts runs by time. It is unique among all shards, so it can serve as the
	// cursor of every shard.
	Key          []byte
	AtMS         int64
	JobID, Queue string
	// ExecutionID is empty for an occurrence of a recurring job.
	ExecutionID string
	Attempt     uint32
}

// ListUpcoming returns up to limit of a shard's upcoming runs in time order, from
// cursor on. It reads at most budget timers. next is the key of the first timer that
// it has not read, or nil if there is none.
func ListUpcoming(r Reader, filter UpcomingFilter, cursor []byte, limit, budget int) (runs []UpcomingRun, next []byte) {
	start, end := timerStart(ReadMeta(r).GetLowWaterMs()), []byte{KindTimer + 1}
	if bytes.Compare(cursor, start) > 0 {
		start = cursor
	}
	if filter.UntilMS != 0 {
		end = timerStart(filter.UntilMS + 1)
	}
	if bytes.Compare(start, end) >= 0 || !mayHaveTimers(r, filter.Tenant) {
		return nil, nil
	}
	read := 0
	r.Scan(start, end, func(key, value []byte) bool {
		if read++; len(runs) == limit || read > max(budget, 1) {
			next = bytes.Clone(key)
			return false
		}
		if run, ok := filter.runOf(key, value); ok {
			runs = append(runs, run)
		}
		return true
	})
	return runs, next
}

// mayHaveTimers reports whether a tenant has a job or a retrying execution in a shard.
func mayHaveTimers(r Reader, tenant string) (found bool) {
	for _, kind := range [...]byte{KindJob, KindRetrying} {
		scanUnder(r, tenantPrefix(kind, tenant), func(_, _ []byte) bool {
			found = true
			return false
		})
		if found {
			break
		}
	}
	return found
}

// runOf decodes a timer. ok is false unless the timer starts a run that matches f.
func (f *UpcomingFilter) runOf(key, value []byte) (run UpcomingRun, ok bool) {
	t := mustTimer(key)
	if t.id.Tenant != f.Tenant || t.kind != TimerOneShot && t.kind != TimerRecurring && t.kind != TimerRetry {
		return UpcomingRun{}, false
	}
	ref := mustTimerRef(key, value)
	if f.Queue != "" && ref.Queue != f.Queue {
		return UpcomingRun{}, false
	}
	run = UpcomingRun{Key: bytes.Clone(key), AtMS: t.atMS, JobID: t.id.JobID, Queue: ref.Queue, Attempt: 1}
	if t.kind != TimerRecurring {
		e := decodeNamed(key, value, &t.id)
		run.ExecutionID, run.Attempt = ExecutionID(e), e.Attempt+1
	}
	return run, true
}
