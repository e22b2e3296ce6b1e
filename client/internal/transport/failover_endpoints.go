package transport

import (
	"fmt"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// The failover files choose the node that receives a client's calls. They track the address in use, and each node's health and version.
// Package client supplies the probes.

// Endpoints tracks which of a cluster's addresses is in use. The client uses one until
// it is unavailable and then moves to the next. Unless it is at the leader, it periodically
// probes the first address and switches back if it is healthy; otherwise a rolling
// restart would leave all clients on the same node. It is safe for concurrent use.
type Endpoints struct {
	// URLs must not be modified.
	URLs []*url.URL
	used atomic.Uint32

	mu sync.Mutex
	// nextProbe is when the first endpoint is probed next, and returnedAt is when the
	// client last switched back to it. If it fails again soon after that, probeDelay
	// grows.
	nextProbe, returnedAt time.Time
	probeDelay            time.Duration
	// avoidUntil holds, for each endpoint, the time until which failovers skip it.
	avoidUntil []time.Time
}

// After a failover, the first endpoint is probed every MinProbeDelay. The delay
// doubles, up to maxProbeDelay, each time the endpoint fails again within
// maxProbeDelay of the client's return to it.
const (
	MinProbeDelay = 30 * time.Second
	maxProbeDelay = 5 * time.Minute
)

// avoidFor is how long failovers skip a node that was unreachable or isolated.
const avoidFor = 5 * time.Second

// ParseEndpoints parses a list of addresses. Those without a scheme get the given one.
func ParseEndpoints(address, scheme string) (*Endpoints, error) {
	e := new(Endpoints)
	for part := range strings.SplitSeq(address, ",") {
		part = strings.TrimSpace(part)
		if !strings.Contains(part, "://") {
			part = scheme + "://" + part
		}
		u, err := url.Parse(part)
		if err != nil {
			return nil, fmt.Errorf("parse address: %w", err)
		}
		if u.Scheme != "http" && u.Scheme != "https" || u.Host == "" {
			return nil, fmt.Errorf("parse address %q: want host:port or http(s)://host:port", part)
		}
		u.Path = strings.TrimSuffix(u.Path, "/")
		e.URLs, e.avoidUntil = append(e.URLs, u), append(e.avoidUntil, time.Time{})
	}
	return e, nil
}

// Current returns the index of the endpoint in use.
func (e *Endpoints) Current() uint32 { return e.used.Load() }

// ProbeIsDue reports whether the caller should probe the first endpoint now. If so, it
// schedules the next probe, so that only one caller gets true.
func (e *Endpoints) ProbeIsDue(now time.Time) bool {
	if e.Current() == 0 {
		return false
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if now.Before(e.nextProbe) {
		return false
	}
	e.nextProbe = now.Add(e.probeDelay)
	return true
}

// goBack switches back to the first endpoint after a successful probe.
func (e *Endpoints) goBack(now time.Time) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.used.Store(0)
	e.returnedAt = now
}

// After returns the other endpoints, starting with the one that follows index.
func (e *Endpoints) After(index uint32) []uint32 {
	others := make([]uint32, len(e.URLs)-1)
	for i := range others {
		others[i] = (index + 1 + uint32(i)) % uint32(len(e.URLs))
	}
	return others
}

// Avoid makes failovers skip an unreachable or isolated endpoint for a while. Otherwise
// the election that follows its loss would send the client around the list and back to it.
func (e *Endpoints) Avoid(index uint32, now time.Time) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.avoidUntil[index] = now.Add(avoidFor)
}

func (e *Endpoints) avoids(index uint32, now time.Time) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return now.Before(e.avoidUntil[index])
}

// successor returns the next endpoint that is not avoided, which may be index itself. If
// all are avoided, they take turns.
func (e *Endpoints) successor(index uint32, now time.Time) uint32 {
	e.mu.Lock()
	defer e.mu.Unlock()
	candidates := append(e.After(index), index)
	return candidates[max(0, slices.IndexFunc(candidates, func(i uint32) bool { return !now.Before(e.avoidUntil[i]) }))]
}

// Leave fails over from the endpoint at index, unless another call already did.
func (e *Endpoints) Leave(index uint32, now time.Time) { e.move(index, e.successor(index, now), now) }

// move switches to another endpoint, if from is still in use.
func (e *Endpoints) move(from, to uint32, now time.Time) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if from == to || !e.used.CompareAndSwap(from, to) || from != 0 {
		return
	}
	if e.probeDelay = min(2*e.probeDelay, maxProbeDelay); e.probeDelay == 0 || now.Sub(e.returnedAt) > maxProbeDelay {
		e.probeDelay = MinProbeDelay
	}
	e.nextProbe = now.Add(e.probeDelay)
}
