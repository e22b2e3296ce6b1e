package ready

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/timers"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Claim holds the picks of one command. From the first Take until Claimed or PutBack, it is in flight and must not be copied.
type Claim struct {
	picks []pick
	// order has the index in picks of each of the command's picks.
	order []int
}

// pick is a key that has been picked for a claim in flight.
type pick struct {
	level *Level
	entry
	fairnessKey string
	// counted means that the key counts against the shard's permits.
	counted bool
}

// isRemoved reports whether the pick names a timer whose removal has already been recorded.
func (t *pick) isRemoved() bool { return t.timer != nil && t.timer.IsRemoved() }

// Take adds at least one of the slice's picks to c, and continues up to most while another lease is sure to fit in freeBytes.
// It returns the number and size of the picks.
func (ix *Index) Take(c *Claim, s *Slice, most, freeBytes int) (n, size int) {
	if sh := s.sq.shard; len(c.picks) == 0 {
		sh.claims = append(sh.claims, c)
	}
	for ; n < most && (n == 0 || freeBytes-size >= s.sq.largest) && s.continues(); n++ {
		t := ix.takeFirst(s.sq.levels[s.rank])
		c.picks, size = append(c.picks, t), size+t.leaseBytes
	}
	return n, size
}

// takeFirst picks the next key in fair order and removes it from memory. The level must offer work. The key may come
// from another level of the same shardQueue; see fair.Class.
func (ix *Index) takeFirst(lvl *Level) pick {
	lvl, f := ix.nextFlow(lvl)
	f.taken++
	f.tenant.taken++
	sh := lvl.sq.shard
	t := pick{lvl, entry{f.items[0], len(f.prefix), f.tenant.name}, f.name, sh.permits.HasLimits()}
	if t.timer != nil && sh.PicksTimers() {
		t.timer = sh.timers.Pick(t.timer)
	} else {
		t.timer = nil
	}
	f.items = f.items[1:]
	ix.countKeys(lvl, -1)
	lvl.inflight++
	t.count(1)
	ix.updateFlow(lvl, f)
	if t.counted {
		ix.throttleOtherLevels(&t)
		ix.shareLastToken(lvl.sq, t.tenant)
	}
	return t
}

func (t *pick) count(by int) {
	if sq := t.level.sq; t.counted {
		sq.shard.permits.CountPicked(sq.queue.name, t.tenant, t.fairnessKey, by)
	}
}

// AppendTimers appends the timers that the claim has picked.
func (c *Claim) AppendTimers(to []*timers.Timer) []*timers.Timer {
	for i := range c.picks {
		if t := c.picks[i].timer; t != nil {
			to = append(to, t)
		}
	}
	return to
}

// end removes the claim from those in flight. The rest of its round may be in a later entry, and a load until then must find the keys
// that are still ready.
func (c *Claim) end() {
	sh := c.picks[0].level.sq.shard
	at := slices.Index(sh.claims, c)
	sh.claims = slices.Delete(sh.claims, at, at+1)
	// All picks are uncounted before a limit is rechecked, because the leased ones already count as running.
	for i := range c.picks {
		c.picks[i].count(-1)
	}
}

// eachPick calls fn for every key of lvl in a claim that has no result yet.
func (sh *Shard) eachPick(lvl *Level, fn func(*pick)) {
	for _, c := range sh.claims {
		for i := range c.picks {
			if c.picks[i].level == lvl {
				fn(&c.picks[i])
			}
		}
	}
}

// Command builds a command with the picks. If it has timers, its picks are sorted by time. That keeps the order of each flow, and lets the
// replicas read the rows as they are stored.
func (c *Claim) Command() *storagev1.Claim {
	cmd := &storagev1.Claim{Picks: make([][]byte, len(c.picks))}
	keys := make([][]byte, len(c.picks))
	c.order = make([]int, len(c.picks))
	for i := range c.picks {
		t := &c.picks[i]
		if c.order[i], keys[i] = i, t.Key; t.timer != nil {
			keys[i] = []byte(t.timer.Key)
			if queue := t.level.sq.queue.name; !slices.Contains(cmd.Queues, queue) {
				cmd.Queues = append(cmd.Queues, queue)
			}
		}
	}
	if len(cmd.Queues) > 0 {
		slices.SortFunc(c.order, func(a, b int) int {
			if order := cmp.Compare(c.picks[a].NominalMS, c.picks[b].NominalMS); order != 0 {
				return order
			}
			return bytes.Compare(keys[a], keys[b])
		})
	}
	for i, at := range c.order {
		cmd.Picks[i] = keys[at]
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

// PutBack returns the keys of a rejected claim to the index.
func (ix *Index) PutBack(c *Claim) {
	c.end()
	for i := range c.picks {
		lvl := c.picks[i].level
		lvl.inflight--
		ix.unpick(&c.picks[i])
		if !c.picks[i].isRemoved() {
			ix.insert(lvl, c.picks[i].entry)
		}
		ix.dropIfEmpty(lvl)
	}
}

// Claimed updates the index with the result of a claim. A key that the state machine skipped may or may not still be
// ready, so it is reloaded from storage.
func (ix *Index) Claimed(c *Claim, leases []*storagev1.Execution) {
	c.end()
	leased := map[string]bool{}
	if len(leases) < len(c.picks) {
		for _, e := range leases {
			leased[string(fsm.ReadyKey(e))] = true
		}
	}
	all := len(leases) == len(c.picks)
	for i := range c.picks {
		t := &c.picks[i]
		t.level.inflight--
		switch isLeased := all || leased[string(t.Key)]; {
		case t.isRemoved():
			if !isLeased {
				ix.unpick(t)
			}
		case isLeased:
			if !t.level.sq.shard.leavesToCensus(t.Key, false) {
				t.level.count(t.tenant, t.fairnessKey, -1)
			}
			t.level.noteRemoved(t.Key)
		default:
			ix.passedOver++
			ix.unpick(t)
			ix.invalidateFrom(t.level, t.entry)
		}
		ix.dropIfEmpty(t.level)
	}
}

// unpick rechecks the work that was throttled because of an execution that was picked but not leased.
func (ix *Index) unpick(t *pick) {
	sh := t.level.sq.shard
	if !t.counted {
		return
	}
	sh.throttled.changed = true
	ix.cfg.WakePlanner()
	if sq := t.level.sq; sq.limitsKeys() {
		ix.updateKey(sq, allRanks, t.tenant, t.fairnessKey)
	}
}
