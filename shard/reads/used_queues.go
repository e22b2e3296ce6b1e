package reads

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/search"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
)

// maxUsedQueueRows limits each of the scans with which a shard finds the queues of some tenants; see shard.Budget.
const maxUsedQueueRows = 1_000

// UsedQueues are the queues in which some tenants have jobs or executions.
type UsedQueues struct {
	Names map[string]bool
	// HasMoreJobs means that not all jobs of the tenants were read.
	HasMoreJobs bool
}

// FindUsedQueues searches the jobs of the tenants, which are names or prefixes followed by *, and the ready and running executions. It
// returns the queues for which selects is true. After an error, the result has those of the other shards.
func FindUsedQueues(
	ctx context.Context, s shard.Source, stale bool, tenants []string, selects func(tenant, queue string) bool,
) (UsedQueues, error) {
	ctx, cancel := context.WithTimeout(ctx, usageTimeout)
	defer cancel()
	all := UsedQueues{Names: map[string]bool{}}
	_, err := shard.WithMap(s, func(m *shard.Map) (struct{}, error) {
		most := shard.Budget(maxUsedQueueRows, len(m.Shards()))
		read := shard.Reading(s, stale, func(_ uint32, r rows.Reader) (UsedQueues, error) {
			search := queueSearch{UsedQueues{Names: map[string]bool{}}, r, selects}
			for _, pattern := range tenants {
				search.jobs(pattern, most/len(tenants)+1)
			}
			search.ready(most)
			search.running(most)
			return search.UsedQueues, nil
		})
		parts, errs := shard.GatherPartial(ctx, m.Shards(), shard.Concurrency, read)
		for _, part := range parts {
			maps.Copy(all.Names, part.Names)
			all.HasMoreJobs = all.HasMoreJobs || part.HasMoreJobs
		}
		if i := slices.IndexFunc(errs, shard.IsRetired); i >= 0 {
			return struct{}{}, errs[i]
		}
		return struct{}{}, cmp.Or(errs...)
	})
	return all, err
}

// queueSearch is one shard's part of FindUsedQueues.
type queueSearch struct {
	UsedQueues
	rows    rows.Reader
	selects func(tenant, queue string) bool
}

func (s *queueSearch) add(tenant, queue string) {
	if queue != "" && !s.Names[queue] && s.selects(tenant, queue) {
		s.Names[strings.Clone(queue)] = true // it shares memory with the whole row
	}
}

func (s *queueSearch) jobs(pattern string, limit int) {
	const jobsPerPage = 100
	prefix, isPrefix := strings.CutSuffix(pattern, "*")
	for from := (keys.JobRef{Tenant: prefix}); limit > 0; limit -= jobsPerPage {
		page := query.JobRowsFrom(s.rows, from, jobsPerPage)
		for _, row := range page {
			if row.Tenant != prefix && !(isPrefix && strings.HasPrefix(row.Tenant, prefix)) {
				return
			}
			s.add(row.Tenant, row.Queue())
			for _, step := range row.Job.GetTemplate().GetSteps() {
				s.add(row.Tenant, step.Queue)
			}
			from = keys.JobRef{Tenant: row.Tenant, JobID: row.JobID + "\x01"} // the lowest id above this one
		}
		if len(page) < jobsPerPage {
			return
		}
	}
	s.HasMoreJobs = true
}

// ready reads one execution for each queue, priority and tenant.
func (s *queueSearch) ready(limit int) {
	var start []byte
	for found := true; found && limit > 0; limit-- {
		found = false
		query.ScanReady(s.rows, start, nil, func(ref result.ReadyRef) bool {
			s.add(ref.Tenant, ref.Queue)
			stream := keys.ReadyStreamPrefix(ref.Queue, ref.Priority, ref.Tenant, "")
			found, start = true, keys.PrefixEnd(stream[:len(stream)-1]) // without the end of the fairness key
			return false
		})
	}
}

func (s *queueSearch) running(limit int) {
	search.ScanLeases(s.rows, func(e *storagev1.Execution) bool {
		s.add(e.Tenant, e.Template.GetQueue())
		limit--
		return limit > 0
	})
}
