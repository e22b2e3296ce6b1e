package rpc

import (
	"cmp"
	"context"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/internal/query"
	"github.com/carillon-scheduler/carillon/internal/shard"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// warnIfKeyLimitInexact warns if a new job is subject to a per-key limit, but its id does not put it in the same shard as the
// other jobs of its fairness key.
func (s *jobService) warnIfKeyLimitInexact(ctx context.Context, c *storagev1.CreateJob) {
	queue, fairnessKey := c.Template.GetQueue(), c.Template.GetFairnessKey()
	if fairnessKey == "" {
		return
	}
	isTagged, remedy := hasTag(c.JobId), "create the jobs with tag_id (--tag-id), or begin their ids with the same {tag}"
	if fsm.IsKeyed(c) {
		isTagged, remedy = cmp.Or(c.UniqueKey, c.DebounceKey) == fairnessKey, "use the fairness key as the unique or debounce key"
	}
	if !isTagged && s.hasKeyLimits(queue) && callerOf(ctx).mayRead(c.Tenant, queue) {
		warnOfState(ctx, "untagged_job", "queue %q limits each fairness key, but the limit applies per shard and this job's id has no "+
			"{tag} for its fairness key, so the key can exceed the limit; %s", queue, remedy)
	}
}

// readKeyLimits is the default of Options.HasKeyLimits. Every shard has a copy of the settings, and a failed read only omits a warning.
func readKeyLimits(shards shard.Source, queue string) (limited bool) {
	ctx, cancel := context.WithTimeout(context.Background(), warningReadTimeout)
	defer cancel()
	limited, err := query.HasKeyLimits(ctx, shards, queue)
	return limited && err == nil
}
