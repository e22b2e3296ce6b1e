package check

import (
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/search"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// references screens the members of sequences, the live items of runs, journals and their pending children. Each refers to an execution, which
// cannot be looked up, because leases have no index by identity. Instead, each reference adds its hash to a sum, and an execution
// that finds its reference subtracts it. Only if something remains are the rows read again.
type references struct {
	sum   uint64
	count int
}

func (r *references) add(hash uint64) { r.sum, r.count = r.sum+hash, r.count+1 }

func (r *references) match(hash uint64) { r.sum -= hash }

// danglingReferences reports the references without an execution, in as many parts as the memory limit requires. It reuses the
// screen's memory.
func (c *checker) danglingReferences() {
	if c.references.sum == 0 {
		return
	}
	s := &c.screen
	parts := uint64(c.references.count/s.limit + 1)
	for part := range parts {
		s.hashes = s.hashes[:0]
		c.eachReferenced(func(hash uint64) {
			if partOf(hash, parts) == part {
				s.hashes = append(s.hashes, hash)
			}
		})
		slices.Sort(s.hashes)
		isDangling := func(hash uint64) bool { return partOf(hash, parts) == part && !s.has(hash) }
		c.each(keys.KindSequence, func(key, value []byte) {
			if m := decodeMember(key, value); m != nil && isDangling(xxhash.Sum64(key)) {
				c.fail(RuleSequence, key, "the sequence waits for job %q, which has no unfinished execution at this position", m.JobId)
			}
		})
		c.danglingJournals(isDangling)
		c.each(keys.KindRun, func(key, value []byte) {
			id, run := decodeRun(key, value)
			eachLiveItem(id, run, func(item *keys.Identity) {
				if isDangling(keys.IdentityHash(item)) {
					c.fail(RuleWorkflow, key, "the run waits for execution %s, which is lost", item)
				}
			})
		})
	}
}

// eachReferenced calls fn with the hash of each reference that an execution matches.
func (c *checker) eachReferenced(fn func(hash uint64)) {
	for _, kind := range [...]byte{keys.KindJob, keys.KindTimer, keys.KindReady, keys.KindLeased, keys.KindHeld, keys.KindDead, keys.KindStep} {
		c.each(kind, func(key, value []byte) {
			e := executionOf(key, value)
			if e.GetHasJournal() {
				fn(xxhash.Sum64(keys.Journal(e)))
			}
			if entry := pendingEntryOf(c.r, e); entry != nil {
				fn(xxhash.Sum64(entry))
			}
			if kind == keys.KindStep {
				return
			}
			if needsMember(key, e) {
				if ref, m, _ := findMember(c.r, e); isMemberOf(m, e) {
					fn(xxhash.Sum64(ref.Key()))
				}
			}
			if rows.IsStep(e) {
				fn(keys.IdentityHash(new(keys.IdentityOf(e))))
			}
		})
	}
}

// executionOf is rows.ExecutionIn, but also returns the execution of a one-shot job that was paused before it fired.
func executionOf(key, value []byte) *storagev1.Execution {
	if key[0] != keys.KindJob {
		return rows.ExecutionIn(key, value)
	}
	tenant, jobID, j := decodeCheckedJob(key, value)
	return pausedExecution(tenant, jobID, j)
}

// pausedExecution is search.PausedOneShot for a job that may be nil or damaged.
func pausedExecution(tenant, jobID string, j *storagev1.Job) *storagev1.Execution {
	if j.GetSchedule() == nil {
		return nil
	}
	return search.PausedOneShot(keys.JobRef{Tenant: tenant, JobID: jobID}, j)
}
