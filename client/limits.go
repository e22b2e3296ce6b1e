package client

import (
	"time"

	"github.com/carillon-scheduler/carillon/internal/base/truncate"
)

// DefaultTimeout is the timeout, including retries, of calls whose context has no
// deadline.
const DefaultTimeout = 30 * time.Second

// MaxProgress is the maximum size in bytes of a value passed to
// [Execution.SetProgress].
const MaxProgress = 16 << 10

// MaxResult is the maximum size in bytes of a handler's result, 256 KiB. With a larger
// one the attempt still succeeds, but the result is truncated: text keeps its beginning
// and end around a line that counts the omitted bytes, and binary data is replaced by
// that line. [ResultOf] reports it.
const MaxResult = truncate.MaxResult

const (
	// tryTimeout limits one try of a call, so that a frozen node costs one try rather
	// than the whole call. Clock advances, bulk operations and verification wait for
	// work on the server and get longer.
	tryTimeout          = 10 * time.Second
	advanceTimeout      = 25 * time.Second
	taskTimeout         = 2 * time.Minute
	verificationTimeout = 15 * time.Minute

	// probeTimeout is how long a node has to respond to a probe. It matches how long
	// its peers wait before they suspect it.
	probeTimeout = time.Second
	// majorityTimeout limits each try of askMajority. A node waits two seconds for a peer.
	majorityTimeout = 3 * time.Second

	// The delay between tries doubles from firstDelay to lastDelay, plus up to 50%
	// jitter.
	firstDelay = 20 * time.Millisecond
	lastDelay  = 2 * time.Second
	// lastTryMargin is how long before its deadline a call that waits for a leader is tried for the last time.
	lastTryMargin = 500 * time.Millisecond

	// The retry budget allows retries after overload for a tenth of all calls, plus
	// one per second. See budget.
	budgetPerCall   = 0.1
	budgetPerSecond = 1.0
	budgetMax       = 10.0

	// maxResponseBytes limits the size of a response. A full Claim response is 32 MiB.
	maxResponseBytes = 48 << 20
	// maxErrorBytes is how much of an attempt's error text the server stores.
	maxErrorBytes = 4096
	// maxBeats limits the number of executions in one Heartbeat request.
	maxBeats = 1000
	// maxBeatProgress limits the bytes of progress in one Heartbeat request, so that
	// leases do not depend on a large request.
	maxBeatProgress = 1 << 20
	// logDelay is the minimum interval between heartbeats with log lines, and maxBeatLogs limits
	// their size. It exceeds what one attempt can have buffered.
	logDelay    = time.Second
	maxBeatLogs = 128 << 10
	// progressDelay is the minimum interval between heartbeats sent for new progress.
	progressDelay = time.Second

	// slotsLinger is how long a busy worker waits for more slots to free up, so that
	// it does not claim executions one by one.
	slotsLinger = 10 * time.Millisecond
	// Before an exchange it waits a round trip, within these bounds, for all of them.
	minExchangeLinger = time.Millisecond
	maxExchangeLinger = 20 * time.Millisecond
	// maxExchangeBytes keeps exchanges well within the limits of the server and of common proxies.
	maxExchangeBytes = 256 << 10
	// A worker uses separate calls for this long after an exchange has failed, or has been refused.
	exchangeFailurePause = time.Second
	exchangeRefusalPause = time.Minute
	// gateDelay is how long to wait before calling a Gate again that admitted nothing.
	gateDelay = time.Second
	// denialLogInterval is how often a worker repeats that its claims are denied.
	denialLogInterval = time.Minute
	// drainTimeout is the minimum time for which a stopping worker retries completions
	// after its last handler has returned.
	drainTimeout = 10 * time.Second
	// recordGrace is how long a journal write is still tried once the handler's context has ended.
	recordGrace = 5 * time.Second
	// A success waits at most successFlushTimeout for the attempt's last checkpoint to be
	// stored. Other outcomes wait for flushTimeout, or one heartbeat interval if that is longer.
	successFlushTimeout = time.Second
	flushTimeout        = 30 * time.Second
)

// Batching limits for creates, completions, journal writes and last checkpoints. A batch costs a log entry in every shard
// that it touches, so a few large ones are much cheaper for the server than many small ones.
var (
	createLimits     = mergeLimits{Items: 1000, Bytes: 8 << 20, Linger: 20 * time.Millisecond, Gap: time.Millisecond, InFlight: 8}
	completionLimits = mergeLimits{Items: 1000, Bytes: 8 << 20, Linger: 10 * time.Millisecond, Gap: time.Millisecond, Hold: 50 * time.Millisecond, InFlight: 4}
	journalLimits    = mergeLimits{Items: 1000, Bytes: 3 << 20, Linger: 10 * time.Millisecond, Gap: time.Millisecond, InFlight: 8}
	flushLimits      = mergeLimits{Items: maxBeats, Bytes: maxBeatProgress, Linger: 10 * time.Millisecond, InFlight: 4}
)
