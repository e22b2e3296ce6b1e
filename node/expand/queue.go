package expand

import (
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
)

const (
	// The backoff before a rejected expansion is retried doubles from retryFirst to retryLast, in milliseconds.
	retryFirst int64 = 20
	retryLast  int64 = 2000
	// maxWaiting limits the length of a queue. Further requests are dropped, and the state machine repeats them.
	maxWaiting = 1 << 17
)

// Queue holds the jobs of one shard that need an expansion, during one term of leadership. A job is queued only once,
// however often it is added, and one batch is in flight at a time. The caller passes the result of Take to
// Evaluator.Evaluate, reports the batch to Evaluated, proposes its command, and then calls Applied or Lost.
//
// Times are milliseconds on any monotonic clock and never affect when a job fires. A Queue is not safe for concurrent use.
type Queue struct {
	// paceMS is the minimum time between two batches, so that load makes batches larger instead of more frequent.
	paceMS int64
	// known holds every job that is waiting, backing off or in flight. waiting holds the ready jobs in FIFO order. retries
	// holds the rejected jobs, sorted by retry time.
	known            map[keys.JobRef]struct{}
	waiting, retries []job
	// inFlight holds the jobs that Take has returned and whose outcome is not yet known.
	inFlight []job
	// nextAt is the earliest time for the next batch.
	nextAt int64
	counts *Counters
}

// Counters are cumulative totals.
type Counters struct {
	// Expanded counts applied expansions. Refused counts those that are retried because they were out of date or their
	// command was lost. Failed counts jobs that could not be evaluated or whose expansion was invalid.
	Expanded, Refused, Failed uint64
	// Passed counts the missed occurrences that were skipped.
	Passed uint64
	// WaitedMS is the total time from request to applied expansion, over all expanded jobs.
	WaitedMS int64
}

// job is a queue entry. since is when it was added, tries counts its rejections, and at is the time of its next retry.
type job struct {
	ref       keys.JobRef
	since, at int64
	tries     int
	// phaseMS is a guess for rows.ReadJobWithPhase.
	phaseMS int64
}

// NewQueue returns an empty queue whose batches are at least paceMS apart. It updates counts, which queues may share.
func NewQueue(paceMS int64, counts *Counters) *Queue {
	return &Queue{paceMS: paceMS, known: map[keys.JobRef]struct{}{}, counts: counts}
}

// Add queues the jobs that are not already in the queue.
func (q *Queue) Add(at int64, refs ...keys.JobRef) {
	for _, ref := range refs {
		q.add(at, job{ref: ref})
	}
}

// AddRequested is Add for the jobs that an applied entry requests. They are cheaper to read, because their phases are known.
func (q *Queue) AddRequested(at int64, effects *result.Effects) {
	q.add(at, appendRequested(nil, effects)...)
}

func appendRequested(jobs []job, effects *result.Effects) []job {
	for i, ref := range effects.Expand {
		j := job{ref: ref}
		if i < len(effects.ExpandPhasesMS) {
			j.phaseMS = effects.ExpandPhasesMS[i]
		}
		jobs = append(jobs, j)
	}
	return jobs
}

func (q *Queue) add(at int64, jobs ...job) {
	for _, j := range jobs {
		if !q.Waits(j.ref) && len(q.known) < maxWaiting {
			j.since = at
			q.known[j.ref] = struct{}{}
			q.waiting = append(q.waiting, j)
		}
	}
}

// Waits reports whether a job is waiting, backing off or in flight.
func (q *Queue) Waits(ref keys.JobRef) bool {
	_, waits := q.known[ref]
	return waits
}

// Len returns the number of jobs that are waiting, backing off or in flight.
func (q *Queue) Len() int { return len(q.known) }

// Take returns the jobs of the next batch, which the caller must pass to Evaluator.Evaluate and then report to Evaluated.
// If no batch is ready, againAt is when to call Take again, or 0 if there is no need to until the queue changes.
func (q *Queue) Take(at int64) (jobs []job, againAt int64) {
	due, _ := slices.BinarySearchFunc(q.retries, at+1, func(j job, at int64) int { return int(j.at - at) })
	q.waiting = append(q.waiting, q.retries[:due]...)
	q.retries = slices.Delete(q.retries, 0, due)
	switch {
	case len(q.inFlight) > 0:
		return nil, 0
	case len(q.waiting) == 0 && len(q.retries) == 0:
		return nil, 0
	case len(q.waiting) == 0:
		return nil, q.retries[0].at
	case q.nextAt > at:
		return nil, q.nextAt
	}
	n := min(len(q.waiting), maxBatch)
	jobs, q.waiting = q.waiting[:n:n], q.waiting[n:]
	q.inFlight, q.nextAt = jobs, at+q.paceMS
	return jobs, 0
}

// Evaluated records the result of evaluating a batch. If the batch has a command, the caller must propose it and report
// the outcome to Applied or Lost.
func (q *Queue) Evaluated(b *Batch) {
	for _, list := range [][]job{b.settled, b.failed} {
		for _, j := range list {
			delete(q.known, j.ref)
		}
	}
	q.counts.Failed += uint64(len(b.failed))
	q.waiting = append(slices.Clone(b.deferred), q.waiting...)
	q.inFlight = b.itemJobs
}

// Applied records the results of a batch's items. An item that was out of date is evaluated again later from the job's
// current row. The error names the first item that the state machine rejected as invalid.
func (q *Queue) Applied(at int64, b *Batch, results []result.Item) (wrong error) {
	q.inFlight = nil
	for i, j := range b.itemJobs {
		item := b.Items[i]
		switch r := results[i].Refusal; {
		case r == nil:
			q.counts.Expanded++
			q.counts.Passed += item.PassedCount
			q.counts.WaitedMS += at - j.since
			delete(q.known, j.ref)
			if b.needsMore[j.ref] {
				q.Add(at, j.ref)
			}
		case r.Code == result.Aborted:
			q.retryLater(at, j)
		case r.Code == result.NotFound, r.Code == result.FailedPrecondition:
			delete(q.known, j.ref) // the job no longer fires or already has a better horizon
		default:
			q.counts.Failed++
			delete(q.known, j.ref)
			if wrong == nil {
				wrong = &WrongItem{item, r}
			}
		}
	}
	return wrong
}

// Lost schedules a retry for a batch whose command failed or has an unknown outcome.
func (q *Queue) Lost(at int64, b *Batch) {
	q.inFlight = nil
	for _, j := range b.itemJobs {
		q.retryLater(at, j)
	}
}

// retryLater schedules a job for a retry with exponential backoff.
func (q *Queue) retryLater(at int64, j job) {
	q.counts.Refused++
	j.at = at + min(retryFirst<<min(j.tries, 10), retryLast)
	j.tries++
	i, _ := slices.BinarySearchFunc(q.retries, j.at+1, func(j job, at int64) int { return int(j.at - at) })
	q.retries = slices.Insert(q.retries, i, j)
}

// Oldest returns the time at which the longest-waiting job was added. ok is false if the queue is empty.
func (q *Queue) Oldest() (at int64, ok bool) {
	for _, list := range [][]job{q.inFlight, q.waiting, q.retries} {
		for _, j := range list {
			if !ok || j.since < at {
				at, ok = j.since, true
			}
		}
	}
	return at, ok
}
