package fsm

import "cmp"

// The state machine's own limits. Package rpc first checks stricter ones, with
// friendlier messages. These hold for any log entry, so that no input can break a key,
// overflow a time or make an entry unbounded.
const (
	maxNameBytes    = 256
	maxPayloadBytes = 4 << 20
	// MaxRequeuedBytes bounds the payloads that one requeue by ids writes: each execution gets its own copy.
	MaxRequeuedBytes = maxPayloadBytes
	// MaxResultBytes bounds a completion's result; a larger one fails its attempt.
	MaxResultBytes   = 256 << 10
	maxErrorBytes    = 4 << 10
	maxProgressBytes = 64 << 10
	maxPriority      = 9

	// MaxBatch is the most items of one command, and the most rows that a bulk step or an advance works on.
	MaxBatch = 1000
	// LeastJobBytes is the minimum size charged for a create where new work is
	// measured in bytes, since small jobs all cost about the same.
	LeastJobBytes = 200
	// maxOccurrences is the most occurrences of one recurring job that one timer makes.
	maxOccurrences = 100
	// maxKeptAttempts is how many attempts a row keeps: the first half and the last half.
	maxKeptAttempts = 40
	// maxKeptRequeues is how many of the latest requeues a row records.
	maxKeptRequeues = 10
	// inlineResume is how many held executions a resume moves itself; a task moves the others.
	inlineResume = 100
	// maxFindRows limits the search for a job's live executions before its stop marker
	// is removed. An entry that has read this many rows leaves further sweeping to the
	// next one.
	maxFindRows = 10_000
	// maxHintRows bounds the leader's search for them when a job is deleted.
	maxHintRows = 100_000
	// maxStreamReads limits the search for ready executions outside their job's own
	// stream, over all lookups of one read. It covers 10,000 streams of a tenant. See
	// finder.ready for the consequences.
	maxStreamReads = 20_000
	// maxListSeeks limits the seeks that a page of a tenant's executions spends on
	// finding its streams. If there are more, it scans the whole backlog.
	maxListSeeks = 1000
	// maxSelectors is how many labels a pause rule names at most.
	maxSelectors = 16
	// maxPageBytes ends a page of executions, whose results and progress may be large.
	maxPageBytes = 8 << 20

	// inlinePayloadBytes is the largest payload that is stored inline. A larger one
	// gets a blob row.
	inlinePayloadBytes = 1 << 10

	minuteMS = 60_000
	hourMS   = 60 * minuteMS
	dayMS    = 24 * hourMS

	// maxInstantMS is the last instant of the year 9999.
	maxInstantMS  = 253_402_300_799_999
	maxDurationMS = 200 * 366 * dayMS

	// missedAfterMS is how late an occurrence must be to count as missed and follow
	// its job's catch-up policy.
	missedAfterMS = minuteMS
	// recordKeptMS is how long idempotency records, tombstones and ended tasks are kept.
	recordKeptMS = dayMS
	// leaseEndGrainMS is the minimum delay of a lease-end timer that is rescheduled
	// for leases that are still valid.
	leaseEndGrainMS = 50

	defaultLeaseMS         = 30_000
	maxLeaseMS             = dayMS
	defaultRetentionMS     = 3 * dayMS
	defaultDeadRetentionMS = 30 * dayMS
	// maxRetentionMS keeps the live hour buckets of history at 64 or fewer.
	maxRetentionMS = 400 * dayMS
	maxRetryMS     = 366 * dayMS
)

// stepLimit returns how many rows a command with this limit may work on. Zero means MaxBatch.
func stepLimit(limit uint32) int { return int(min(cmp.Or(limit, MaxBatch), MaxBatch)) }
