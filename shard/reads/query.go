// Package reads answers the API's questions about the contents of shards: single jobs and executions, paginated lists, counts
// and reports. The API's handlers validate a request, call a query and translate its result.
//
// Package fsm/query reads one snapshot. This package chooses the shards, bounds the work and combines the results. Each shard is read
// at a different moment, so a result is consistent within a shard but not across shards. A query fails if a shard that it needs
// cannot be read, with one of the errors of package shard.
//
// A query uses one version of the shard map. If a shard splits meanwhile, shard.WithMap repeats it from the start.
//
// Queries are safe for concurrent use unless they say otherwise, and no goroutine outlives one. A function that is passed to a
// query may be called from several goroutines at once, and more than once for the same row.
//
// The package is not stable: any release may change it.
package reads

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/shard"
)

// maxRowsPerPage bounds the rows that one page of a list reads in a shard.
const maxRowsPerPage = 20_000

// OfJob returns what read finds in the shard of a job.
func OfJob[T any](ctx context.Context, s shard.Source, job keys.JobRef, stale bool, read func(rows.Reader) (T, error)) (T, error) {
	return shard.WithMap(s, func(m *shard.Map) (T, error) {
		return shard.Read(ctx, s, m.ShardOf(job.Tenant, job.JobID), stale, read)
	})
}

// ofJobs reads the shards of several jobs, each once, and passes read the keys of the jobs in that shard. It returns the error of
// each job whose shard failed, and the first of them.
func ofJobs(ctx context.Context, s shard.Source, jobs map[int]keys.JobRef, read func(r rows.Reader, keys []int)) (map[int]error, error) {
	unread, failed := slices.Sorted(maps.Keys(jobs)), map[int]error{}
	return shard.WithMap(s, func(m *shard.Map) (map[int]error, error) {
		byShard := map[uint32][]int{}
		for _, key := range unread {
			id := m.ShardOf(jobs[key].Tenant, jobs[key].JobID)
			byShard[id] = append(byShard[id], key)
			delete(failed, key)
		}
		ids := slices.Sorted(maps.Keys(byShard))
		_, errs := shard.GatherPartial(ctx, ids, shard.Concurrency, shard.Reading(s, false, func(id uint32, r rows.Reader) (struct{}, error) {
			read(r, byShard[id])
			return struct{}{}, nil
		}))
		for i, err := range errs {
			if err != nil {
				for _, key := range byShard[ids[i]] {
					failed[key] = err
				}
			}
		}
		if len(failed) == 0 {
			return nil, nil
		}
		// Only the jobs of a retired shard are read again.
		if unread = slices.DeleteFunc(unread, func(key int) bool { return !shard.IsRetired(failed[key]) }); len(unread) > 0 {
			return failed, failed[unread[0]]
		}
		return failed, failed[slices.Min(slices.Collect(maps.Keys(failed)))]
	})
}

// shardsFor returns, in slot order, the shards that can hold the jobs of a filter, whose fields may be empty.
func shardsFor(m *shard.Map, tenant, jobID string) []uint32 {
	if tenant != "" && jobID != "" {
		return []uint32{m.ShardOf(tenant, jobID)}
	}
	return shard.InSlotOrder(m)
}

// CountMode says how a query counts executions.
type CountMode struct {
	Stale bool
	// Exact bypasses caps and caches. That is slow, so it reads one shard at a time.
	Exact bool
}

func (m CountMode) concurrency() int {
	if m.Exact {
		return 1
	}
	return shard.Concurrency
}

// interruptibleReader ends its scans early once err returns an error. Its user must then discard what it has read.
type interruptibleReader struct {
	rows.Reader
	err func() error
}

func (r interruptibleReader) Scan(start, end []byte, fn func(key, value []byte) bool) {
	r.Reader.Scan(start, end, func(key, value []byte) bool { return r.err() == nil && fn(key, value) })
}

func refuse(code result.Code, format string, args ...any) error {
	return &shard.Refused{Refusal: &result.Refusal{Code: code, Message: fmt.Sprintf(format, args...)}}
}

func noJob(job keys.JobRef) error {
	return refuse(result.NotFound, "no job %q in tenant %q", job.JobID, job.Tenant)
}

func jobOf(id keys.Identity) keys.JobRef { return keys.JobRef{Tenant: id.Tenant, JobID: id.JobID} }

func timeOf(ms int64) *timestamppb.Timestamp { return timestamppb.New(time.UnixMilli(ms)) }
