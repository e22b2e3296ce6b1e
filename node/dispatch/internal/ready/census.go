package ready

import (
	"bytes"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm"
)

const (
	// depthLimit bounds the ready rows that takeovers count. It is divided among the shards led here, but each gets at least
	// minShardDepth.
	depthLimit    = 1 << 20
	minShardDepth = 65_536
	// censusStep is the most rows that one step of a census reads.
	censusStep = 2048
	// recentLimit bounds the rows and changes that recentRows records.
	recentLimit = 8 * censusStep
)

// census counts the ready rows that a takeover found, for statistics and the demand for permits. Only its first step precedes
// dispatching, so a backlog does not lengthen a failover. It proceeds in key order: a change behind it is counted when it is
// reported, and one ahead of it is left for it to find.
type census struct {
	// from is the first key that has not been counted, and counted is the number of rows read before it.
	from    []byte
	counted int
	// changed records whether each row that changed during the current step now exists. It is nil between steps.
	changed map[string]bool
}

// defers reports whether counting a row's addition or removal is left to the census, which may be nil.
func (c *census) defers(key []byte, exists bool) bool {
	if c == nil || bytes.Compare(key, c.from) < 0 {
		return false
	}
	if c.changed != nil {
		c.changed[string(key)] = exists
	}
	return true
}

// recentRows records which rows are counted in the range of a census's latest steps. An entry's rows are visible before its effects are
// reported, so a step can count a change that is reported after the step has ended.
type recentRows struct {
	from, end []byte
	counted   map[string]bool
	// left is the number of further rows and changes to record.
	left int
}

// extend adds a step's range. It forgets the earlier steps once they have used half of recentLimit.
func (r *recentRows) extend(c *Count) {
	if r.left < recentLimit/2 {
		*r = recentRows{from: c.from, counted: map[string]bool{}, left: recentLimit}
	}
	r.end = c.end
}

// record notes whether a row exists, and reports whether that was already known.
func (r *recentRows) record(key []byte, exists bool) (isKnown bool) {
	if bytes.Compare(key, r.end) >= 0 || bytes.Compare(key, r.from) < 0 {
		return false
	}
	isKnown = r.counted[string(key)] == exists
	r.counted[string(key)] = exists
	if r.left--; r.left == 0 {
		*r = recentRows{}
	}
	return isKnown
}

// leavesToCensus reports whether the census will count a row's addition or removal, or has done so.
func (sh *Shard) leavesToCensus(key []byte, exists bool) bool {
	return sh.census.defers(key, exists) || sh.recent.record(key, exists)
}

// count adds n executions of a flow to the level's depth and to the shard's tally.
func (lvl *Level) count(tenant, key string, n int64) {
	lvl.depth = max(0, lvl.depth+n)
	lvl.sq.shard.waiting.Add(lvl.sq.queue.name, tenant, key, n)
}

// Count is one step of a census.
type Count struct {
	from, end []byte
	keys      [][]byte
	more      bool
}

// BeginCount starts the next step of the shard's census. It returns nil if there is none.
func (sh *Shard) BeginCount() *Count {
	if sh.census == nil || sh.dropped {
		return nil
	}
	sh.census.changed = map[string]bool{}
	return &Count{from: sh.census.from, end: []byte{fsm.KindReady + 1}}
}

// Read reads the step's keys.
func (c *Count) Read(rows fsm.Reader) {
	rows.Scan(c.from, c.end, func(key, _ []byte) bool {
		if c.more = len(c.keys) == censusStep; c.more {
			c.end = bytes.Clone(key)
		} else {
			c.keys = append(c.keys, bytes.Clone(key))
		}
		return !c.more
	})
}

// EndCount counts the step's keys, and reports whether the census needs another step.
func (ix *Index) EndCount(sh *Shard, c *Count) (more bool, err error) {
	sh.census.counted += len(c.keys)
	sh.recent.extend(c)
	err = sh.addReadyKeys(sh.census.endStep(c.keys, c.end, sh))
	if more = c.more && sh.census.counted < max(minShardDepth, depthLimit/max(1, len(ix.shards))); !more {
		sh.census, sh.undercounted = nil, c.more
	}
	return more, err
}

// endStep moves the census to end, and returns the keys that the step read, corrected for the changes meanwhile. The picks of the
// round in flight are included even if their rows are gone, because its result will subtract them. Due jobs were counted by Admit.
func (c *census) endStep(keys [][]byte, end []byte, sh *Shard) [][]byte {
	for _, claim := range sh.claims {
		for i := range claim.picks {
			if t := &claim.picks[i]; t.timer == nil && !sh.timers.HasDue(t.Key) {
				c.defers(t.Key, true)
			}
		}
	}
	keys = slices.DeleteFunc(keys, func(key []byte) bool {
		_, isChanged := c.changed[string(key)]
		return isChanged
	})
	for key, exists := range c.changed {
		if exists && key < string(end) {
			keys = append(keys, []byte(key))
		}
	}
	c.from, c.changed = end, nil
	return keys
}

// addReadyKeys counts ready keys. It decodes only the first of consecutive keys of a flow.
func (sh *Shard) addReadyKeys(keys [][]byte) error {
	for len(keys) > 0 {
		ref, err := fsm.DecodeReady(keys[0])
		if err != nil {
			return err
		}
		n, flow := 1, keys[0][:flowLen(&ref)]
		for n < len(keys) && bytes.HasPrefix(keys[n], flow) {
			n++
		}
		if lvl := sh.levelOf(&ref); lvl != nil {
			lvl.count(ref.Tenant, ref.FairnessKey, int64(n))
			for _, key := range keys[:n] {
				sh.recent.record(key, true)
			}
		}
		keys = keys[n:]
	}
	return nil
}
