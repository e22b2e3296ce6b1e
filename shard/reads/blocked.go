package reads

import (
	"context"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/internal/api/idhash"
	"github.com/carillon-scheduler/carillon/internal/text/statename"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
)

const maxBlockedIDs = 10

// Blocked counts the jobs that wait for some executions in their sequences, up to statename.MaxBlockedCount, and names the first.
type Blocked struct {
	Count  uint64
	JobIDs []string
}

// Add adds the jobs that wait for other executions.
func (b *Blocked) Add(other Blocked) {
	b.Count = min(b.Count+other.Count, statename.MaxBlockedCount)
	b.JobIDs = append(b.JobIDs, other.JobIDs[:min(len(other.JobIDs), maxBlockedIDs-len(b.JobIDs))]...)
}

func (b *Blocked) addBehind(r rows.Reader, e *storagev1.Execution) {
	query.ScanBlocked(r, e, func(jobID string) bool {
		b.Add(Blocked{1, []string{jobID}})
		return b.Count < statename.MaxBlockedCount
	})
}

// BlockedByDeadLetters returns the jobs that wait for the dead letters that match f.
func BlockedByDeadLetters(ctx context.Context, s shard.Source, f *storagev1.Selection) (Blocked, error) {
	read := shard.Reading(s, false, func(_ uint32, r rows.Reader) (b Blocked, _ error) {
		query.ScanDeadMembers(interruptibleReader{r, ctx.Err}, f, maxDeadScanRows, func(e *storagev1.Execution) { b.addBehind(r, e) })
		return b, ctx.Err()
	})
	return shard.WithMap(s, func(m *shard.Map) (total Blocked, err error) {
		err = shard.Fold(ctx, shardsFor(m, f.Tenant, routingID(f)), shard.Concurrency, read, total.Add)
		return total, err
	})
}

// BlockedByEach returns the jobs that wait for each of the executions, by index. It omits those whose shard cannot be read.
func BlockedByEach(ctx context.Context, s shard.Source, ids []keys.Identity) []Blocked {
	blocked, jobs := make([]Blocked, len(ids)), map[int]keys.JobRef{}
	for i, id := range ids {
		if query.MayBeInSequence(id) {
			jobs[i] = jobOf(id)
		}
	}
	failed, _ := ofJobs(ctx, s, jobs, func(r rows.Reader, indexes []int) {
		for _, i := range indexes {
			blocked[i] = Blocked{} // the read is repeated after a split
			query.ScanDeadMembers(r, &storagev1.Selection{Tenant: ids[i].Tenant, JobId: ids[i].JobID}, 1, func(e *storagev1.Execution) {
				if e.Incarnation == ids[i].Incarnation {
					blocked[i].addBehind(r, e)
				}
			})
		}
	})
	for i := range failed {
		blocked[i] = Blocked{}
	}
	return blocked
}

// routingID returns a job id whose shard has all executions that match f, or "" if they can be in any shard.
func routingID(f *storagev1.Selection) string {
	if f.SequenceKey != "" {
		return idhash.TagOf(f.SequenceKey)
	}
	return f.JobId
}
