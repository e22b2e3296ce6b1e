// Package failoverepoch defines the header that keeps clients away from a region's old home after a failover.
//
// Once a cluster has failed over, its responses carry "CLUSTER_ID/EPOCH". A client sends back the highest epoch that it has seen, and
// a node of the same cluster with a lower epoch refuses the call. Malformed values are ignored on both sides.
package failoverepoch

import (
	"net/http"
	"regexp"
	"strconv"
	"sync"
)

// Header is the name of the header, in requests and in responses.
const Header = "Carillon-Failover"

// Epoch identifies a cluster's last failover. Number is 0 if there was none.
type Epoch struct {
	ClusterID string
	Number    uint64
}

// format is repeated in the TypeScript and Python SDKs.
var format = regexp.MustCompile(`^([\w-]{1,64})/([1-9]\d{0,14})$`)

// Read returns the epoch in h, or the zero value if it is missing or malformed.
func Read(h http.Header) Epoch {
	text := h.Get(Header)
	if text == "" { // the usual case, on the path of every call
		return Epoch{}
	}
	match := format.FindStringSubmatch(text)
	if match == nil {
		return Epoch{}
	}
	number, _ := strconv.ParseUint(match[2], 10, 64) // the format admits only numbers that fit
	return Epoch{match[1], number}
}

// Write adds e to h, unless there was no failover.
func (e Epoch) Write(h http.Header) {
	if e.Number > 0 {
		h.Set(Header, e.ClusterID+"/"+strconv.FormatUint(e.Number, 10))
	}
}

// Supersedes reports whether e is a later failover of the same cluster.
func (e Epoch) Supersedes(other Epoch) bool {
	return e.ClusterID == other.ClusterID && e.Number > other.Number
}

// Memory holds the highest epoch of the cluster that a client saw last. The zero value is ready, and is safe for concurrent use.
type Memory struct {
	mu      sync.Mutex
	highest Epoch
}

// Observe records the epoch in a response's headers.
func (m *Memory) Observe(response http.Header) {
	seen := Read(response)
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
func (m *Memory) Write(request http.Header) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.highest.Write(request)
}
