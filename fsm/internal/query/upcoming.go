package query

import (
	"bytes"

	"github.com/carillon-scheduler/carillon/fsm/internal/keys"
	"github.com/carillon-scheduler/carillon/fsm/internal/rows"
)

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
// cursor on.
func ListUpcoming(r rows.Reader, filter UpcomingFilter, cursor []byte, limit, budget int) (runs []UpcomingRun, next []byte) {
	start, end := keys.TimerStart(rows.ReadMeta(r).GetLowWaterMs()), []byte{keys.KindTimer + 1}
	if bytes.Compare(cursor, start) > 0 {
		start = cursor
	}
	if filter.UntilMS != 0 {
		end = keys.TimerStart(filter.UntilMS + 1)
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
func mayHaveTimers(r rows.Reader, tenant string) (found bool) {
	for _, kind := range [...]byte{keys.KindJob, keys.KindRetrying} {
		rows.ScanPrefix(r, keys.TenantPrefix(kind, tenant), func(_, _ []byte) bool {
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
	t := keys.MustTimer(key)
	if t.ID.Tenant != f.Tenant || t.Kind != keys.TimerOneShot && t.Kind != keys.TimerRecurring && t.Kind != keys.TimerRetry {
		return UpcomingRun{}, false
	}
	ref := rows.MustTimerRef(key, value)
	if f.Queue != "" && ref.Queue != f.Queue {
		return UpcomingRun{}, false
	}
	run = UpcomingRun{Key: bytes.Clone(key), AtMS: t.AtMS, JobID: t.ID.JobID, Queue: ref.Queue, Attempt: 1}
	if t.Kind != keys.TimerRecurring {
		e := rows.DecodeNamed(key, value, &t.ID)
		run.ExecutionID, run.Attempt = keys.ExecutionID(e), e.Attempt+1
	}
	return run, true
}
