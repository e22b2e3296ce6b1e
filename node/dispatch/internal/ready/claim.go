package ready

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/carillon-scheduler/carillon/node/dispatch/internal/timers"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Claim holds the picks of one command. From the first Take until Claimed or PutBack, it is in flight and must not be copied.
type Claim struct {
	picks []pick
	// keys is memory for the keys of timers.
	keys []byte
	// order has the index in picks of each of the command's picks.
	order []int
}

// pick is a ready row or a due timer that has been picked for a claim in flight.
type pick struct {
	level *Level
	// For a timer, the entry has the timer's key, and no prefix.
	entry
	timer       timers.Ref
	fairnessKey string
	// counted means that the pick counts against the shard's permits.
	counted bool
}

func (p *pick) isTimer() bool { return p.timer != timers.Ref{} }

func (p *pick) count(by int) {
	if sq := p.level.sq; p.counted {
		sq.shard.permits.CountPicked(sq.queue.name, p.tenant, p.fairnessKey, by)
	}
}

// copyKey returns a copy of a timer's key. The copies share memory, of which there is enough for n more when it has to grow.
func (c *Claim) copyKey(key []byte, n int) []byte {
	if len(key) > cap(c.keys)-len(c.keys) {
		c.keys = make([]byte, 0, n*len(key))
	}
	c.keys = append(c.keys, key...)
	return slices.Clip(c.keys[len(c.keys)-len(key):])
}

// AppendTimers appends the timers that the claim has picked.
func (c *Claim) AppendTimers(to []timers.Ref) []timers.Ref {
	for i := range c.picks {
		if p := &c.picks[i]; p.isTimer() {
			to = append(to, p.timer)
		}
	}
	return to
}

// end removes the claim from those in flight, and returns its timers that have not fired to their flows. The rest of its round may be in a
// later entry, and a load until then must find the keys that are still ready.
func (c *Claim) end() {
	sh := c.picks[0].level.sq.shard
	at := slices.Index(sh.claims, c)
	sh.claims = slices.Delete(sh.claims, at, at+1)
	// All picks are uncounted before a limit is rechecked, because the leased ones already count as running.
	for i := range c.picks {
		p := &c.picks[i]
		p.count(-1)
		if p.isTimer() {
			sh.timers.PutBack(p.timer)
			p.level.executions++
			p.level.sq.queue.heads++
		}
	}
	sh.SyncDue()
}

// eachPick calls fn for every pick of lvl in a claim that has no result yet.
func (sh *Shard) eachPick(lvl *Level, fn func(*pick)) {
	for _, c := range sh.claims {
		for i := range c.picks {
			if c.picks[i].level == lvl {
				fn(&c.picks[i])
			}
		}
	}
}

// Command builds a command with the picks. If it has timers, its picks are sorted by due time. That keeps the order of each flow, and lets
// the replicas read the rows as they are stored.
func (c *Claim) Command() *storagev1.Claim {
	cmd := &storagev1.Claim{Picks: make([][]byte, len(c.picks))}
	c.order = make([]int, len(c.picks))
	for i := range c.picks {
		c.order[i] = i
		if p := &c.picks[i]; p.isTimer() && !slices.Contains(cmd.Queues, p.level.sq.queue.name) {
			cmd.Queues = append(cmd.Queues, p.level.sq.queue.name)
		}
	}
	if len(cmd.Queues) > 0 {
		slices.SortFunc(c.order, func(a, b int) int {
			if order := cmp.Compare(c.picks[a].DueMS, c.picks[b].DueMS); order != 0 {
				return order
			}
			return bytes.Compare(c.picks[a].Key, c.picks[b].Key)
		})
	}
	for i, at := range c.order {
		cmd.Picks[i] = c.picks[at].Key
	}
	return cmd
}

// InFairOrder undoes the sorting of the picks, provided that each has its lease.
func (c *Claim) InFairOrder(leases []*storagev1.Execution) []*storagev1.Execution {
	if len(leases) != len(c.order) {
		return leases
	}
	sorted := make([]*storagev1.Execution, len(leases))
	for i, at := range c.order {
		sorted[at] = leases[i]
	}
	return sorted
}
