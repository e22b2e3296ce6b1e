package peer

import "time"

// Limits on the length of the cluster secret, in bytes.
const (
	minSecret = 16
	maxSecret = 64 << 10
)

// Limits of the Mux. A connection is pending until its protocol is known.
const (
	// helloTimeout is how long a connection may stay pending, including the TLS handshake.
	helloTimeout = 10 * time.Second
	// MaxPending is the default limit on connections whose protocol is not yet known. One more closes the oldest.
	MaxPending = 1024
	// maxBacklog is the default limit on connections that wait to be accepted from each of the Mux's listeners.
	maxBacklog = 1024
	// warningInterval is the minimum time between two warnings of a warnLimiter.
	warningInterval = 10 * time.Second
)

// Size limits of the wire format, in bytes.
const (
	// maxStoreName bounds the name of a store, a uuid in hexadecimal.
	maxStoreName = 64
	maxHello     = 1 << 10
	maxHeartbeat = 1 << 10
	// MaxMessage bounds the payload of SendMessage, in bytes.
	MaxMessage = 1 << 20
	maxFrame   = 64 << 20
	// frameSplit is the size above which a frame's messages are split into several frames, so that heartbeats can be sent
	// in between and the receiver buffers less.
	frameSplit = 1 << 20
)

// Limits of each peer's send queue. Items that do not fit are dropped. The batch that the writer has already taken, which
// can be equally large, does not count.
const (
	maxQueuedBytes = 16 << 20
	maxQueuedItems = 4096
)

// Settings of ProtoFrames connections.
const (
	redialMin = 50 * time.Millisecond
	redialMax = time.Second
	// writeBatchBytes is how many queued bytes are collected for one write.
	writeBatchBytes = 64 << 10
	readBuffer      = 64 << 10
	writeTimeout    = 3 * time.Second
	// ackTimeout is how long a connection is kept when the peer acknowledges none of its heartbeats. After a network
	// outage a new connection works at once, whereas the old one waits for the kernel's long retransmission backoff.
	ackTimeout = 3 * time.Second
	// incomingTimeout closes an incoming connection on which nothing has arrived for this long, not even a heartbeat.
	incomingTimeout = 10 * time.Second
	// maxUnknownStores limits the connections from stores that are not, or not yet, peers.
	maxUnknownStores = 64
	// redialWarningInterval is the minimum time between two warnings that a peer is still unreachable.
	redialWarningInterval = time.Minute
)

// Settings of heartbeats and failure detection.
const (
	heartbeatInterval = 200 * time.Millisecond
	// checkInterval is how often peers are checked once one of them has been unresponsive or stalled for more than
	// healthyLimit. It bounds how late a suspicion is raised.
	checkInterval = heartbeatInterval / 2
	healthyLimit  = heartbeatTimeout / 2
	// heartbeatTimeout is how long a peer may go without sending a heartbeat before it is suspect.
	heartbeatTimeout = time.Second
	// stallTimeout is how long a peer's replica loop or disk may be stalled before it is suspect.
	stallTimeout = 1500 * time.Millisecond
	// flapWindow is how soon a suspect must recover for the suspicion to count as a flap. Such a peer would not have been
	// suspected with a doubled timeout, allowing for one heartbeat interval and the delays of an overloaded machine.
	flapWindow = 2 * heartbeatTimeout
	// A peer that flaps flapsToDouble times within doubledFor has its timeouts doubled for the next doubledFor.
	flapsToDouble = 3
	doubledFor    = 10 * time.Minute
	// pauseLimit is the gap between two checks above which this process assumes that it was paused itself, and disregards
	// the heartbeats that it has missed so far.
	pauseLimit = 2 * heartbeatInterval
	// clockSamples is the number of recent heartbeats from which a peer's clock offset is estimated.
	clockSamples = 8
	// maxRoundTrip is the longest round trip that is accepted as a clock sample.
	maxRoundTrip = 10 * time.Second
)

// Limits of the Mesh.
const (
	// maxTunnels limits the connections that a node relays. A pair of nodes needs about ten.
	maxTunnels = 1024
	// destinationExpiry is how long an address is remembered after its last connection.
	destinationExpiry = 10 * time.Minute
)

// Dial timeouts and settings of the HTTP client.
const (
	// dialTimeout covers the dial, TLS handshake and hello of a ProtoFrames connection.
	dialTimeout = time.Second
	// regionsDialTimeout replaces it in a cluster with regions, where each of the three round trips can take 300 ms. It also applies
	// within a region, because a node of the other one may relay the connection.
	regionsDialTimeout = 1500 * time.Millisecond
	// callTimeout covers the dial and TLS handshake of a snapshot transfer or an HTTP request.
	callTimeout = 2 * time.Second
	// An HTTP/2 connection that has received nothing for pingAfter is pinged, and is closed if there is no reply within
	// pingTimeout. Request deadlines can be too long to detect a dead connection.
	pingAfter           = 2 * time.Second
	pingTimeout         = 2 * time.Second
	idleCallsTimeout    = 90 * time.Second
	maxIdleCalls        = 64
	maxIdleCallsPerPeer = 2
)
