package check

import (
	"bytes"
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/series"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// No occurrence may have two executions, and every one-shot job must have one. A shard
// has too many executions to compare in memory, so they are screened in three ways:
//
//   - Held, dead and ended executions are stored in identity order, like the jobs. One
//     merge of those key ranges brings duplicates together, next to their job.
//   - A one-shot job that has no execution in the merge must have a waiting, ready,
//     leased or retrying one. Those add their hash to a sum, and the job subtracts it.
//   - The remaining executions, those of recurring jobs and triggers that are ready,
//     leased or retrying, have no counterpart. Their hashes are kept in a sorted list.
//
// Screening reports nothing. It marks a group of hashes as suspect, and only then are
// the rows read again, to compare the identities in the suspect groups exactly.

const (
	// MaxHashes is how many identity hashes, of 8 bytes each, Shard keeps at once.
	MaxHashes = 1 << 22
	// maxHashGroups limits the number of hash sums.
	maxHashGroups = 1 << 16
)

// screen is the state of the screening. A hash belongs to the group with the index
// hash % len(sums).
type screen struct {
	sums    []uint64
	suspect []bool
	// seen counts all executions, and listed those that belong in hashes. hashes has all
	// of the latter if there are at most limit.
	seen, listed, limit int
	hashes              []uint64
}

// newScreen sizes the groups by the number of jobs, so that checking a small shard is cheap.
func newScreen(jobs uint64, limit int) screen {
	groups := min(jobs, maxHashGroups-1) + 1
	return screen{sums: make([]uint64, groups), suspect: make([]bool, groups), limit: limit}
}

func (s *screen) group(hash uint64) uint64 { return hash % uint64(len(s.sums)) }

func (s *screen) mark(hash uint64) { s.suspect[s.group(hash)] = true }

func (s *screen) isSuspect(hash uint64) bool { return s.suspect[s.group(hash)] }

func (s *screen) has(hash uint64) bool {
	_, ok := slices.BinarySearch(s.hashes, hash)
	return ok
}

// sort sorts the hashes and returns those that occur more than once.
func (s *screen) sort() map[uint64]bool {
	slices.Sort(s.hashes)
	repeated := map[uint64]bool{}
	for i := 1; i < len(s.hashes); i++ {
		if s.hashes[i] == s.hashes[i-1] {
			repeated[s.hashes[i]] = true
		}
	}
	return repeated
}

// partOf divides hashes into parts, independently of their group.
func partOf(hash, parts uint64) uint64 { return hash >> 32 % parts }

// isMerged reports whether executions of a kind of row are stored in identity order.
func isMerged(kind byte) bool {
	return kind == keys.KindHeld || kind == keys.KindDead || kind == keys.KindEnded
}

// isSummed reports whether an execution is screened by hash sums. A balanced sum also
// proves that its job exists, which saves a random read for each one-shot job.
func (c *checker) isSummed(key []byte, e *storagev1.Execution) bool {
	if key[0] == keys.KindTimer && keys.TimerKindOf(key) == keys.TimerOneShot {
		return true
	}
	return !isMerged(key[0]) && e.OneShot && e.Kind == storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE && !c.mayOutliveJob(key, e)
}

// note adds an execution to the screening.
func (c *checker) note(key []byte, e *storagev1.Execution) {
	s := &c.screen
	if s.seen++; isMerged(key[0]) {
		return
	}
	id := keys.IdentityOf(e)
	hash := keys.IdentityHash(&id)
	if c.isSummed(key, e) {
		s.sums[s.group(hash)] += hash
	} else if s.listed++; s.listed <= s.limit {
		s.hashes = append(s.hashes, hash)
	}
}

// jobsAndIdentities checks the job rows and finishes the screening. It follows the checks
// of all executions.
func (c *checker) jobsAndIdentities() {
	s := &c.screen
	if s.listed > s.limit {
		c.screenListedInParts()
		s.hashes = s.hashes[:0]
	}
	for hash := range s.sort() {
		s.mark(hash)
	}
	merge := newIdentityMerge(c.r, c.endedBuckets)
	var last []byte
	// advance screens the merged executions up to an identity, or all if it is nil.
	advance := func(to []byte) {
		for id := merge.next(to); id != nil; id = merge.next(to) {
			if hash := xxhash.Sum64(id); bytes.Equal(id, last) || s.has(hash) {
				s.mark(hash)
			}
			last = id
		}
	}
	c.each(keys.KindJob, func(key, value []byte) {
		tenant, jobID, j := decodeCheckedJob(key, value)
		if j == nil {
			c.fail(RuleRow, key, "the row cannot be decoded")
			return
		}
		if head := j; head.PhaseMs != 0 {
			if j = wholeJob(c.r, key, head); j == nil {
				c.fail(RuleRow, key, "the job's phase row is missing or cannot be decoded")
				return
			}
			if !rows.IsHeadOf(head, j) {
				c.fail(RuleRow, key, "the job's definition differs from that in its phase row")
			}
		}
		c.jobRow(key, tenant, jobID, j)
		if isLiveOneShot(j) {
			id := keys.OneShotIdentity(tenant, jobID, j)
			encoded := keys.AppendIdentity(nil, &id, keys.CharSchedule)
			advance(encoded)
			c.screenOneShot(&id, j, xxhash.Sum64(encoded), bytes.Equal(encoded, last))
		}
	})
	advance(nil)
	c.examineSuspects()
}

// decodeCheckedJob decodes a job's row. The job is nil if that fails.
func decodeCheckedJob(key, value []byte) (tenant, jobID string, j *storagev1.Job) {
	tenant, jobID, ok := keys.ParseJob(key, keys.KindJob)
	if j = (&storagev1.Job{}); !ok || j.UnmarshalVT(value) != nil {
		return "", "", nil
	}
	return tenant, jobID, j
}

func isLiveOneShot(j *storagev1.Job) bool {
	return j != nil && series.IsOneShot(j) && j.State != storagev1.JobState_JOB_STATE_DELETED
}

// screenOneShot accounts for a one-shot job. merged says that the merge has its execution.
func (c *checker) screenOneShot(id *keys.Identity, j *storagev1.Job, hash uint64, merged bool) {
	s := &c.screen
	if s.has(hash) || j.Template != nil && merged {
		s.mark(hash)
	}
	if _, purged := c.purged[hash]; merged || purged || j.Template != nil {
		return
	}
	s.sums[s.group(hash)] -= hash
	if j.State != storagev1.JobState_JOB_STATE_ACTIVE &&
		(c.lacksMarker(id.Tenant, id.JobID, j) || c.has(keys.JobTimer(id.NominalMS, keys.TimerOneShot, id.Tenant, id.JobID))) {
		s.mark(hash)
	}
}

// screenListedInParts screens the listed executions if they exceed the memory limit. Each
// part costs two more passes over the executions.
func (c *checker) screenListedInParts() {
	s := &c.screen
	parts := uint64(s.listed/s.limit + 1)
	for part := range parts {
		s.hashes = s.hashes[:0]
		EachExecution(c.r, func(key, value []byte, id *keys.Identity) {
			if hash := keys.IdentityHash(id); partOf(hash, parts) == part && !isMerged(key[0]) && c.summedExecution(key, value, id) == nil {
				s.hashes = append(s.hashes, hash)
			}
		})
		for hash := range s.sort() {
			s.mark(hash)
		}
		EachExecution(c.r, func(key, value []byte, id *keys.Identity) {
			if hash := keys.IdentityHash(id); s.has(hash) && (isMerged(key[0]) || c.summedExecution(key, value, id) != nil) {
				s.mark(hash)
			}
		})
	}
}

// summedExecution decodes a row's execution if it is screened by hash sums, and otherwise
// returns nil.
func (c *checker) summedExecution(key, value []byte, id *keys.Identity) *storagev1.Execution {
	e := &storagev1.Execution{}
	if isMerged(key[0]) || e.UnmarshalVT(value) != nil {
		return nil
	}
	if rows.SetNames(e, id); !c.isSummed(key, e) {
		return nil
	}
	return e
}

// examineSuspects reports the violations in the suspect groups, in as many parts as the
// memory limit requires.
func (c *checker) examineSuspects() {
	s, suspects := &c.screen, 0
	for group, sum := range s.sums {
		if s.suspect[group] = s.suspect[group] || sum != 0; s.suspect[group] {
			suspects++
		}
	}
	if suspects == 0 {
		return
	}
	parts := uint64(s.seen*suspects/len(s.sums)/s.limit + 1)
	for part := range parts {
		selected := func(hash uint64) bool { return s.isSuspect(hash) && partOf(hash, parts) == part }
		s.hashes = s.hashes[:0]
		EachExecution(c.r, func(key, value []byte, id *keys.Identity) {
			if hash := keys.IdentityHash(id); selected(hash) {
				s.hashes = append(s.hashes, hash)
				if e := c.summedExecution(key, value, id); e != nil {
					c.checkJobOf(key, e)
				}
			}
		})
		c.reportDuplicates(s.sort())
		c.reportOneShots(selected)
	}
}

// reportDuplicates reports the occurrences with the given hashes that have more than one
// execution.
func (c *checker) reportDuplicates(repeated map[uint64]bool) {
	if len(repeated) == 0 {
		return
	}
	first := map[keys.Identity]byte{}
	EachExecution(c.r, func(key, _ []byte, id *keys.Identity) {
		if !repeated[keys.IdentityHash(id)] {
			return
		}
		if kind, ok := first[*id]; ok {
			c.fail(RuleOccurrence, key, "execution %s is stored twice; the other row is of kind %q", id, kind)
		}
		first[*id] = key[0]
	})
}

// reportOneShots compares the selected one-shot jobs with the executions in the screen's
// hashes.
func (c *checker) reportOneShots(selected func(hash uint64) bool) {
	c.each(keys.KindJob, func(key, value []byte) {
		tenant, jobID, j := decodeCheckedJob(key, value)
		if !isLiveOneShot(j) {
			return
		}
		id := keys.OneShotIdentity(tenant, jobID, j)
		hash := keys.IdentityHash(&id)
		if !selected(hash) {
			return
		}
		_, purged := c.purged[hash]
		switch there := c.screen.has(hash); {
		case j.Template != nil && there:
			c.fail(RuleOccurrence, key, "the one-shot job was paused before it was due but has an execution")
		case j.Template == nil && !there && !purged:
			c.fail(RuleOccurrence, key, "the one-shot job has no execution")
		}
	})
}

// EachExecution calls fn for every execution, in any state. It skips rows that cannot be decoded.
func EachExecution(r rows.Reader, fn func(key, value []byte, id *keys.Identity)) {
	for _, kind := range [...]byte{keys.KindTimer, keys.KindReady, keys.KindLeased, keys.KindHeld, keys.KindDead, keys.KindEnded} {
		rows.ScanKind(r, kind, func(key, value []byte) bool {
			id, isExecution := keys.IdentityIn(key)
			switch {
			case kind == keys.KindLeased:
				id, isExecution = identityIn(value, nil)
			case kind == keys.KindTimer && keys.TimerKindOf(key) == keys.TimerStartDeadline:
				isExecution = false
			case kind == keys.KindTimer && keys.TimerKindOf(key) == keys.TimerOneShot && isExecution:
				id, isExecution = identityIn(value, &id)
			}
			if isExecution {
				fn(key, value, &id)
			}
			return true
		})
	}
}

// identityIn reads the identity in an execution's row. names holds the parts that come
// from its key.
func identityIn(value []byte, names *keys.Identity) (keys.Identity, bool) {
	e := &storagev1.Execution{}
	if e.UnmarshalVT(value) != nil {
		return keys.Identity{}, false
	}
	if names != nil {
		rows.SetNames(e, names)
	}
	return keys.IdentityOf(e), true
}
