package backend

import (
	"maps"
	"slices"
	"sync"
)

// A Roster remembers which workers have recently called a node.
//
// Package rpc updates a node's Roster on every worker call, and package node sends it to the peers that ask for it. It lives only in
// memory, and nothing depends on it except the list of workers and the explanations of jobs. Time is an argument, in milliseconds since
// 1970.

const (
	// WorkerExpiryMS is how long a worker is remembered after its last call, and a queue after the worker last claimed from it.
	WorkerExpiryMS = 5 * 60 * 1000
	// maxRosterNames bounds a table. Each worker counts once, and once more for each of its queues.
	maxRosterNames = 25_000
	// sweepEveryMS is the minimum time between two searches for expired entries during calls.
	sweepEveryMS = 10_000
)

// WorkerContact is a worker as one node knows it.
type WorkerContact struct {
	Name string
	// Queues is sorted. It is empty if the worker has only sent heartbeats and results to this node.
	Queues []string
	// LastMS is the time of the last call, or the current time while a claim is waiting.
	LastMS        int64
	WaitingClaims int
}

// RosterReport is one node's list of workers.
type RosterReport struct {
	Node string
	// Missing is set if the node did not send a list.
	Missing  bool
	Contacts []WorkerContact
	// Incomplete is set if the table was recently too full to record a worker or a queue.
	Incomplete bool
}

// Roster is a bounded set of workers whose entries expire. It is safe for concurrent use, and the zero value is ready.
type Roster struct {
	mu      sync.Mutex
	workers map[string]*entry
	// names is the size that maxRosterNames bounds.
	names int
	// nextSweepMS is the earliest time of the next sweep, and fullUntilMS the time until which reports are incomplete.
	nextSweepMS, fullUntilMS int64
}

type entry struct {
	lastMS, lastClaimMS int64
	waiting             int
	// queues maps each queue to the time of the last claim from it.
	queues map[string]int64
}

// Seen records a heartbeat or a result. It ignores a worker that gave no name.
func (t *Roster) Seen(worker string, nowMS int64) {
	if worker == "" {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.touch(worker, nowMS)
}

// BeginClaim records a claim. If it returns true, the claim counts as waiting, and the caller must call EndClaim when it ends.
func (t *Roster) BeginClaim(worker string, queues []string, waits bool, nowMS int64) (isWaiting bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.touch(worker, nowMS)
	if e == nil {
		return false
	}
	e.lastClaimMS = e.lastMS
	for _, queue := range queues {
		if _, known := e.queues[queue]; known || t.reserve(nowMS) {
			e.queues[queue] = e.lastMS
		}
	}
	if waits {
		e.waiting++
	}
	return waits
}

// EndClaim records the end of a waiting claim.
func (t *Roster) EndClaim(worker string, nowMS int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.workers[worker] // an entry with a waiting claim never expires
	e.waiting--
	e.lastMS = max(e.lastMS, nowMS)
}

// Report lists the workers by name. The caller fills in Node.
func (t *Roster) Report(nowMS int64) RosterReport {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.sweep(nowMS)
	report := RosterReport{Incomplete: nowMS < t.fullUntilMS}
	for _, name := range slices.Sorted(maps.Keys(t.workers)) {
		e := t.workers[name]
		contact := WorkerContact{Name: name, Queues: slices.Sorted(maps.Keys(e.queues)), LastMS: e.lastMS, WaitingClaims: e.waiting}
		if e.waiting > 0 {
			contact.LastMS = nowMS
		}
		report.Contacts = append(report.Contacts, contact)
	}
	return report
}

// touch returns a worker's entry with its time updated, or nil if the worker is new and the table is full.
func (t *Roster) touch(worker string, nowMS int64) *entry {
	if nowMS >= t.nextSweepMS {
		t.sweep(nowMS)
	}
	e := t.workers[worker]
	if e == nil {
		if !t.reserve(nowMS) {
			return nil
		}
		if t.workers == nil {
			t.workers = map[string]*entry{}
		}
		e = &entry{queues: map[string]int64{}}
		t.workers[worker] = e
	}
	e.lastMS = max(e.lastMS, nowMS)
	return e
}

// reserve takes the space for one name, and reports whether there was any.
func (t *Roster) reserve(nowMS int64) bool {
	if t.names == maxRosterNames {
		t.fullUntilMS = nowMS + WorkerExpiryMS
		return false
	}
	t.names++
	return true
}

// sweep removes expired workers and queues. A queue's age is measured from the worker's last claim, so that a worker that is too
// busy to claim keeps its queues.
func (t *Roster) sweep(nowMS int64) {
	t.nextSweepMS = nowMS + sweepEveryMS
	for name, e := range t.workers {
		if e.waiting == 0 && nowMS-e.lastMS >= WorkerExpiryMS {
			t.names -= 1 + len(e.queues)
			delete(t.workers, name)
			continue
		}
		for queue, claimedMS := range e.queues {
			if e.lastClaimMS-claimedMS >= WorkerExpiryMS {
				t.names--
				delete(e.queues, queue)
			}
		}
	}
}
