package route

import "time"

// These limits are not configurable.
const (
	// maxAttempts is how often a command is sent: once, plus two redirects.
	maxAttempts = 3
	// attemptTimeout bounds one call to a peer, so that a dead peer does not use up the caller's deadline.
	attemptTimeout = 2 * time.Second
	// responseMargin is how long before the caller's deadline a node responds with the outcomes that it has.
	responseMargin = 100 * time.Millisecond
	// maxCallsPerPeer bounds the calls in flight to one peer. Further calls wait up to attemptTimeout for a slot.
	maxCallsPerPeer = 512
	// maxCallCommands and maxCallBytes bound the commands in one call. Larger batches are split into concurrent calls.
	maxCallCommands = 1024
	maxCallBytes    = 4 << 20
	// maxHandovers bounds the leaderships that one call hands over.
	maxHandovers = 1024
	// maxResponseBytes bounds the response to a poll. Leases that do not fit are released.
	maxResponseBytes = 32 << 20
	// maxMessageBytes bounds a message on either side. The largest are the outcomes of maxCallCommands commands.
	maxMessageBytes = 128 << 20
	// bufferedBytes is the size of the HTTP server's write buffer. A response up to this size is not sent until the handler
	// returns.
	bufferedBytes = 4 << 10

	// failuresToTrip consecutive failures open a peer's breaker, for minCoolDown at first and maxCoolDown at most.
	failuresToTrip = 3
	minCoolDown    = 200 * time.Millisecond
	maxCoolDown    = 2 * time.Second
	// minFailureWait is how long a call must have waited when its caller's deadline passes for the breaker to blame the peer
	// rather than a short deadline.
	minFailureWait = 500 * time.Millisecond

	// These are the retry delays suggested to callers: retryAfter when the leader changes, overloadRetryAfter when a queue
	// is full, and stoppedRetryAfter when this node is stopping.
	retryAfter         = 100 * time.Millisecond
	overloadRetryAfter = time.Second
	stoppedRetryAfter  = time.Second

	// maxEarlyEnds is how many times in a row a poll's wait may end early and empty before the poll returns nothing. That
	// happens when this node is stopping, or when other calls of the same claim come and go.
	maxEarlyEnds = 3
	// defaultMinShare is the default of PollerConfig.MinShare. Smaller shares would often leave work behind and need another poll.
	defaultMinShare = 32
	// remoteWait is how long a claim waits at another node, where hints cannot interrupt it. maxRemoteWaits bounds such claims, so that
	// they leave slots for other calls.
	remoteWait     = 100 * time.Millisecond
	maxRemoteWaits = maxCallsPerPeer / 4
	// recheckAfter is how often the other leaders are polled without a hint, once for all waiting polls of a queue. A hint
	// may have been lost, or its sender may have been unreachable at the time.
	recheckAfter = 5 * time.Second
	// disturbedRecheck replaces recheckAfter while a store is suspected. It is also how often a waiting poll then checks
	// whether this node is cut off.
	disturbedRecheck = time.Second
	// interestLinger is how long a queue stays of interest after its last poll, because workers usually poll again at once.
	interestLinger = time.Second
	// busyRecheck is how long the other leaders may go unpolled while a queue's polls find enough work on this node. No
	// hints arrive for non-blocking polls, or from a leader whose own polls are waiting.
	busyRecheck = time.Second
	// maxHintedQueues bounds the queues that are tracked. Hints for further queues are dropped, and polls find that work
	// when they start.
	maxHintedQueues = 10_000

	// claimMemory is how long a claim's id is remembered, so that a repeated first try finds its leases on other nodes. An
	// id is kept for about one to two times this long, or less when maxClaims is reached.
	claimMemory = 30 * time.Second
	// repeatWindow is for how long after a node's loss or this node's start every first try may be a repeat. Until claimMemory
	// has passed, one more of each worker may be.
	repeatWindow = 2 * time.Second
	// findTimeout is how long findLeases waits for a shard, which is longer than an election takes. The pause between its
	// queries doubles from findFirstPause to findMaxPause.
	findTimeout    = 3 * time.Second
	findFirstPause = 25 * time.Millisecond
	findMaxPause   = 200 * time.Millisecond
	// maxClaims bounds one generation of claims, of which there are two.
	maxClaims = 50_000

	// maxReleases bounds the leases queued for release on other nodes. Further leases are left to expire.
	maxReleases = 10_000
	// maxReleasesPerCall bounds the leases in one Release call.
	maxReleasesPerCall = 1_000
	// releaseGrace is how long Run keeps sending releases after it is asked to stop.
	releaseGrace = time.Second

	// rowsTimeout bounds how long a snapshot stays open for a remote reader, because it keeps overwritten rows from being
	// compacted. It is enough to count a shard of millions of rows. A reader that sends no request is dropped after
	// rowsIdleTimeout.
	rowsTimeout     = 2 * time.Minute
	rowsIdleTimeout = attemptTimeout + time.Second
	// A scan returns rows in pages that start small, because most callers want few rows.
	firstPage    = 32
	maxPage      = 1024
	maxPageBytes = 1 << 20
)
