package ready

import (
	"bytes"
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/carillon-scheduler/carillon/fsm/query"
)

const (
	// depthLimit bounds the ready rows that takeovers count. It is divided among the shards led here, but each gets at least
	// minShardDepth.
	depthLimit    = 1 << 20
	minShardDepth = 65_536
	// censusStep is the most rows that one step of a census reads.
	censusStep = 2048
	// recentLimit bounds the rows and changes that the recentRows of all shards record. Each may record at least minRecent.
	recentLimit = 32 * censusStep
	minRecent   = 2 * censusStep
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
// reported, so a step can count a change that is reported after the step has ended. A shard has one entry in flight, so that concerns only
// the next entry that is reported.
type recentRows struct {
	from, end []byte
	// counted is indexed by a hash of the row's key. A collision could only make a statistic wrong by one.
	counted map[uint64]bool
	// left is the number of further rows and changes to record, and entries that of the entries reported since the last step.
	left, entries int
}

// extend adds a step's range. It forgets the earlier steps once they have used half of limit.
func (r *recentRows) extend(c *CountScan, limit int) {
	if r.left < limit/2 {
		*r = recentRows{from: c.From, counted: map[uint64]bool{}, left: limit}
	}
	r.end, r.entries = c.End, 0
}

// countEntry is called before the effects of an entry are recorded. It frees the memory once it is no longer needed.
func (r *recentRows) countEntry() {
	r.entries++
	if r.entries > 1 {
		*r = recentRows{}
	}
}

// record notes whether a row exists, and reports whether that was already known.
func (r *recentRows) record(key []byte, exists bool) (isKnown bool) {
	if bytes.Compare(key, r.end) >= 0 || bytes.Compare(key, r.from) < 0 {
		return false
	}
	hash := xxhash.Sum64(key)
	isKnown = r.counted[hash] == exists
	r.counted[hash] = exists
	if r.left--; r.left == 0 {
		*r = recentRows{}
	}
	return isKnown
}

// leavesToCensus reports whether the census will count a row's addition or removal, or has done so.
func (sh *Shard) leavesToCensus(key []byte, exists bool) bool {
	return sh.census.defers(key, exists) || sh.recent.record(key, exists)
}

// count adds n ready rows of a flow to the level's depth and to the shard's tally.
func (lvl *Level) count(tenant, key string, n int64) {
	lvl.depth = max(0, lvl.depth+n)
	lvl.sq.shard.waiting.Add(lvl.sq.queue.name, tenant, key, n)
}

// BeginCount starts the next step of the shard's census, which the caller reads without the lock. It returns nil if there is none.
func (sh *Shard) BeginCount() *CountScan {
	if sh.census == nil || sh.dropped {
		return nil
	}
	sh.census.changed = map[string]bool{}
	return &CountScan{From: sh.census.from, Limit: censusStep}
}

// EndCount counts the step's keys, and reports whether the census needs another step.
func (sh *Shard) EndCount(c *CountScan) (more bool, err error) {
	shards := max(1, len(sh.ix.shards))
	sh.census.counted += len(c.Keys)
	sh.recent.extend(c, max(minRecent, recentLimit/shards))
	err = sh.addReadyKeys(sh.census.endStep(c.Keys, c.End, sh))
	more = c.More && sh.census.counted < max(minShardDepth, depthLimit/shards)
	if !more {
		sh.census, sh.undercounted = nil, c.More
	}
	return more, err
}

// endStep moves the census to end, and returns the keys that the step read, corrected for the changes meanwhile. The picks of the
// round in flight are included even if their rows are gone, because its result will subtract them. Due jobs are counted by SyncDue.
func (c *census) endStep(keys [][]byte, end []byte, sh *Shard) [][]byte {
	for _, claim := range sh.claims {
		for i := range claim.picks {
			if t := &claim.picks[i]; !t.isTimer() {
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
		ref, err := query.DecodeReady(keys[0])
		if err != nil {
			return err
		}
		n, flow := 1, keys[0][:prefixLen(&ref)]
		for n < len(keys) && bytes.HasPrefix(keys[n], flow) {
			n++
		}
		if lvl := sh.levelOf(ref.Queue, rankOf(ref.Priority)); lvl != nil {
			lvl.count(ref.Tenant, ref.FairnessKey, int64(n))
			for _, key := range keys[:n] {
				sh.recent.record(key, true)
			}
		}
		keys = keys[n:]
	}
	return nil
}
