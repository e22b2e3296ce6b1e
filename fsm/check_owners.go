package fsm

import (
	"encoding/binary"
	"slices"

	"github.com/cespare/xxhash/v2"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// owners is the set of jobs with live executions, by a hash of name and incarnation.
// It avoids reading the job's row for each execution, which would dominate the cost of
// a large check.
type owners struct {
	hashes []uint64
	// full means that the set is sorted and accepts no more jobs.
	full bool
	// states holds what the scan of the jobs found for each one. It is valid after
	// end.
	states []ownerState
}

type ownerState uint8

const (
	// ownerMissing: there is no such job.
	ownerMissing ownerState = iota
	// ownerUnmarked means that the job is paused but has no stop marker.
	ownerUnmarked
	ownerGood
)

func ownerHash(tenant, jobID string, incarnation uint64) uint64 {
	var buf [256]byte
	key := appendName(appendName(buf[:0], tenant), jobID)
	return xxhash.Sum64(binary.BigEndian.AppendUint64(key, incarnation))
}

// add adds a job. It returns false if the job is new and the set already has limit
// jobs.
func (o *owners) add(hash uint64, limit int) bool {
	if len(o.hashes) >= limit && !o.full {
		o.sort()
		o.full = len(o.hashes) > limit/2
	}
	if o.full {
		_, ok := slices.BinarySearch(o.hashes, hash)
		return ok
	}
	o.hashes = append(o.hashes, hash)
	return true
}

// sort sorts the set and removes duplicates.
func (o *owners) sort() {
	slices.Sort(o.hashes)
	o.hashes = slices.Compact(o.hashes)
}

// end is called after the last add and before the first found.
func (o *owners) end() {
	o.sort()
	o.states = make([]ownerState, len(o.hashes))
}

// found records the state of an existing job.
func (o *owners) found(hash uint64, state ownerState) {
	if i, ok := slices.BinarySearch(o.hashes, hash); ok {
		o.states[i] = state
	}
}

// ownerOf returns a job's state as it affects its live executions.
func (c *checker) ownerOf(tenant, jobID string, j *storagev1.Job) ownerState {
	if j.State == storagev1.JobState_JOB_STATE_PAUSED && !c.stops[jobName{tenant, jobID}].paused {
		return ownerUnmarked
	}
	return ownerGood
}

// needJob arranges to check a live execution's job during the scan of the jobs, or
// checks it now if the set is full.
func (c *checker) needJob(key []byte, id *Identity) {
	if c.owners.add(ownerHash(id.Tenant, id.JobID, id.Incarnation), c.maxIDs) {
		return
	}
	state := ownerMissing
	if j := c.job(id.Tenant, id.JobID); j != nil && j.Incarnation == id.Incarnation {
		state = c.ownerOf(id.Tenant, id.JobID, j)
	}
	c.owned(key, id, state)
}

// owned reports a live execution whose job is missing or paused without a stop marker.
func (c *checker) owned(key []byte, id *Identity, state ownerState) {
	switch {
	case state == ownerMissing && !c.stopped(id.Tenant, id.JobID, id.Incarnation):
		c.fail(RuleJob, key, "the job of execution %s does not exist", id)
	case state == ownerUnmarked:
		c.fail(RuleMarker, key, "the job of execution %s is paused but has no stop marker", id)
	}
}

// orphans rescans the live executions if any of their jobs was missing or in a wrong
// state.
func (c *checker) orphans() {
	if !slices.ContainsFunc(c.owners.states, func(s ownerState) bool { return s != ownerGood }) {
		return
	}
	c.executions(func(key []byte, id *Identity) {
		if !isLive(key) {
			return
		}
		if i, ok := slices.BinarySearch(c.owners.hashes, ownerHash(id.Tenant, id.JobID, id.Incarnation)); ok {
			c.owned(key, id, c.owners.states[i])
		}
	})
}

// isLive reports whether a key is that of a live execution. A waiting one-shot job is
// checked with its timer instead.
func isLive(key []byte) bool {
	switch key[0] {
	case KindReady, KindLeased, KindHeld:
		return true
	case KindTimer:
		t, ok := parseTimerKey(key)
		return ok && t.kind == TimerRetry
	default:
		return false
	}
}
