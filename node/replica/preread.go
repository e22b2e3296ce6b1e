package replica

import (
	"iter"
	"runtime"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/store"
)

// CheckNewIDs uses idle time to do part of a later turn's work. For one entry that is waiting for the disk or for
// peers, it checks whether the ids of the new jobs are unused, and reads the recurring jobs that its claims have picked. It reports
// whether there was such an entry. This is only an optimization and affects no result.
func (c *Core) CheckNewIDs() bool {
	for _, r := range c.replicas.worked {
		f := r.inflight
		if f == nil || f.isPreread || r.gone || r.applying != nil {
			continue
		}
		// With several shards at work, one's entry is applied while another's waits, so no time is lost.
		readsPicks := slices.ContainsFunc(f.entry.Commands, picksMany) && !c.hasOtherWork(r)
		if !readsPicks && !slices.ContainsFunc(f.entry.Commands, createsJobs) {
			continue
		}
		f.isPreread = true
		r.rows.NoteMissing(newJobKeys(f.entry))
		if readsPicks {
			runtime.Gosched() // or the goroutine that syncs the entry may have to wait for this one's processor
			r.rows.ReadTimers(namedTimers(f.entry))
			r.rows.NoteMissing(pickedJobKeys(r.rows, f.entry))
		}
		return true
	}
	return false
}

// hasOtherWork reports whether a replica other than r has an entry in flight or is applying some.
func (c *Core) hasOtherWork(r *replica) bool {
	return slices.ContainsFunc(c.replicas.all, func(other *replica) bool {
		return other != r && (other.inflight != nil || other.applying != nil)
	})
}

func picksMany(cmd *storagev1.Command) bool { return len(cmd.GetClaim().GetPicks()) >= sortedCheckJobs }

// pickedJobKeys yields the keys of the recurring jobs whose timers an entry's claims have picked.
func pickedJobKeys(state *store.Shard, e *storagev1.Entry) iter.Seq[[]byte] {
	const timerKindAt = 1 + 8
	return func(yield func([]byte) bool) {
		for _, cmd := range e.Commands {
			for _, key := range cmd.GetClaim().GetPicks() {
				if len(key) <= timerKindAt || key[0] != keys.KindTimer || keys.TimerKind(key[timerKindAt]) != keys.TimerRecurring {
					continue
				}
				if value, ok := state.Get(key); ok && !yield(rows.TimerJobKey(key, value)) {
					return
				}
			}
		}
	}
}

func createsJobs(cmd *storagev1.Command) bool { return cmd.CreateJobs != nil }

// sortedCheckJobs is the number of new jobs from which it pays to check their ids in key order before applying them.
const sortedCheckJobs = 32

func createsManyJobs(cmd *storagev1.Command) bool {
	return len(cmd.GetCreateJobs().GetItems()) >= sortedCheckJobs
}

func newJobKeys(e *storagev1.Entry) iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		for _, cmd := range e.Commands {
			for _, job := range cmd.GetCreateJobs().GetItems() {
				if !yield(keys.Job(job.GetTenant(), job.GetJobId())) {
					return
				}
			}
		}
	}
}
