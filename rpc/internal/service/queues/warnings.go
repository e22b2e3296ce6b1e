package queues

import (
	"context"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
	"github.com/carillon-scheduler/carillon/rpc/internal/propose"
	"github.com/carillon-scheduler/carillon/shard/reads"
)

// unusedQueueTimeout is how long the search for a queue's work may delay a change to its settings.
const unusedQueueTimeout = time.Second

// warnOfKeyLimit warns that each shard applies a limit per fairness key on its own. A single shard applies it exactly, but
// jobs keep their ids, so they need their tags before the first split.
func (s *Service) warnOfKeyLimit(ctx context.Context) {
	if shards := len(s.Shards.Shards()); shards > 1 {
		call.Warn(ctx, "key_limit_per_shard", "limits per fairness key hold in each of the %d shards separately, so a key can get up to "+
			"%d times its limit unless the ids of its jobs share a {tag}; set exact_key_limits (--exact-key-limits) to make the limit exact",
			shards, shards)
		return
	}
	call.Warn(ctx, "key_limit_per_shard", "limits per fairness key hold in each shard separately, so splitting this cluster's one shard "+
		"would loosen them unless the ids of a key's jobs share a {tag}; set exact_key_limits (--exact-key-limits) to keep the limit exact")
}

// warnIfUnused warns that the name of a queue that is about to be paused or drained may be mistyped. It must be called before
// the change, which stores settings and parks recurring jobs.
func (s *Service) warnIfUnused(ctx context.Context, name string) {
	search, cancel := context.WithTimeout(ctx, unusedQueueTimeout)
	defer cancel()
	if _, err := s.Store.Queue(search, name); !propose.RefusedWith(err, result.NotFound) || s.Claims.Of(name) > 0 {
		return
	}
	hasWork, isPartial, err := s.findWork(search, name)
	if err != nil || hasWork {
		return
	}
	found := "no pending jobs or executions"
	if isPartial {
		found = "a partial search found no jobs or executions in it"
	}
	call.WarnOfState(ctx, "queue_unused", "queue %q had no settings and %s, so its name may be mistyped; "+
		"if it is, undo this call, as with 'carillon queues resume', and then run 'carillon queues delete'", name, found)
}

// warnOfEarlierJobs warns that exact_key_limits does not move existing jobs, unless the queue is found to have no work.
func (s *Service) warnOfEarlierJobs(ctx context.Context, name string) {
	search, cancel := context.WithTimeout(ctx, unusedQueueTimeout)
	defer cancel()
	if hasWork, isPartial, err := s.findWork(search, name); hasWork || isPartial || err != nil {
		call.WarnOfState(ctx, "earlier_jobs_untagged", "jobs that are already in queue %q keep their ids, and splits do not wait for them, so "+
			"a fairness key can exceed its limits until those without its {tag} have finished; create recurring ones again with the tag", name)
	}
}

// findWork searches for a queue's pending jobs and executions. isPartial means that the search stopped early.
func (s *Service) findWork(ctx context.Context, name string) (hasWork, isPartial bool, err error) {
	counts, err := s.counts.Queue(ctx, s.Shards, name, reads.CountMode{}, s.Clock.NowMS())
	if err != nil || slices.Contains(counts.InUse(true), name) {
		return err == nil, false, err
	}
	backlog, err := reads.DrainingBacklog(ctx, s.Shards, name, reads.CountMode{}, s.Clock.NowMS()) // unlike the counts, it is not cached
	if err != nil {
		return false, false, err
	}
	left := backlog.Left
	return backlog.Ready+left.Waiting+left.Running+left.RecurringJobs > 0, left.More || counts.Incomplete(), nil
}
