package jobs

import (
	"cmp"
	"context"

	"github.com/carillon-scheduler/carillon/fsm/spec"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
	"github.com/carillon-scheduler/carillon/rpc/internal/guard"
	"github.com/carillon-scheduler/carillon/rpc/internal/propose"
)

// warnIfKeyLimitInexact warns if a new job is subject to a per-key limit, but its id does not put it in the same shard as the
// other jobs of its fairness key.
func (s *Service) warnIfKeyLimitInexact(ctx context.Context, c *storagev1.CreateJob) {
	queue, fairnessKey := c.Template.GetQueue(), c.Template.GetFairnessKey()
	if fairnessKey == "" {
		return
	}
	isTagged, remedy := propose.HasTag(c.JobId), "give the queue exact_key_limits (--exact-key-limits), or create the jobs with tag_id (--tag-id)"
	if spec.IsKeyed(c) {
		isTagged, remedy = cmp.Or(c.UniqueKey, c.DebounceKey) == fairnessKey, "use the fairness key as the unique or debounce key"
	} else if sequence := c.Template.Sequence; sequence != nil {
		isTagged, remedy = sequence.Key == fairnessKey, "use the fairness key as the sequence key"
	}
	if !isTagged && s.HasKeyLimits(queue) && guard.CallerOf(ctx).MayRead(c.Tenant, queue) {
		call.WarnOfState(ctx, "untagged_job", "queue %q limits each fairness key, but the limit applies per shard and this job's id has no "+
			"{tag} for its fairness key, so the key can exceed the limit; %s", queue, remedy)
	}
}
