package dispatch

import (
	"bytes"
	"fmt"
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
)

// census counts the ready rows that a takeover found, for statistics and the demand for permits. Only its first step precedes
// dispatching, so a backlog does not lengthen a failover. It proceeds in key order: a change behind it is counted when it is
// reported, and one ahead of it is left for it to find. Guarded by Dispatcher.mu.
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

// countReady adds n, which is 1 or -1, to the counts of ready executions. The caller must hold the lock.
func (sh *shard) countReady(ref *fsm.ReadyRef, n int64) {
	if !sh.census.defers(ref.Key, n > 0) {
		sh.addReady(ref, n)
	}
}

// countClaimed subtracts a ready row that has been leased. The caller must hold the lock.
func (lvl *priorityLevel) countClaimed(t *taken) {
	if sh := lvl.sq.shard; !sh.census.defers(t.key, false) {
		lvl.depth = max(0, lvl.depth-1)
		sh.waiting.add(lvl.sq.queue.name, t.tenant, t.fairnessKey(), -1)
	}
}

// addReady adds n executions of ref's flow to the depth of its level and to the shard's tally. The caller must hold the lock.
func (sh *shard) addReady(ref *fsm.ReadyRef, n int64) {
	sq := sh.queues[ref.Queue]
	if sq == nil {
		return
	}
	if lvl := sq.levels[rankOf(ref.Priority)]; lvl != nil {
		lvl.depth = max(0, lvl.depth+n)
		sh.waiting.add(ref.Queue, ref.Tenant, ref.FairnessKey, n)
	}
}

// stepCensus counts the next rows of the shard's census, if it has one, and queues the following step.
func (ld *loader) stepCensus(sh *shard) error {
	ld.mu.Lock()
	c := sh.census
	if c == nil || sh.dropped {
		ld.mu.Unlock()
		return nil
	}
	c.changed = map[string]bool{}
	from, end := c.from, []byte{fsm.KindReady + 1}
	ld.mu.Unlock()

	var keys [][]byte
	var more bool
	rows := ld.host.Rows(sh.id)
	rows.Scan(from, end, func(key, _ []byte) bool {
		if more = len(keys) == censusStep; more {
			end = bytes.Clone(key)
		} else {
			keys = append(keys, bytes.Clone(key))
		}
		return !more
	})

	ld.mu.Lock()
	defer ld.mu.Unlock()
	c.counted += len(keys)
	err := rows.Err()
	if err == nil {
		err = sh.addReadyKeys(c.endStep(keys, end, sh.round))
	}
	switch {
	case err != nil:
		return fmt.Errorf("count ready executions of shard %d: %w", sh.id, err)
	case more && c.counted < max(minShardDepth, depthLimit/max(1, len(ld.shards.led))):
		ld.pending.censuses = append(ld.pending.censuses, sh)
	default:
		sh.census, sh.undercounted = nil, more
	}
	return nil
}

// endStep moves the census to end, and returns the keys that the step read, corrected for the changes meanwhile. The picks of the
// round in flight are included even if their rows are gone, because its result will subtract them.
func (c *census) endStep(keys [][]byte, end []byte, inFlight *round) [][]byte {
	if inFlight != nil {
		for _, claim := range inFlight.claims {
			for i := range claim.taken {
				if claim.taken[i].timer == nil {
					c.defers(claim.taken[i].key, true)
				}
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

// addReadyKeys counts ready keys. It decodes only the first of consecutive keys of a flow. The caller must hold the lock.
func (sh *shard) addReadyKeys(keys [][]byte) error {
	for len(keys) > 0 {
		ref, err := fsm.DecodeReady(keys[0])
		if err != nil {
			return err
		}
		n, flow := 1, keys[0][:flowLen(&ref)]
		for n < len(keys) && bytes.HasPrefix(keys[n], flow) {
			n++
		}
		sh.addReady(&ref, int64(n))
		keys = keys[n:]
	}
	return nil
}
