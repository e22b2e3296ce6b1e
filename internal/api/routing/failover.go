package routing

import (
	"net/http"
	"regexp"
	"strconv"
	"sync"
)

// This file defines the header that keeps clients away from a region's old home after a failover.
//
// Once a cluster has failed over, its responses carry "CLUSTER_ID/EPOCH". A client sends back the highest epoch that it has seen, and a
// node of the same cluster with a lower epoch refuses the call. Malformed values are ignored on both sides.

// FailoverHeader is the name of the header, in requests and in responses.
const FailoverHeader = "Carillon-Failover"

// FailoverEpoch identifies a cluster's last failover. Number is 0 if there was none.
type FailoverEpoch struct {
	ClusterID string
	Number    uint64
}

// format is repeated in the TypeScript and Python SDKs.
var format = regexp.MustCompile(`^([\w-]{1,64})/([1-9]\d{0,14})$`)

// ReadFailover returns the epoch in h, or the zero value if it is missing or malformed.
func ReadFailover(h http.Header) FailoverEpoch {
	text := h.Get(FailoverHeader)
	if text == "" { // the usual case, on the path of every call
		return FailoverEpoch{}
	}
	match := format.FindStringSubmatch(text)
	if match == nil {
		return FailoverEpoch{}
	}
	number, _ := strconv.ParseUint(match[2], 10, 64) // the format admits only numbers that fit
	return FailoverEpoch{match[1], number}
}

// Write adds e to h, unless there was no failover.
func (e FailoverEpoch) Write(h http.Header) {
	if e.Number > 0 {
		h.Set(FailoverHeader, e.ClusterID+"/"+strconv.FormatUint(e.Number, 10))
	}
}

// Supersedes reports whether e is a later failover of the same cluster.
func (e FailoverEpoch) Supersedes(other FailoverEpoch) bool {
	return e.ClusterID == other.ClusterID && e.Number > other.Number
}

// FailoverMemory holds the highest epoch of the cluster that a client saw last. The zero value is ready, and is safe for concurrent use.
type FailoverMemory struct {
	mu      sync.Mutex
	highest FailoverEpoch
}

// Observe records the epoch in a response's headers.
func (m *FailoverMemory) Observe(response http.Header) {
	seen := ReadFailover(response)
	if seen.Number == 0 {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.highest.Supersedes(seen) {
		m.highest = seen
	}
}

// Write adds the recorded epoch to a request's headers.
func (m *FailoverMemory) Write(request http.Header) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.highest.Write(request)
}
