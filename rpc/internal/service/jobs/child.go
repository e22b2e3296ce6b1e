package jobs

import (
	"context"
	"errors"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/guard"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/rpc/internal/timetable"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
	"github.com/carillon-scheduler/carillon/shard"
)

// PrepareChild authorizes and validates a job that a handler starts, and reserves its quota. Unless it fails, the caller must pass
// the result of its proposal to done.
func (s *Service) PrepareChild(
	ctx context.Context, parent keys.Identity, spec *carillonv1.JobSpec,
) (c *storagev1.CreateJob, done func(result.Item, error), err error) {
	if err := guard.CallerOf(ctx).AuthorizeChild(ctx, parent.Tenant, spec); err != nil {
		return nil, nil, err
	}
	var v validate.Violations
	if checkChild(&v, parent.Tenant, spec); len(v.List) == 0 {
		c = s.jobSpec(&v, spec, s.Clock.NowMS())
	}
	for _, violation := range v.List {
		violation.Field = "child" + strings.TrimPrefix(violation.Field, "job")
	}
	if err := v.Finish(ctx); err != nil {
		return nil, nil, err
	}
	c.Tenant, c.JobId = parent.Tenant, parent.JobID // it selects the same shard as the id that the state machine will choose
	if err := s.completeCreate(ctx, c, spec.Retry); err != nil {
		return nil, nil, err
	}
	s.restoreZeroDelay(c, spec)
	// A child continues accepted work, so it is not shed. But a node that is starting cannot enforce quotas yet.
	err = s.Admitter.Admit(s.Shards.ShardOfExecution(parent), c.Template.Queue, limits.MaxPriority+1)
	if _, isStarting := errors.AsType[*shard.Unavailable](err); isStarting {
		return nil, nil, err
	}
	release := s.takeQuota(ctx, c, 0)
	return c, func(item result.Item, err error) { release(mayHaveCreated(item, err)) }, nil
}

// checkChild refuses the fields that would put a child into another shard than its parent's, or give it several outcomes.
func checkChild(v *validate.Violations, tenant string, spec *carillonv1.JobSpec) {
	refuse := func(field string, isSet bool) {
		if isSet {
			v.Add(field, "cannot be set for a child, whose id is derived from its parent's; remove it")
		}
	}
	refuse("job.id", spec.Id != "")
	refuse("job.tag_id", spec.TagId)
	refuse("job.unique_key", spec.UniqueKey != "")
	refuse("job.debounce_key", spec.DebounceKey != "")
	refuse("job.sequence_key", spec.SequenceKey != "")
	if spec.Tenant != "" && spec.Tenant != tenant {
		v.Add("job.tenant", "must be empty or %q, the tenant of the parent", tenant)
	}
	if timetable.IsRecurring(spec.Schedule) {
		v.Add("job.schedule", "is recurring, but a child must be a one-shot job")
	}
}
