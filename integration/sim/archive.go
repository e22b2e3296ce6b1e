package sim

import (
	"maps"

	"github.com/carillon-scheduler/carillon/node/replica"
)

// archiveEvery is the interval between a node's rounds.
const archiveEvery = 300 * millisecond

// archiver simulates a node's archiver, so that the replicas' holds run as in production. The archive itself is only the index
// through which each shard is archived. Every start of the node makes a new one, which knows no index.
type archiver struct {
	n     *node
	known map[uint32]uint64
	// budget is the node's replica.Config.ArchiveLogBytes.
	budget uint64
	// failsUntil is when the current outage of the node's uploads ends.
	failsUntil int64
	// first has the first index of each log before the current loop iteration, and dropped the count of dropped holds.
	first   map[uint32]uint64
	dropped uint64
}

func (n *node) startArchiver(budget uint64) {
	n.archiver = &archiver{n: n, known: map[uint32]uint64{}, budget: budget, first: map[uint32]uint64{}}
	n.every(archiveEvery, n.archiver.round)
}

func (a *archiver) round() {
	n, c := a.n, a.n.c
	n.core.SetDiskLow(c.chance(50))
	if c.chance(15) {
		a.failsUntil = c.now + c.between(second, 8*second)
	}
	for _, id := range c.everyShard {
		if at, ok := n.core.Inspect(id); ok && (at.Established || at.Split.Sealed) && c.now >= a.failsUntil {
			a.upload(id)
		}
	}
	report := maps.Clone(a.known)
	for _, to := range c.nodes {
		if to != n {
			c.net.tell(n, to, func() { to.archiver.learn(report) })
		}
	}
	n.poke()
}

// upload archives the entries that a shard has applied. If some have been truncated, a base takes their place.
func (a *archiver) upload(id uint32) {
	n, c := a.n, a.n.c
	log, ok, err := replica.OpenStoredLog(n.engine, id)
	if ok {
		err = log.Scan(max(a.known[id], log.Truncated), func(index, term uint64, _ byte, _ []byte) bool {
			if committed, isKnown := c.checks.committed[[2]uint64{uint64(id), index}]; isKnown && committed != term {
				c.fail("R14: %s archives entry %d of shard %d with term %d, but term %d was committed", n, index, id, term, committed)
			}
			c.count(EntryArchived)
			return true
		})
	}
	if err != nil && !n.failed {
		c.fail("%s: %w", n, err)
	}
	if err != nil || !ok {
		return
	}
	n.after(c.between(millisecond, archiveEvery), func() {
		c.checks.archived[id] = max(c.checks.archived[id], log.Applied)
		a.learn(map[uint32]uint64{id: log.Applied})
	})
}

func (a *archiver) learn(report map[uint32]uint64) {
	for _, id := range a.n.c.everyShard {
		a.known[id] = max(a.known[id], report[id])
		a.n.core.Archived(id, a.known[id])
	}
	a.n.poke()
}

func (a *archiver) beforeTurn() {
	clear(a.first)
	for _, id := range a.n.c.everyShard {
		if at, ok := a.n.core.Inspect(id); ok {
			a.first[id] = at.LogFirst
		}
	}
}

// afterTurn checks R14: a loop iteration truncates only archived entries, unless the hold was dropped, and holds fit their budget.
func (a *archiver) afterTurn() {
	n, c := a.n, a.n.c
	held := uint64(0)
	for _, id := range c.everyShard {
		at, _ := n.core.Inspect(id)
		if first, existed := a.first[id]; existed {
			held += at.HeldLogBytes
			if at.LogFirst > max(first, c.checks.archived[id]+1) && !at.Hold.Dropped {
				c.fail("R14: %s has truncated shard %d through %d, but the archive ends at %d", n, id, at.LogFirst-1, c.checks.archived[id])
			}
		}
	}
	if held > a.budget {
		c.fail("R14: %s holds %d bytes, and its budget is %d", n, held, a.budget)
	}
	for ; a.dropped < n.core.Counters().HoldsDropped; a.dropped++ {
		c.count(HoldDropped)
	}
}
