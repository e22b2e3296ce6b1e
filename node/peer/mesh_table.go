package peer

import (
	"maps"
	"slices"
	"time"
)

// A PathTable chooses the path on which a node connects to each of the others: directly, or through relays when the direct link is cut. The
// code in mesh.go carries out its probes on real connections, and the simulation on virtual ones.
//
// Nothing is exchanged while all paths work. When a peer stops responding, the node probes its current path and the paths through the peers
// that it still reaches. For example, after the link between a and b is cut:
//
//	  0 ms  a probes b directly, and gets no response
//	100 ms  a probes b through c, which succeeds
//	200 ms  a second probe through c succeeds
//	300 ms  so does a third, while the direct one still waits: a now connects to b through c
//
// A slow peer delays the probes on all paths alike, and any success of the current path ends the search, so load alone changes no path. The
// node that connects chooses the whole path and a relay only makes direct connections, so there can be no loops.
//
// A PathTable has no goroutines, clock or locks.

const (
	// SilenceLimit is how long a peer may fail to respond before the caller should call Doubt.
	SilenceLimit = 500 * time.Millisecond
	// pathTickInterval is how often Tick must be called while Busy reports true.
	pathTickInterval = 100 * time.Millisecond
	// PathProbeTimeout is how long the caller waits for a probe, for each link of its path.
	PathProbeTimeout = 2 * time.Second
	// maxRelays is the length of the longest path.
	maxRelays = 3

	// slowTicks is the longest pause between two rounds of a search, and the pause between the probes of a link that is cut.
	slowTicks = 10
	// alternativesPerRound bounds the probes for a node that is down, whatever the size of the cluster.
	alternativesPerRound = 3
	// probesToSwitch consecutive successes replace a path that does not work. probesToReturn replace a relayed path that does work,
	// and are more so that a lossy link stays unused.
	probesToSwitch = 3
	probesToReturn = 5
	// lostTicks is how long a search runs before it reports PathLost. abandonTicks is how long it continues without a call of Doubt.
	lostTicks    = 30
	abandonTicks = 40
)

// Path lists the addresses of the relays to a node, nearest first. It is empty for a direct connection, and is never modified.
type Path []string

// Scale extends a timeout for one link to the whole path. Every relay adds a handshake.
func (p Path) Scale(timeout time.Duration) time.Duration { return time.Duration(1+len(p)) * timeout }

func (p Path) equal(other Path) bool { return slices.Equal(p, other) }

// pathProbe asks the caller to make a connection to Addr on Path, and to report the result to PathTable.Probed.
type pathProbe struct {
	Addr string
	Path Path
	// search is the search that the probe belongs to, or nil if it checks whether a cut link has healed.
	search *search
}

// PathChange says what a probe means for the existing connections to its address.
type PathChange int

const (
	// PathUnchanged means that they can stay.
	PathUnchanged PathChange = iota
	// PathRerouted means that their path is broken, and that a new one works.
	PathRerouted
	// PathHealed means that their path still works, and that the direct link does again.
	PathHealed
	// PathLost means that no path has worked for three seconds. The path is direct again, because that is the cheapest to retry.
	PathLost
)

// PathTable holds one node's paths by address. The zero value is ready to use.
type PathTable struct {
	routes map[string]*route
	// now counts the calls of Tick. Time in which the process was paused therefore counts against no peer.
	now int
}

type route struct {
	path Path
	// reachable is set while the path is known to work, which makes the node eligible as a relay.
	reachable bool
	search    *search
	// due is the earliest tick for the next search.
	due int
	// returnDue is the tick of the next direct probe while the path is relayed. directSuccesses counts the consecutive successes of
	// those probes, and probingDirect is set while one is in flight.
	returnDue, directSuccesses int
	probingDirect              bool
}

// search is the state of the search for a working path. Its times are in ticks.
type search struct {
	began, doubted, due int
	rounds              int
	reportedLost        bool
	// probing lists the paths with a probe in flight. They get no second one, which would only add to the load of a slow peer.
	probing []Path
	// candidate is the other path that has succeeded the given number of times.
	candidate Path
	successes int
}

func (t *PathTable) route(addr string) *route {
	if t.routes == nil {
		t.routes = map[string]*route{}
	}
	if t.routes[addr] == nil {
		t.routes[addr] = &route{}
	}
	return t.routes[addr]
}

// Path returns the path for new connections to addr.
func (t *PathTable) Path(addr string) Path {
	if r := t.routes[addr]; r != nil {
		return r.path
	}
	return nil
}

// Reached records that addr has responded on its current path.
func (t *PathTable) Reached(addr string) { t.route(addr).reachable = true }

// Forget removes an address that is no longer used.
func (t *PathTable) Forget(addr string) { delete(t.routes, addr) }

// Doubt starts or prolongs the search for a path to addr.
func (t *PathTable) Doubt(addr string) {
	r := t.route(addr)
	if r.search == nil {
		r.search = &search{began: t.now, due: r.due}
	}
	r.search.doubted = t.now
}

// Busy reports whether Tick has anything to do.
func (t *PathTable) Busy() bool {
	for _, r := range t.routes {
		if r.search != nil || len(r.path) > 0 || r.due > t.now {
			return true
		}
	}
	return false
}

// Tick advances the time by pathTickInterval and returns the probes to start.
func (t *PathTable) Tick() (probes []pathProbe) {
	t.now++
	addrs := slices.Sorted(maps.Keys(t.routes))
	for _, addr := range addrs {
		r := t.routes[addr]
		switch s := r.search; {
		case s == nil:
		case t.now-s.doubted > abandonTicks:
			r.search = nil
		case t.now >= s.due:
			for _, path := range t.nextRound(addr, addrs) {
				probes = append(probes, pathProbe{Addr: addr, Path: path, search: s})
			}
		}
		if len(r.path) > 0 && t.now >= r.returnDue && !r.probingDirect {
			r.returnDue, r.probingDirect = t.now+slowTicks, true
			probes = append(probes, pathProbe{Addr: addr})
		}
	}
	return probes
}

// nextRound returns the paths to probe in a round of the search for addr. The first round probes only the current path, which is
// all that it takes if the peer was merely slow.
func (t *PathTable) nextRound(addr string, addrs []string) []Path {
	r := t.routes[addr]
	s, paths := r.search, []Path{r.path}
	switch {
	case s.successes > 0:
		paths = append(paths, s.candidate)
	case s.rounds > 0:
		r.reachable = false
		all := t.alternatives(addr, addrs)
		for i := range min(len(all), alternativesPerRound) {
			paths = append(paths, all[((s.rounds-1)*alternativesPerRound+i)%len(all)])
		}
	}
	s.rounds++
	s.due = t.now + min(s.rounds, slowTicks)
	paths = slices.DeleteFunc(paths, func(p Path) bool { return slices.ContainsFunc(s.probing, p.equal) })
	s.probing = append(s.probing, paths...)
	return paths
}

// alternatives returns the paths to addr other than its current one, shortest first.
func (t *PathTable) alternatives(addr string, addrs []string) []Path {
	paths := []Path{nil}
	for _, relay := range addrs {
		if r := t.routes[relay]; r.reachable && len(r.path) < maxRelays {
			paths = append(paths, append(slices.Clone(r.path), relay))
		}
	}
	slices.SortStableFunc(paths, func(a, b Path) int { return len(a) - len(b) })
	return slices.DeleteFunc(paths, func(p Path) bool { return slices.Contains(p, addr) || p.equal(t.Path(addr)) })
}

// Probed records the result of a probe.
func (t *PathTable) Probed(p pathProbe, ok bool) PathChange {
	r := t.routes[p.Addr]
	switch {
	case r == nil:
		return PathUnchanged
	case p.search == nil:
		return t.directProbed(r, ok)
	case p.search != r.search:
		return PathUnchanged
	}
	p.search.probing = slices.DeleteFunc(p.search.probing, p.Path.equal)
	if p.Path.equal(r.path) {
		return t.currentProbed(r, ok)
	}
	return t.alternativeProbed(r, p.Path, ok)
}

func (t *PathTable) directProbed(r *route, ok bool) PathChange {
	r.probingDirect = false
	if r.directSuccesses++; !ok || len(r.path) == 0 {
		r.directSuccesses = 0
	}
	if r.directSuccesses < probesToReturn {
		return PathUnchanged
	}
	t.use(r, nil)
	return PathHealed
}

func (t *PathTable) currentProbed(r *route, ok bool) PathChange {
	if ok {
		t.use(r, r.path)
	} else if s := r.search; t.now-s.began >= lostTicks && !s.reportedLost && s.successes == 0 {
		s.reportedLost, r.path = true, nil
		return PathLost
	}
	return PathUnchanged
}

func (t *PathTable) alternativeProbed(r *route, path Path, ok bool) PathChange {
	s := r.search
	if s.successes > 0 && !path.equal(s.candidate) {
		return PathUnchanged
	}
	if !ok {
		s.successes = 0
		return PathUnchanged
	}
	s.candidate, s.due = path, t.now
	if s.successes++; s.successes < probesToSwitch {
		return PathUnchanged
	}
	t.use(r, path)
	return PathRerouted
}

// use ends the search with a path that works. The peer then has SilenceLimit to respond before the next search.
func (t *PathTable) use(r *route, path Path) {
	if !path.equal(r.path) {
		r.path, r.directSuccesses = path, 0
	}
	r.search, r.reachable, r.due = nil, true, t.now+int(SilenceLimit/pathTickInterval)
}
